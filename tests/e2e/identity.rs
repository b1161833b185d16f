//! Certificates, join tokens and access control.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use skep::backup::Identity;
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial, validity_ns};
use skep_proto::v1::ReadPartRequest;
use skep_proto::v1::image_peer_client::ImagePeerClient;

use crate::lab::{IMAGE, Lab};
use crate::view::{CONVERGE, PATIENT};
use crate::wait::eventually;

/// Returns all files in a folder and the folders below it.
pub fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    // Folders of the running daemon come and go.
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

/// Returns a file of the certificates of a host.
fn certificate_file(lab: &Lab, host: usize, name: &str) -> Vec<u8> {
    let path = lab.data(host).join("certificates").join(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the certificate of every host.
fn certificates(lab: &Lab) -> Vec<String> {
    let read = |host| certificate_file(lab, host, "swarm-node.crt");
    let text = |pem| String::from_utf8(pem).unwrap();
    lab.hosts().map(|host| text(read(host))).collect()
}

/// Requests an image's configuration from `host` with these credentials. Returns the error.
fn ask_for_a_part(lab: &Lab, host: usize, image_id: &str, credentials: &Credentials) -> String {
    let request = ReadPartRequest {
        image_id: image_id.to_owned(),
        digest: image_id.to_owned(),
        offset: 0,
    };
    let addr = format!("{}:7946", lab.ip(host));
    let trust = ClientTlsMode::Credentials(credentials.clone());
    let options = DialOptions {
        node_id: Some(self::credentials(lab, host).peer().node_id.clone()),
        ..DialOptions::default()
    };
    let asked = async {
        let channel = dial(&addr, &trust, &options).await.unwrap();
        let mut answer = ImagePeerClient::new(channel)
            .read_part(request)
            .await?
            .into_inner();
        while answer.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let said = runtime.block_on(async { tokio::time::timeout(CONVERGE, asked).await.unwrap() });
    said.unwrap_err().message().to_owned()
}

/// Returns the certificate, key and root certificate of a host.
pub fn credentials(lab: &Lab, host: usize) -> Credentials {
    let file = |name: &str| certificate_file(lab, host, name);
    Credentials::from_pem(
        &file("swarm-node.crt"),
        &file("swarm-node.key"),
        &file("swarm-root-ca.crt"),
    )
    .unwrap()
}

#[test]
fn a_removed_node_is_refused_at_once() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    lab.create("web", 3, &[]);
    let third = lab.name(3);
    let stolen = credentials(&lab, 3);
    // The node's task runs already, so no manager has authorised an image that it may fetch.
    let image_id = lab.docker(2, &["image", "inspect", "-f", "{{.Id}}", IMAGE]);
    let image_id = image_id.trim();
    let said = ask_for_a_part(&lab, 2, image_id, &stolen);
    assert!(said.contains("no manager has authorised"), "{said}");
    lab.skep(1, &["node", "rm", &third])
        .expect_refusal(1, &["--force"]);
    lab.ok(1, &["node", "rm", "--force", &third]);
    assert!(!lab.nodes(1, "Status").unwrap().contains_key(&third));
    lab.until_containers(&[1, 2], "web", 3);
    // Workers reject the removed node's certificate as well, also after a restart.
    eventually(CONVERGE, "a worker refuses it", || {
        let said = ask_for_a_part(&lab, 2, image_id, &stolen);
        said.contains("was removed").then_some(()).ok_or(said)
    });
    lab.run(&["kill-daemon", "3"]);
    lab.run(&["start-daemon", "3"]);
    eventually(CONVERGE, "it knows that it is out", || {
        let info = lab.skep(3, &["info"]).to_string();
        let low = info.to_lowercase();
        if low.contains("removed") || low.contains("inactive") || low.contains("error") {
            Ok(())
        } else {
            Err(info)
        }
    });
    assert!(!lab.nodes(1, "Status").unwrap().contains_key(&third));

    // A token admits the host again, as a new node.
    let token = lab.token("worker");
    lab.skep(3, &["swarm", "leave", "--force"]);
    lab.join(3, &token).expect_ok("join again");
    lab.until_ready(3);
}

#[test]
fn hosts_join_by_token_and_outsiders_are_rejected() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    a_host_has_the_labels_of_its_token_before_its_first_task(&lab);
    a_rotated_token_opens_nothing_and_its_successor_does(&lab);
    keys_are_for_root_alone_and_the_socket_for_its_group(&lab);
    a_stranger_without_a_certificate_gets_nothing(&lab);
}

#[test]
fn certificates_and_roots_rotate_without_a_restart() {
    let Some(lab) = Lab::swarm(3, 2) else { return };
    lab.create("web", 3, PATIENT);
    certificates_are_renewed_without_a_restart(&lab);
    a_root_of_ones_own_takes_over_without_a_restart(&lab);
}

#[test]
fn a_swarm_outlives_its_certificates() {
    let Some(lab) = Lab::without_swarm(3) else {
        return;
    };
    let ip = lab.ip(1);
    let init = ["swarm", "init", "--cert-expiry", "1h", "--advertise-addr"];
    lab.ok(1, &[&init[..], &[&ip]].concat());
    for (host, role) in [(2, "manager"), (3, "worker")] {
        lab.join(host, &lab.token(role)).expect_ok("join");
    }
    lab.until_ready(3);
    // Daemons with expired certificates need several attempts until they are back.
    lab.create("web", 3, PATIENT);
    a_swarm_outlives_its_certificates_by_renewing_them_in_time(&lab);
    a_swarm_that_was_off_for_longer_than_its_certificates_live_comes_back(&lab);
}

fn a_rotated_token_opens_nothing_and_its_successor_does(lab: &Lab) {
    let old = lab.token("worker");
    let new = lab.ok(1, &["swarm", "join-token", "--rotate", "-q", "worker"]);
    let new = new.trim();
    assert_ne!(old, new);
    assert_eq!(lab.token("worker"), new);
    lab.join(2, &old).expect_refusal(1, &["token"]);
    lab.join(2, new).expect_ok("join by the new token");
    lab.until_ready(2);
}

fn certificates_are_renewed_without_a_restart(lab: &Lab) {
    let before = lab.until_containers(&[1, 2, 3], "web", 3);
    let old = certificates(lab);
    lab.ok(1, &["swarm", "ca", "--rotate"]);
    eventually(CONVERGE, "every node has a new certificate", || {
        let new = certificates(lab);
        let same = old.iter().zip(&new).filter(|(a, b)| a == b).count();
        if same == 0 {
            Ok(())
        } else {
            Err(format!("{same} have not"))
        }
    });
    lab.until_ready(3);
    lab.ok(1, &["service", "scale", "web=4"]);
    let after = lab.until_containers(&[1, 2, 3], "web", 4);
    assert!(
        before.iter().all(|c| after.contains(c)),
        "no container is touched"
    );
    for host in [2, 3] {
        lab.run(&["kill-daemon", &host.to_string()]);
        lab.run(&["start-daemon", &host.to_string()]);
    }
    lab.until_ready(3);
}

fn a_swarm_outlives_its_certificates_by_renewing_them_in_time(lab: &Lab) {
    let containers = lab.until_containers(&[1, 2, 3], "web", 3);
    let mut old = certificates(lab);
    let first_end_ns = old
        .iter()
        .filter_map(|c| Some(validity_ns(c.as_bytes())?.1))
        .max();
    // Certificates are valid for one hour. After 50 minutes they are due for renewal (four
    // fifths of it); after 100 minutes the first ones have expired, and the next renewal is
    // due.
    for minutes in [50, 100] {
        for host in lab.hosts() {
            lab.run(&["kill-daemon", &host.to_string()]);
        }
        // Starts the hosts in parallel, because the first of two managers has no quorum before the
        // second is up.
        std::thread::scope(|scope| {
            for host in lab.hosts() {
                scope.spawn(move || lab.start_daemon_ahead(host, minutes));
            }
        });
        eventually(CONVERGE, "every node has a new certificate", || {
            let new = certificates(lab);
            let same = old.iter().zip(&new).filter(|(a, b)| a == b).count();
            (same == 0).then_some(()).ok_or(format!("{same} have not"))
        });
        old = certificates(lab);
        lab.until_ready(3);
    }
    let ends = old
        .iter()
        .filter_map(|c| Some(validity_ns(c.as_bytes())?.1));
    assert!(ends.min() > first_end_ns);
    assert_eq!(lab.until_containers(&[1, 2, 3], "web", 3), containers);
    lab.ok(1, &["service", "scale", "web=4"]);
    lab.until_running(1, "web", 4);
}

fn a_swarm_that_was_off_for_longer_than_its_certificates_live_comes_back(lab: &Lab) {
    let containers = lab.until_containers(&[1, 2, 3], "web", 4);
    for host in lab.hosts() {
        lab.run(&["kill-daemon", &host.to_string()]);
    }
    let old = certificates(lab);
    std::thread::scope(|scope| {
        for host in lab.hosts() {
            scope.spawn(move || lab.start_daemon_ahead(host, 7 * 24 * 60));
        }
    });
    eventually(2 * CONVERGE, "every node has a new certificate", || {
        let new = certificates(lab);
        let same = old.iter().zip(&new).filter(|(a, b)| a == b).count();
        (same == 0).then_some(()).ok_or(format!("{same} have not"))
    });
    lab.until_ready(3);
    assert_eq!(lab.until_containers(&[1, 2, 3], "web", 4), containers);
    lab.ok(2, &["service", "scale", "web=5"]);
    lab.until_running(2, "web", 5);

    // Off for as long again, it loses both managers, and is restored at an address that is new to the
    // worker.
    let key = Identity::generate().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let [file, identity] = ["backup", "key"].map(|name| folder.path().join(name));
    std::fs::write(&identity, key.to_secret_string().as_bytes()).unwrap();
    let [file, identity] = [file, identity].map(|path| path.display().to_string());
    let public = key.recipient().to_string();
    lab.ok(1, &["swarm", "backup", &file, "--recipient", &public]);
    let containers = lab.containers(&[3], "web");
    for host in lab.hosts() {
        lab.run(&["kill-daemon", &host.to_string()]);
    }
    std::fs::remove_dir_all(lab.data(2)).unwrap();
    for host in [2, 3] {
        lab.start_daemon_ahead(host, 14 * 24 * 60);
    }
    let addr = format!("{}:2378", lab.ip(2));
    let at = ["--listen-addr", &addr, "--advertise-addr", &addr];
    let restore = ["swarm", "restore", &file, "--identity", &identity];
    lab.ok(2, &[&restore[..], &at].concat());
    lab.ok(3, &["swarm", "rejoin", &addr]);
    lab.until_node(2, 3, "Status", "Ready");
    let now = lab.containers(&[3], "web");
    assert!(containers.iter().all(|c| now.contains(c)), "{now:?}");
}

fn a_host_has_the_labels_of_its_token_before_its_first_task(lab: &Lab) {
    lab.create(
        "web",
        1,
        &["--detach", "--constraint", "node.labels.zone==eu"],
    );
    let ask = ["swarm", "join-token", "--label", "zone=eu", "-q", "worker"];
    let token = lab.ok(1, &ask);
    assert_ne!(token.trim(), lab.token("worker"));
    assert_eq!(
        lab.ok(1, &ask),
        token,
        "the same labels have the same token"
    );
    let listed = lab.ok(1, &["swarm", "join-token", "ls"]);
    assert!(
        listed.contains("zone=eu") && !listed.contains(token.trim()),
        "{listed}"
    );
    lab.join(2, token.trim())
        .expect_ok("join by a token with labels");
    lab.until_containers(&[2], "web", 1);

    let id = lab.ok(1, &["swarm", "join-token", "ls", "-q"]);
    lab.ok(1, &["swarm", "join-token", "rm", id.trim()]);
    lab.ok(2, &["swarm", "leave"]);
    lab.join(2, token.trim()).expect_refusal(1, &["token"]);
}

/// Writes a root certificate and its key to `folder`, as an operator supplies them.
fn own_root(folder: &Path) -> (String, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, "Acme root");
    let write = |name: &str, pem: String| {
        let path = folder.join(name);
        std::fs::write(&path, pem).unwrap();
        path.display().to_string()
    };
    (
        write("ca.crt", params.self_signed(&key).unwrap().pem()),
        write("ca.key", key.serialize_pem()),
    )
}

