//! Tests of read-only commands with Docker's flags and output.

use std::time::Duration;

use skep_client::Client;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Availability, Role};
use tonic::service::Routes;

use super::fake::Host;
use crate::cli::Exit;
use crate::cli::rows::tests::service;
use crate::daemon::control_server;

const CREATE: &str = "service create --detach --name web --replicas 2 nginx";

async fn lines(host: &Host, line: &str) -> Vec<String> {
    let said = host.skep(line).await;
    assert_eq!(said.exit, Exit::Ok, "{line}: {}", said.err);
    said.out.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn services_and_tasks_are_listed_as_ids_json_or_by_a_template() {
    let host = Host::start().await;
    assert_eq!(lines(&host, CREATE).await, ["s1"]);
    assert_eq!(lines(&host, "service ls -q").await, ["s1"]);
    let filtered = "service ls --filter name=web --format {{.Name}}";
    assert_eq!(lines(&host, filtered).await, ["web"]);
    let json = lines(&host, "service ls --format json").await;
    let row: serde_json::Value = serde_json::from_str(&json[0]).unwrap();
    assert_eq!(row["Name"], "web");
    assert_eq!(lines(&host, "service ps -q web").await, ["s1t1", "s1t2"]);
    let filtered = "service ps -f desired-state=running --format {{.Name}} web";
    assert_eq!(lines(&host, filtered).await, ["web.1", "web.2"]);
    let unresolved = "service ps --no-resolve --no-trunc --format {{.Name}}@{{.Node}} web";
    assert_eq!(lines(&host, unresolved).await, ["s1.1@n1", "s1.2@n1"]);
    let pretty = lines(&host, "service inspect --pretty web")
        .await
        .join("\n");
    assert!(pretty.contains("Service Mode:\tReplicated"), "{pretty}");
}

#[tokio::test]
async fn thousands_of_services_fit_in_one_response() {
    let host = Host::start().await;
    // Whole, as an older manager sends them: 20 MB.
    let large = |number: usize| {
        let mut service = service(&format!("s{number}"), &format!("web{number}"), 1);
        let labels = &mut service.spec.as_mut().unwrap().labels;
        labels.insert("note".to_owned(), "x".repeat(10_000));
        service
    };
    host.state().services = (0..2_000).map(large).collect();
    assert_eq!(lines(&host, "service ls --quiet").await.len(), 2_000);
    assert_eq!(lines(&host, "stack services -q shop").await.len(), 2_000);
    // Docker's and Kubernetes' API ask within the daemon's process.
    let daemon = Routes::new(control_server(host.fake.clone())).prepare();
    let inside = Client::in_process(daemon, Duration::from_secs(30));
    assert_eq!(inside.services(Vec::new()).await.unwrap().len(), 2_000);
}

#[tokio::test]
async fn node_commands_support_quiet_filter_and_format() {
    let host = Host::start().await;
    lines(&host, CREATE).await;
    assert_eq!(lines(&host, "node ls --quiet").await, ["n1"]);
    let filtered = "node ls --filter role=manager --format {{.Hostname}}";
    assert_eq!(lines(&host, filtered).await, ["alpha"]);
    assert_eq!(lines(&host, "node ps -q").await, ["s1t1", "s1t2"]);
    let filtered = "node ps --filter desired-state=running --no-trunc --format {{.Name}} self";
    assert_eq!(lines(&host, filtered).await, ["web.1", "web.2"]);
    let unresolved = "node ps --no-resolve --format {{.Node}} alpha";
    assert_eq!(lines(&host, unresolved).await, ["n1", "n1"]);
    let named = "node inspect --format {{.Description.Hostname}} self";
    assert_eq!(lines(&host, named).await, ["alpha"]);
    let pretty = lines(&host, "node inspect --pretty self").await.join("\n");
    assert!(pretty.contains("Hostname:"), "{pretty}");
}

#[tokio::test]
async fn drained_node_shows_what_blocks_its_tasks() {
    let host = Host::start().await;
    lines(&host, CREATE).await;
    let errors = "node ps --format {{.Name}}:{{.Error}}";
    assert_eq!(lines(&host, errors).await, ["web.1:", "web.2:"]);
    host.state().drained = true;
    let told = lines(&host, errors).await;
    assert!(
        told[0].starts_with("web.1:\"is waiting its turn"),
        "{told:?}"
    );
    let pretty = lines(&host, "node inspect --pretty self").await.join("\n");
    assert!(pretty.contains("- web.2 is waiting its turn"), "{pretty}");
}

#[tokio::test]
async fn detach_skips_waiting() {
    let host = Host::start().await;
    lines(&host, CREATE).await;
    host.state().fate = super::fake::Fate::Wait;
    let said = host.skep("service scale --detach web=3").await;
    assert_eq!(
        (said.exit, said.out.as_str()),
        (Exit::Ok, "web scaled to 3\n")
    );
    let said = host.skep("service update -d --force web").await;
    assert_eq!((said.exit, said.err.as_str()), (Exit::Ok, ""));
    host.state().fate = super::fake::Fate::Run;
    let quiet = "service update --quiet --force --update-monitor 1ms web";
    let said = host.skep(quiet).await;
    assert_eq!(said.exit, Exit::Ok, "{}", said.err);
    assert!(!said.err.contains("overall progress"), "{}", said.err);
}

#[tokio::test]
async fn rollback_waits_unless_detached() {
    let host = Host::start().await;
    lines(&host, CREATE).await;
    let said = host.skep("service rollback --detach web").await;
    assert_eq!(
        (said.exit, said.out.as_str(), said.err.as_str()),
        (Exit::Ok, "web\n", "")
    );
    let said = host.skep("service rollback --quiet s1").await;
    assert!(!said.err.contains("overall progress"), "{}", said.err);
}

#[tokio::test]
async fn node_flags_change_only_their_own_fields() {
    let host = Host::start().await;
    let change = "node update --availability drain --role worker --label-rm zone \
                  --label-add rack=7 self";
    assert_eq!(lines(&host, change).await, ["self"]);
    let asked = host.state().asked.clone();
    let [Verb::UpdateNode(update)] = asked.as_slice() else {
        panic!("{asked:?}");
    };
    let spec = update.spec.clone().unwrap();
    assert_eq!(update.version, 3);
    assert_eq!(
        (spec.availability(), spec.role()),
        (Availability::Drain, Role::Worker)
    );
    assert_eq!(spec.labels, [("rack".to_owned(), "7".to_owned())].into());
    let said = host.skep("node update --label-rm colour self").await;
    assert_eq!(said.exit, Exit::Failed);
    assert!(said.err.contains("--label-rm"), "{}", said.err);
}

#[tokio::test]
async fn ca_rotation_supports_detach_and_cert_expiry() {
    let host = Host::start().await;
    assert_eq!(lines(&host, "swarm ca").await, ["ROOT"]);
    let said = host
        .skep("swarm ca --rotate --detach --cert-expiry 2h")
        .await;
    assert_eq!((said.exit, said.out.as_str()), (Exit::Ok, ""));
    let asked = host.state().asked.clone();
    let [Verb::UpdateCluster(first), Verb::RotateRootCa(_)] = asked.as_slice() else {
        panic!("{asked:?}");
    };
    let expiry_ns = first.spec.clone().unwrap().node_cert_expiry_ns;
    assert_eq!(expiry_ns, Some(2 * 3_600 * 1_000_000_000));
    let said = host.skep("swarm ca --rotate --quiet").await;
    assert_eq!((said.exit, said.out.as_str()), (Exit::Ok, "ROOT\n"));
    assert!(!said.err.contains("rotated"), "{}", said.err);
    let alone = host.skep("swarm ca --cert-expiry 2h").await;
    assert_eq!(alone.exit, Exit::Usage);
}

#[tokio::test]
async fn custom_root_ca_is_sent_only_with_its_key() {
    let host = Host::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, data: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, data).unwrap();
        path.display().to_string()
    };
    let (cert, key) = (file("ca.crt", "CERT"), file("ca.key", "KEY"));
    let line = format!("swarm ca --rotate --detach --ca-cert {cert} --ca-key {key}");
    let said = host.skep(&line).await;
    assert_eq!(said.exit, Exit::Ok, "{}", said.err);
    let asked = host.state().asked.clone();
    let [Verb::RotateRootCa(asked)] = asked.as_slice() else {
        panic!("{asked:?}");
    };
    assert_eq!(
        (asked.ca_cert.as_slice(), asked.ca_key.as_slice()),
        (&b"CERT"[..], &b"KEY"[..])
    );
    for flags in [
        format!("--ca-cert {cert} --ca-key {key}"),
        format!("--rotate --ca-cert {cert}"),
        format!("--rotate --ca-key {key}"),
    ] {
        let said = host.skep(&format!("swarm ca {flags}")).await;
        assert_eq!(said.exit, Exit::Usage, "{flags}");
    }
    let empty = file("empty", "");
    for (cert, key, flag) in [
        ("/no/such", key.as_str(), "--ca-cert"),
        (&cert, "/no/such", "--ca-key"),
        (&cert, &empty, "--ca-key"),
    ] {
        let line = format!("swarm ca --rotate --ca-cert {cert} --ca-key {key}");
        let said = host.skep(&line).await;
        assert_ne!(said.exit, Exit::Ok);
        assert!(said.err.contains(flag), "{}", said.err);
    }
    assert_eq!(host.state().asked.len(), 1, "nothing was sent");
}

