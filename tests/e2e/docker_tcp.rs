//! Docker's API over TCP: only clients with a valid certificate are served.

use std::path::Path;
use std::process::Command;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};

use crate::clients::{bounded, dockerode_leads_a_service_through_its_life, python, script};
use crate::lab::{IMAGE, Lab, Said};
use crate::rust_client::bollard_leads_a_service_through_its_life;

/// Port of the API in these tests.
pub const PORT: u16 = 2376;

pub type Authority = CertifiedIssuer<'static, KeyPair>;

pub fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Python 3.13 and later require this of a CA, and the CA's key identifier in what it signs.
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes the certificate files that Docker's clients and dockerd expect: CA, certificate and
/// key.
pub fn identity(
    folder: &Path,
    authority: &Authority,
    names: &[String],
    role: ExtendedKeyUsagePurpose,
) {
    std::fs::create_dir_all(folder).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(names).unwrap();
    params.extended_key_usages = vec![role];
    params.use_authority_key_identifier_extension = true;
    // The subject must differ from the issuer, or the certificate counts as self-signed.
    let name = names.first().unwrap().as_str();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    let certificate = params.signed_by(&key, authority).unwrap();
    for (name, text) in [
        ("ca.pem", authority.pem()),
        ("cert.pem", certificate.pem()),
        ("key.pem", key.serialize_pem()),
    ] {
        std::fs::write(folder.join(name), text).unwrap();
    }
}

/// Writes certificates into `folder`: `server` for the first host of any lab, and `friend` for a
/// client. Returns the daemon's flags for them.
pub fn certificates(folder: &Path) -> String {
    signed(folder, &authority())
}

fn signed(folder: &Path, ours: &Authority) -> String {
    // The certificate covers the first host's address in every possible lab.
    let names = crate::lab::subnets().map(|subnet| format!("{subnet}.11"));
    let server = ExtendedKeyUsagePurpose::ServerAuth;
    identity(&folder.join("server"), ours, &names, server);
    let client = ExtendedKeyUsagePurpose::ClientAuth;
    identity(&folder.join("friend"), ours, &["friend".into()], client);
    daemon_flags(&folder.join("server"))
}

/// Returns the daemon's flags for this API, with the files in `folder`.
pub fn daemon_flags(folder: &Path) -> String {
    let file = |name: &str| folder.join(name).display().to_string();
    format!(
        "--docker-tcp 0.0.0.0:{PORT} --tlscacert {} --tlscert {} --tlskey {}",
        file("ca.pem"),
        file("cert.pem"),
        file("key.pem")
    )
}

#[test]
fn tls_clients_manage_a_full_service_lifecycle() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let (ours, theirs) = (authority(), authority());
    let flags = signed(folder.path(), &ours);
    let client = ExtendedKeyUsagePurpose::ClientAuth;
    identity(&path("stranger"), &theirs, &["stranger".into()], client);
    // The stranger trusts the server's CA, but its own certificate is from another one.
    std::fs::write(path("stranger/ca.pem"), ours.pem()).unwrap();

    let Some(lab) = Lab::with_daemon_flags(2, 1, &flags) else {
        return;
    };
    let at = |mut command: Command, who: &str| {
        command
            .env("DOCKER_HOST", format!("tcp://{}:{PORT}", lab.ip(1)))
            .env("DOCKER_TLS_VERIFY", "1")
            // Python's clients would use these CA bundles instead.
            .env_remove("REQUESTS_CA_BUNDLE")
            .env_remove("CURL_CA_BUNDLE")
            .env("DOCKER_CERT_PATH", path(who));
        Said::run(command)
    };
    let docker = |who: &str, args: &[&str]| {
        let mut command = bounded("300", Path::new("docker"));
        command.arg("--tlsverify").args(args);
        at(command, who)
    };

    let said = docker("friend", &["node", "ls", "--format", "{{.Hostname}}"]);
    assert_eq!(
        said.out,
        format!("{}\n{}\n", lab.name(1), lab.name(2)),
        "{said}"
    );
    let said = docker("friend", &["run", "--rm", IMAGE, "echo", "hello"]);
    assert_eq!(said.out, "hello\n", "{said}");
    for (who, words) in [("stranger", "tls: "), ("nobody", "ca.pem")] {
        let said = docker(who, &["node", "ls"]);
        assert_ne!(said.code, 0, "{who}: {said}");
        assert!(said.err.contains(words), "{who}: {said}");
    }
    // A client without a certificate.
    std::fs::create_dir(path("bare")).unwrap();
    std::fs::write(path("bare/ca.pem"), ours.pem()).unwrap();
    let mut bare = bounded("300", Path::new("docker"));
    bare.args(["--tls", "-H", &format!("tcp://{}:{PORT}", lab.ip(1)), "ps"]);
    bare.env("DOCKER_CERT_PATH", path("bare"));
    let said = Said::run(bare);
    assert!(said.code != 0 && said.err.contains("certificate"), "{said}");

    let python = python("docker-py-7.2.0", &["docker==7.2.0"]).join("python");
    let mut life = bounded("900", &python);
    life.arg(script("life.py")).arg(IMAGE);
    at(life, "friend").expect_ok("docker-py over TCP");
    let mut refused = bounded("300", &python);
    refused.args(["-c", "import docker; docker.from_env().version()"]);
    let said = at(refused, "stranger");
    assert!(said.code != 0 && said.err.contains("SSL"), "{said}");
    // These come by the local socket.
    dockerode_leads_a_service_through_its_life(&lab);
    bollard_leads_a_service_through_its_life(&lab);
}