/// Returns whether the first certificate in `pem` contains the name `who`.
fn names(pem: &str, who: &str) -> bool {
    let body = pem
        .lines()
        .skip(1)
        .take_while(|line| !line.starts_with('-'));
    let der = BASE64_STANDARD.decode(body.collect::<String>()).unwrap();
    der.windows(who.len()).any(|part| part == who.as_bytes())
}

fn a_root_of_ones_own_takes_over_without_a_restart(lab: &Lab) {
    let before = lab.until_containers(&[1, 2, 3], "web", 4);
    let (worker, folder) = (lab.token("worker"), tempfile::tempdir().unwrap());
    let (cert, key) = own_root(folder.path());
    // A key that does not match the certificate is refused.
    let other = tempfile::tempdir().unwrap();
    let (_, wrong) = own_root(other.path());
    lab.skep(
        1,
        &[
            "swarm",
            "ca",
            "--rotate",
            "--ca-cert",
            &cert,
            "--ca-key",
            &wrong,
        ],
    )
    .expect_refusal(1, &["--ca-key", "does not match", "--ca-cert"]);
    assert_eq!(lab.token("worker"), worker);

    // The rotation also works through a follower.
    let said = lab.ok(
        2,
        &[
            "swarm",
            "ca",
            "--rotate",
            "--ca-cert",
            &cert,
            "--ca-key",
            &key,
        ],
    );
    let root = std::fs::read_to_string(&cert).unwrap();
    assert!(said.contains(root.trim()), "{said}");
    assert_ne!(lab.token("worker"), worker);
    let signed = certificates(lab);
    assert!(signed.iter().all(|pem| names(pem, "Acme root")));
    // Repeating the rotation is harmless.
    lab.ok(
        1,
        &[
            "swarm",
            "ca",
            "--rotate",
            "--ca-cert",
            &cert,
            "--ca-key",
            &key,
        ],
    );
    lab.ok(1, &["service", "scale", "web=5"]);
    let after = lab.until_containers(&[1, 2, 3], "web", 5);
    assert!(before.iter().all(|c| after.contains(c)));
    for host in [2, 3] {
        lab.run(&["kill-daemon", &host.to_string()]);
        lab.run(&["start-daemon", &host.to_string()]);
    }
    lab.until_ready(3);
    // Rotates back to a generated root.
    lab.ok(1, &["swarm", "ca", "--rotate"]);
    lab.until_ready(3);
}

