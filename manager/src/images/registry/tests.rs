//! Tests the client with prepared answers, and with a real registry.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use rcgen::{CertificateParams, KeyPair};
use ring::digest::{SHA256, digest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

const DIGEST: &str = "sha256:0a0b";

/// Serves these responses over TLS, one for each request; `HERE` stands for the address. Returns
/// the address, a client that trusts it, and the requests.
async fn registry(
    answers: &'static [&'static str],
) -> (String, RegistryClient, tokio::task::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let (tls, authority) = https::tests::acceptor("127.0.0.1", false);
    let here = addr.clone();
    let asked = tokio::spawn(async move {
        let mut asked = Vec::new();
        for answer in answers {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = tls.accept(stream).await.unwrap();
            let mut buffer = vec![0; 4096];
            let length = stream.read(&mut buffer).await.unwrap();
            asked.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
            let answer = answer.replace("HERE", &here);
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        }
        asked
    });
    let registries = RegistryClient {
        authorities: Some(authority),
    };
    (addr, registries, asked)
}

const FOUND: &str = "HTTP/1.1 200 OK\r\ndocker-content-digest: sha256:0a0b\r\n\
                     content-length: 500\r\n\r\n";

#[tokio::test]
async fn token_uses_credentials_and_lookup_costs_no_pull() {
    let (addr, registries, asked) = registry(&[
        "HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\nwww-authenticate: Bearer \
         realm=\"https://HERE/token\",service=\"reg\",scope=\"repository:a/web:pull\"\r\n\r\n",
        "HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{\"token\":\"t0k\"}",
        FOUND,
    ])
    .await;
    let auth = STANDARD.encode(r#"{"username":"u","password":"p"}"#);
    let found = registries
        .look_up_digest(&format!("{addr}/a/web:1"), &auth)
        .await;
    assert_eq!(found.as_deref(), Ok(DIGEST));
    let asked = asked.await.unwrap();
    assert!(asked[0].starts_with("HEAD /v2/a/web/manifests/1 HTTP/1.1"));
    assert!(!asked[0].contains("authorization"), "{asked:?}");
    let token = "GET /token?service=reg&scope=repository%3Aa%2Fweb%3Apull HTTP/1.1";
    assert!(asked[1].starts_with(token), "{asked:?}");
    assert!(asked[1].contains("authorization: Basic dTpw"), "{asked:?}");
    assert!(asked[2].starts_with("HEAD /v2/a/web/manifests/1 HTTP/1.1"));
    assert!(asked[2].contains("authorization: Bearer t0k"), "{asked:?}");
}

#[tokio::test]
async fn basic_authentication_and_redirects_are_followed() {
    let (addr, registries, asked) = registry(&[
        "HTTP/1.1 401 Unauthorized\r\nwww-authenticate: Basic realm=\"x\"\r\n\
         content-length: 0\r\n\r\n",
        "HTTP/1.1 307 Temporary Redirect\r\nlocation: /v2/b/web/manifests/1\r\n\
         content-length: 0\r\n\r\n",
        FOUND,
    ])
    .await;
    let auth = URL_SAFE.encode(r#"{"username":"u","password":"p"}"#);
    let found = registries
        .look_up_digest(&format!("{addr}/web:1"), &auth)
        .await;
    assert_eq!(found.as_deref(), Ok(DIGEST));
    let asked = asked.await.unwrap();
    assert!(asked[2].starts_with("HEAD /v2/b/web/manifests/1"));
    assert!(asked[2].contains("authorization: Basic dTpw"), "{asked:?}");
}

#[tokio::test]
async fn denial_is_distinguished_from_rate_limit() {
    let cases: [(&'static [&'static str], LookupError); 3] = [
        (
            &["HTTP/1.1 429 Too Many Requests\r\nretry-after: 90\r\ncontent-length: 0\r\n\r\n"],
            LookupError::Limited(Some(Duration::from_secs(90))),
        ),
        (
            &[
                "HTTP/1.1 401 Unauthorized\r\nwww-authenticate: Basic realm=\"x\"\r\n\
               content-length: 0\r\n\r\n",
            ],
            LookupError::Denied("requires credentials".to_owned()),
        ),
        (
            &["HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n"],
            LookupError::Unreachable("has no such image".to_owned()),
        ),
    ];
    for (answers, fault) in cases {
        let (addr, registries, _asked) = registry(answers).await;
        let found = registries
            .look_up_digest(&format!("{addr}/web:1"), "")
            .await;
        assert_eq!(found, Err(fault));
    }
}

#[test]
fn image_resolves_to_its_registry_address() {
    for (image, url) in [
        (
            "web:1",
            "https://registry-1.docker.io/v2/library/web/manifests/1",
        ),
        (
            "docker.io/a/web:1",
            "https://registry-1.docker.io/v2/a/web/manifests/1",
        ),
        ("r.io:5000/web:1", "https://r.io:5000/v2/web/manifests/1"),
    ] {
        assert_eq!(manifest_url(image).unwrap().0, url);
    }
    assert!(is_on_docker_hub("web:1") && !is_on_docker_hub("r.io/web:1"));
    let from = "https://r.io/v2/".parse().unwrap();
    assert_eq!(redirect_target(&from, "http://r.io/v2/"), None);
}

/// Debian's registry, as `deploy/prepare` installs it.
const PROGRAM: &str = "/usr/bin/docker-registry";
/// Credentials of the registry, and the password's bcrypt hash.
const USER: &str = "beekeeper";
const PASSWORD: &str = "honeycomb";
const HASH: &str = "$2b$05$abcdefghijklmnopqrstuuZUKYuyL32Ynass4s4L4c7d0aBP73.Tq";

/// Process that is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a registry with TLS and a password. Returns its address, and a client that trusts it.
async fn start(folder: &Path) -> (Server, String, RegistryClient) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    let file = |name: &str| folder.join(name).display().to_string();
    std::fs::write(file("cert"), &certificate).unwrap();
    std::fs::write(file("key"), key.serialize_pem()).unwrap();
    std::fs::write(file("users"), format!("{USER}:{HASH}\n")).unwrap();
    // Finds a free port by binding and releasing it.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    drop(listener);
    let config = format!(
        "version: 0.1\nlog: {{level: error}}\n\
         http: {{addr: \"{addr}\", tls: {{certificate: \"{}\", key: \"{}\"}}}}\n\
         storage: {{filesystem: {{rootdirectory: \"{}\"}}}}\n\
         auth: {{htpasswd: {{realm: test, path: \"{}\"}}}}\n",
        file("cert"),
        file("key"),
        file("data"),
        file("users"),
    );
    std::fs::write(file("config"), config).unwrap();
    let child = Command::new(PROGRAM)
        .args(["serve", &file("config")])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let server = Server(child);
    for _ in 0..600 {
        if tokio::net::TcpStream::connect(&addr).await.is_ok() {
            let authorities = Some(certificate.into_bytes());
            return (server, addr, RegistryClient { authorities });
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the registry did not come up");
}

fn digest_of(data: &str) -> String {
    let digest = digest(&SHA256, data.as_bytes());
    let hex = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
    format!("sha256:{}", hex.collect::<String>())
}

#[tokio::test]
async fn a_real_registry_names_the_digest_of_a_tag() {
    if !Path::new(PROGRAM).exists() {
        eprintln!("SKIPPED: there is no {PROGRAM}: deploy/prepare installs it");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let (_server, addr, registries) = start(folder.path()).await;
    let pair = STANDARD.encode(format!("{USER}:{PASSWORD}"));
    let send = async |method: Method, url: &str, kind: &str, body: &str| {
        let uri: Uri = url.parse().unwrap();
        let request = Request::builder().method(method).header(CONTENT_TYPE, kind);
        let request = request.header(AUTHORIZATION, format!("Basic {pair}"));
        let body = Bytes::from(body.to_owned());
        registries.send(&uri, request, body).await.unwrap()
    };
    let config = "{}";
    let begin = format!("https://{addr}/v2/team/web/blobs/uploads/");
    let (status, headers, _) = send(Method::POST, &begin, "", "").await;
    assert_eq!(status, StatusCode::ACCEPTED);
    let upload = headers[LOCATION].to_str().unwrap();
    let upload = format!("{upload}&digest={}", digest_of(config));
    let (status, ..) = send(Method::PUT, &upload, "application/octet-stream", config).await;
    assert_eq!(status, StatusCode::CREATED);
    let kind = "application/vnd.docker.distribution.manifest.v2+json";
    let manifest = serde_json::json!({
        "schemaVersion": 2,
        "mediaType": kind,
        "config": {
            "mediaType": "application/vnd.docker.container.image.v1+json",
            "size": config.len(),
            "digest": digest_of(config),
        },
        "layers": [],
    });
    let manifest = manifest.to_string();
    let url = format!("https://{addr}/v2/team/web/manifests/1");
    let (status, _, said) = send(Method::PUT, &url, kind, &manifest).await;
    assert_eq!(status, StatusCode::CREATED, "{said:?}");

    let image = format!("{addr}/team/web:1");
    let auth = |password: &str| {
        let auth = serde_json::json!({"username": USER, "password": password});
        STANDARD.encode(auth.to_string())
    };
    let found = registries.look_up_digest(&image, &auth(PASSWORD)).await;
    assert_eq!(found, Ok(digest_of(&manifest)));
    for auth in [auth("beeswax"), String::new()] {
        let refused = registries.look_up_digest(&image, &auth).await;
        assert!(
            matches!(refused, Err(LookupError::Denied(_))),
            "{refused:?}"
        );
    }
    let other = format!("{addr}/team/web:2");
    let none = registries.look_up_digest(&other, &auth(PASSWORD)).await;
    let why = "has no such image".to_owned();
    assert_eq!(none, Err(LookupError::Unreachable(why)));
}