#[tokio::test]
async fn init_and_join_pass_on_their_flags() {
    let host = Host::start().await;
    let found = "swarm init --advertise-addr eth0 --listen-addr 10.0.0.1:2400 \
                 --availability drain --cert-expiry 2h --dispatcher-heartbeat 1s \
                 --task-history-limit 3 --force-new-cluster";
    assert_eq!(host.skep(found).await.exit, Exit::Ok);
    let init = host.state().inits[0].clone();
    assert_eq!(
        (init.advertise_addr.as_str(), init.listen_addr.as_str()),
        ("eth0", "10.0.0.1:2400")
    );
    assert_eq!(init.availability(), Availability::Drain);
    assert!(init.force_new_cluster);
    let spec = init.spec.unwrap();
    assert_eq!(spec.node_cert_expiry_ns, Some(2 * 3_600 * 1_000_000_000));
    assert_eq!(spec.heartbeat_period_ns, Some(1_000_000_000));
    assert_eq!(spec.task_history_limit, Some(3));
    let join = "swarm join --token T --advertise-addr eth1 --listen-addr 10.0.0.2:2400 \
                --availability pause 10.0.0.1:2377";
    assert_eq!(host.skep(join).await.exit, Exit::Ok);
    let join = host.state().joins[0].clone();
    assert_eq!(
        (join.token.as_str(), join.advertise_addr.as_str()),
        ("T", "eth1")
    );
    assert_eq!(join.listen_addr, "10.0.0.2:2400");
    assert_eq!(join.availability(), Availability::Pause);
    let update = "swarm update --cert-expiry 3h --dispatcher-heartbeat 2s --task-history-limit 4";
    assert_eq!(lines(&host, update).await, ["Swarm updated."]);
    let asked = host.state().asked.clone();
    let [Verb::UpdateCluster(update)] = asked.as_slice() else {
        panic!("{asked:?}");
    };
    let spec = update.spec.clone().unwrap();
    assert_eq!(spec.node_cert_expiry_ns, Some(3 * 3_600 * 1_000_000_000));
    assert_eq!(spec.heartbeat_period_ns, Some(2_000_000_000));
    assert_eq!(spec.task_history_limit, Some(4));
}