#[test]
fn short_lived_certificates_are_renewed_repeatedly() {
    let Some(lab) = Lab::with_daemon_flags(3, 2, "--cert-expiry-seconds 24") else {
        return;
    };
    let ends = || -> Vec<i64> {
        certificates(&lab)
            .iter()
            .map(|pem| validity_ns(pem.as_bytes()).expect("a certificate").1)
            .collect()
    };
    let processes = || -> Vec<String> {
        lab.hosts()
            .map(|host| lab.run(&["pid", &host.to_string(), "daemon"]))
            .collect()
    };
    lab.create("web", 3, PATIENT);
    let containers = lab.until_containers(&[1, 2, 3], "web", 3);
    let (first, running) = (ends(), processes());
    let mut before = first.clone();
    for round in ["once", "twice", "three times"] {
        let what = format!("every certificate is renewed {round}");
        before = eventually(CONVERGE, &what, || {
            let now = ends();
            if now.iter().zip(&before).all(|(now, before)| now > before) {
                Ok(now)
            } else {
                Err(format!("{now:?} after {before:?}"))
            }
        });
        // Updates also work through a follower.
        for host in [1, 2] {
            let label = format!("{round}={host}");
            lab.ok(host, &["service", "update", "--label-add", &label, "web"]);
        }
        lab.until_ready(3);
    }
    eventually(CONVERGE, "the first certificates have expired", || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let last = u128::try_from(*first.iter().max().unwrap()).unwrap();
        (now.as_nanos() > last).then_some(()).ok_or(last)
    });
    assert_eq!(processes(), running, "no daemon is started again");
    assert_eq!(lab.all_containers("web"), containers, "no task is touched");
    // The worker still receives assignments.
    lab.ok(2, &["service", "scale", "web=6"]);
    let grown = lab.until_containers(&[1, 2, 3], "web", 6);
    assert!(containers.iter().all(|c| grown.contains(c)));
    // The worker's certificate on disk is as valid as the one in memory.
    lab.run(&["kill-daemon", "3"]);
    lab.run(&["start-daemon", "3"]);
    lab.until_ready(3);
    assert_eq!(lab.all_containers("web"), grown);
}

