//! Requests that nobody can answer as they are.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::super::super::request::BODY_BYTES_MAX;
use super::swarm::{DEADLINE, Swarm};
use super::{DEPLOYMENTS, config_map, deployment};

#[tokio::test]
async fn invalid_object_is_rejected_without_changes() {
    let swarm = Swarm::start();
    let create = format!("POST {DEPLOYMENTS}");
    let with = |pointer: &str, name: &str, value: Value| {
        let mut object = deployment("web");
        object.pointer_mut(pointer).unwrap()[name] = value;
        object
    };

    let misspelt = with("/spec", "replicsa", json!(3));
    let strict = format!("{create}?fieldValidation=Strict");
    let reply = swarm.ask(&strict, &misspelt).await;
    let wanted = "Deployment in version \"v1\" cannot be handled as a Deployment: strict decoding \
                  error: unknown field \"spec.replicsa\"";
    assert_eq!(reply.refusal(), (400, "BadRequest", wanted));

    for (object, code, reason, words) in [
        (
            with("/spec", "replicas", json!("3")),
            400,
            "BadRequest",
            "spec.replicas",
        ),
        (
            with("/spec", "template", json!([])),
            400,
            "BadRequest",
            "spec.template",
        ),
        (with("", "kind", json!("Pod")), 400, "BadRequest", "kind"),
        (
            with("/metadata", "name", json!("a b")),
            422,
            "Invalid",
            "metadata.name",
        ),
        (
            with("/spec", "selector", json!({})),
            422,
            "Invalid",
            "spec.selector",
        ),
        (
            with(
                "/spec/template/metadata",
                "annotations",
                json!({"a": "x".repeat(256 << 10)}),
            ),
            422,
            "Invalid",
            "bytes long; at most 262144 are allowed",
        ),
        (json!([1]), 400, "BadRequest", "Deployment"),
    ] {
        let reply = swarm.ask(&create, &object).await;
        let refusal = reply.refusal();
        assert_eq!((refusal.0, refusal.1), (code, reason), "{reply:?}");
        assert!(refusal.2.contains(words), "{reply:?}");
    }
    let deep = "[".repeat(100_000);
    let bomb = "a: &a [x, x, x, x, x, x, x, x]\n".to_owned()
        + &(b'b'..=b'z')
            .map(char::from)
            .map(|key| {
                let last = char::from(u8::try_from(key).unwrap() - 1);
                format!("{key}: &{key} [*{last}, *{last}, *{last}, *{last}, *{last}, *{last}]\n")
            })
            .collect::<String>();
    for (media, body) in [
        ("application/json", "{\"kind\": "),
        ("application/json", deep.as_str()),
        ("application/yaml", bomb.as_str()),
        ("application/vnd.kubernetes.protobuf", "k8s\0\x12\x7f"),
    ] {
        let reply = swarm.ask_as(media, &create, body).await;
        assert_eq!(reply.refusal().1, "BadRequest", "{media}: {reply:?}");
    }
    let list = swarm.ok(&format!("GET {DEPLOYMENTS}"), &Value::Null).await;
    assert_eq!(list["items"], json!([]));

    // Without strict validation, it is told and left out.
    let reply = swarm.ask(&create, &misspelt).await;
    assert_eq!(reply.code, 201, "{reply:?}");
    let head = reply.head.to_ascii_lowercase();
    assert!(
        head.contains("warning: 299 - \"unknown field \\\"spec.replicsa"),
        "{head}"
    );
    assert_eq!(reply.body.pointer("/spec/replicsa"), None);
}

#[tokio::test]
async fn a_misspelt_dry_run_writes_nothing() {
    let swarm = Swarm::start();
    let maps = super::CONFIG_MAPS;
    let reply = swarm
        .ask(&format!("POST {maps}?dryRun=all"), &config_map("a"))
        .await;
    let wanted = "dryRun: Unsupported value: \"all\": supported values: \"All\"";
    assert_eq!(reply.refusal(), (422, "Invalid", wanted));
    swarm
        .ok(&format!("POST {maps}?dryRun=All"), &config_map("a"))
        .await;
    let one = format!("{maps}/a");
    let reply = swarm.ask(&format!("GET {one}"), &Value::Null).await;
    assert_eq!(reply.refusal().1, "NotFound");

    swarm.ok(&format!("POST {maps}"), &config_map("a")).await;
    let delete = format!("DELETE {one}");
    for options in [
        json!({"dryRun": ["all"]}),
        json!({"propagationPolicy": "Sometimes"}),
    ] {
        let reply = swarm.ask(&delete, &options).await;
        assert_eq!(reply.refusal().1, "Invalid", "{options}");
    }
    swarm.ok(&delete, &json!({"dryRun": ["All"]})).await;
    swarm.ok(&format!("GET {one}"), &Value::Null).await;
}