fn keys_are_for_root_alone_and_the_socket_for_its_group(lab: &Lab) {
    for host in lab.hosts() {
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let keys: Vec<PathBuf> = files_below(&lab.data(host))
            .into_iter()
            .filter(|path| path.extension().is_some_and(|e| e == "key"))
            .collect();
        assert!(!keys.is_empty(), "host {host} has a key");
        for key in keys {
            assert_eq!(mode(&key), 0o600, "{}", key.display());
        }
        // The data directory must be private, because a manager's log in it has the root CA's key.
        assert_eq!(mode(&lab.data(host)), 0o700);
        let socket = PathBuf::from(lab.run(&["sock", &host.to_string()]));
        assert_eq!(mode(&socket), 0o660);
    }
}

/// Expects a service `web`.
fn a_stranger_without_a_certificate_gets_nothing(lab: &Lab) {
    // A remote client without a certificate.
    let address = format!("{}:2377", lab.ip(1));
    let said = lab.skep_remote(&address, &["service", "ls"]);
    assert_ne!(said.code, 0, "{said}");
    assert!(!said.out.contains("web"), "{said}");
    // A worker's local socket does not bypass the access control either.
    lab.skep(2, &["service", "create", "--name", "no", IMAGE])
        .expect_refusal(1, &["manager"]);
}