#[tokio::test]
async fn immutable_object_cannot_be_changed() {
    let swarm = Swarm::start();
    let mut map = config_map("a");
    map["immutable"] = json!(true);
    swarm
        .ok(&format!("POST {}", super::CONFIG_MAPS), &map)
        .await;
    let patch = format!("PATCH {}/a", super::CONFIG_MAPS);
    for change in [json!({"data": {"a": "2"}}), json!({"immutable": null})] {
        assert_eq!(swarm.ask(&patch, &change).await.refusal().1, "Invalid");
    }
    swarm
        .ok(&patch, &json!({"metadata": {"labels": {"b": "c"}}}))
        .await;
}

#[tokio::test]
async fn unserved_requests_get_standard_errors() {
    let swarm = Swarm::start();
    for (request, code, reason) in [
        ("GET /apis/apps/v2/deployments", 404, "NotFound"),
        (
            "GET /apis/apps/v1/namespaces/default/deployments/web",
            404,
            "NotFound",
        ),
        (
            "POST /api/v1/namespaces/default/endpoints",
            405,
            "MethodNotAllowed",
        ),
        ("POST /api/v1", 405, "MethodNotAllowed"),
        ("GET /api/v1/pods?labelSelector=a+b", 400, "BadRequest"),
        ("GET /api/v1/pods?fieldSelector=a", 400, "BadRequest"),
        ("GET /api/v1/pods?limit=many", 400, "BadRequest"),
        ("GET /api/v1/pods?continue=x", 400, "BadRequest"),
        (
            "GET /api/v1/pods?fieldSelector=spec.nodename%3Da",
            400,
            "BadRequest",
        ),
    ] {
        let reply = swarm.ask(request, &Value::Null).await;
        let refusal = reply.refusal();
        assert_eq!((refusal.0, refusal.1), (code, reason), "{request}");
    }
    swarm
        .ok(&format!("POST {DEPLOYMENTS}"), &deployment("web"))
        .await;
    let patch = format!("PATCH {DEPLOYMENTS}/web");
    let reply = swarm.ask_as("text/plain", &patch, "{}").await;
    assert_eq!(reply.refusal().0, 415);
    let media = "application/json-patch+json";
    let failing = r#"[{"op": "test", "path": "/spec/replicas", "value": 7}]"#;
    let reply = swarm.ask_as(media, &patch, failing).await;
    assert_eq!((reply.refusal().0, reply.refusal().1), (422, "Invalid"));
    let reply = swarm.ask_as(media, &patch, "{}").await;
    assert_eq!(reply.refusal().1, "BadRequest");
}

#[tokio::test]
async fn a_huge_request_is_refused_before_it_is_read() {
    let swarm = Swarm::start();
    let head = format!("POST {DEPLOYMENTS} HTTP/1.1\r\nHost: swarm\r\n");
    let wanted = "Request entity too large: limit is 3145728";
    let wanted = (413, "RequestEntityTooLarge", wanted);

    // It says how long it is, and nothing of it has to come.
    for expects in ["", "Expect: 100-continue\r\n"] {
        let announced = format!("{head}{expects}Content-Length: 99999999999\r\n\r\n");
        assert_eq!(swarm.send(announced.as_bytes()).await.refusal(), wanted);
    }
    // It does not say it, and is refused as soon as it is too long.
    let mut chunked = format!("{head}Transfer-Encoding: chunked\r\n\r\n").into_bytes();
    let chunk = vec![b' '; 64 << 10];
    for _ in 0..=BODY_BYTES_MAX / chunk.len() {
        chunked.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
        chunked.extend_from_slice(&chunk);
        chunked.extend_from_slice(b"\r\n");
    }
    assert_eq!(swarm.send(&chunked).await.refusal(), wanted);

    // A client that sends everything first gets its answer as well.
    let length = BODY_BYTES_MAX * 2;
    let mut stream = swarm.connect().await;
    let mut whole = format!("{head}Content-Length: {length}\r\n\r\n").into_bytes();
    whole.resize(whole.len() + length, b' ');
    let exchange = async {
        stream.write_all(&whole).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let answer = timeout(DEADLINE, exchange).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}
