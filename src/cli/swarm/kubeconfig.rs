//! `skep swarm kubeconfig`

use std::io::Write;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use skep_proto::platform::OpenOptionsExt;
use skep_proto::transport::HTTP_SERVER_NAME;
use skep_proto::{Error, Result};

use super::api_access::{ExpectedTlsName, ManagerEndpoint};
use super::kubeconfig_merge::{default_path, merge_into_file, to_yaml};
use crate::cli::prompt::ensure_stdout_not_terminal;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Port of `skep daemon --docker-tcp`.
const PORT: u16 = 2376;

/// Configure kubectl and helm for this swarm
///
/// Adds the swarm to kubectl's configuration and makes it current. kubectl gets the certificate and role
/// of the context in use; on a manager without one, an administrator's context is created. The file
/// contains the private key: treat it as a password.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Manager for kubectl to connect to [default: the first that responds; with --certs, that of
    /// DOCKER_HOST]
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// Use ca.pem, cert.pem and key.pem in this folder, for a daemon with --docker-tcp [default with
    /// FILE and a server: DOCKER_CERT_PATH, else ~/.docker, if it has them]
    #[arg(long, value_name = "FOLDER", requires = "file")]
    certs: Option<PathBuf>,
    /// Name of kubectl's context [default: skep-CONTEXT; in FILE, skep]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// New file to write instead, - for stdout [default: add to KUBECONFIG, else ~/.kube/config]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let Some(file) = &args.file else {
        return merge_into_default_kubeconfig(args, ui, session).await;
    };
    let is_stdout = file.as_os_str() == "-";
    if is_stdout {
        ensure_stdout_not_terminal(ui, "a private key")?;
    }
    let name = args.name.as_deref().unwrap_or("skep");
    let docker_host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let config = if let Some(certs) = custom_certs_dir(args, &docker_host, session) {
        let server = server_url(args.server.as_deref(), &docker_host)?;
        let [ca, cert, key] =
            ["ca.pem", "cert.pem", "key.pem"].map(|name| read_pem_base64(&certs.join(name)));
        let cluster = json!({"server": server, "certificate-authority-data": ca?});
        build_config(name, &cluster, &cert?, &key?)
    } else {
        config_for_context(name, &discover_endpoint(args, ui, session).await?)
    };
    let text = to_yaml(&config)?;
    if is_stdout {
        ui.write_text(&text)?;
        return Ok(());
    }
    write_private_file(file, &text)?;
    let file = file.display();
    ui.status(&format!("Wrote file \"{file}\"."));
    ui.hint(&format!(
        "to test it: kubectl --kubeconfig {file} get nodes"
    ));
    Ok(())
}

async fn merge_into_default_kubeconfig(
    args: &Args,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let path = default_path()?;
    let access = discover_endpoint(args, ui, session).await?;
    let default_name = format!("skep-{}", access.bundle.name);
    let name = args.name.as_deref().unwrap_or(&default_name);
    let previous = merge_into_file(&path, name, &config_for_context(name, &access))?;
    ui.status(&format!(
        "kubectl now uses the manager at {}, as context \"{name}\" in \"{}\".",
        access.addr,
        path.display()
    ));
    if let Some(previous) = previous {
        ui.hint(&format!(
            "to switch back, run kubectl config use-context {previous}"
        ));
    }
    Ok(())
}

async fn discover_endpoint(args: &Args, ui: &mut Ui, session: &Session) -> Result<ManagerEndpoint> {
    ManagerEndpoint::discover(args.server.as_deref(), ExpectedTlsName::Common, ui, session).await
}

/// Returns the directory with certificates of the user's own CA, if they are to be used instead of a
/// context: it is given, or Docker's clients have one and a server is known.
fn custom_certs_dir(args: &Args, docker_host: &str, session: &Session) -> Option<PathBuf> {
    let has_server = args.server.is_some() || docker_host.starts_with("tcp://");
    if args.certs.is_some() || !has_server || session.has_context_flag() {
        return args.certs.clone();
    }
    let dir = match std::env::var_os("DOCKER_CERT_PATH").filter(|path| !path.is_empty()) {
        Some(path) => PathBuf::from(path),
        None => std::env::home_dir()?.join(".docker"),
    };
    dir.join("cert.pem").exists().then_some(dir)
}

fn config_for_context(name: &str, access: &ManagerEndpoint) -> Value {
    let bundle = &access.bundle;
    let [ca, cert, key] = [&bundle.root_pem, &bundle.cert_pem, &bundle.key_pem]
        .map(|pem| BASE64_STANDARD.encode(pem));
    let cluster = json!({
        "server": format!("https://{}", access.addr),
        "tls-server-name": HTTP_SERVER_NAME,
        "certificate-authority-data": ca,
    });
    build_config(name, &cluster, &cert, &key)
}

/// Returns a kubeconfig with one context; `cert` and `key` are in Base64.
fn build_config(name: &str, cluster: &Value, cert: &str, key: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": cluster}],
        "users": [{
            "name": name,
            "user": {"client-certificate-data": cert, "client-key-data": key},
        }],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    })
}

/// Returns the URL of the server.
fn server_url(given: Option<&str>, docker_host: &str) -> Result<String> {
    let addr = given.or(docker_host.strip_prefix("tcp://"));
    let addr = addr.filter(|addr| !addr.is_empty()).ok_or_else(|| {
        Error::invalid("--server", "no manager specified")
            .hint("use --server HOST, where HOST runs skep daemon with --docker-tcp")
    })?;
    let addr = addr.trim_start_matches("https://").trim_end_matches('/');
    let has_port = match addr.rsplit_once(':') {
        // Colons of IPv6 addresses are within brackets.
        Some((host, port)) => !port.contains(']') && (!host.contains(':') || host.ends_with(']')),
        None => false,
    };
    Ok(if has_port {
        format!("https://{addr}")
    } else if addr.contains(':') && !addr.starts_with('[') {
        format!("https://[{addr}]:{PORT}")
    } else {
        format!("https://{addr}:{PORT}")
    })
}

/// Reads a file in PEM, and encodes it as kubectl expects.
fn read_pem_base64(path: &Path) -> Result<String> {
    let wrong = |why: &dyn std::fmt::Display| {
        Error::invalid("--certs", format!("{}: {why}", path.display())).hint(
            "the directory must contain ca.pem, cert.pem and key.pem, as used by Docker clients \
             over TCP",
        )
    };
    let text = std::fs::read(path).map_err(|e| wrong(&e))?;
    if !text.starts_with(b"-----BEGIN ") {
        return Err(wrong(&"not a PEM file"));
    }
    Ok(BASE64_STANDARD.encode(text))
}

/// Writes a new file that only its owner may read.
fn write_private_file(path: &Path, text: &str) -> Result<()> {
    let mut options = std::fs::OpenOptions::new();
    options.mode(0o600);
    let made = options.write(true).create_new(true).open(path);
    let written = made.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|e| {
        Error::invalid("FILE", format!("{}: {e}", path.display())).hint(
            "existing files are never overwritten: specify a new file, and list both in \
                 KUBECONFIG",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_may_be_named_in_several_ways() {
        for (given, url) in [
            ("10.0.0.5", "https://10.0.0.5:2376"),
            ("10.0.0.5:6443", "https://10.0.0.5:6443"),
            ("https://alpha/", "https://alpha:2376"),
            ("fd00::5", "https://[fd00::5]:2376"),
            ("[fd00::5]", "https://[fd00::5]:2376"),
            ("[fd00::5]:99", "https://[fd00::5]:99"),
        ] {
            assert_eq!(server_url(Some(given), "").unwrap(), url);
        }
        assert_eq!(server_url(None, "tcp://a:1").unwrap(), "https://a:1");
        let error = server_url(None, "unix:///run/docker.sock").unwrap_err();
        assert_eq!(error.field, "--server");
    }

    #[test]
    fn invalid_certificate_file_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        assert!(
            read_pem_base64(&path)
                .unwrap_err()
                .message
                .contains("ca.pem")
        );
        std::fs::write(&path, "hello").unwrap();
        assert!(
            read_pem_base64(&path)
                .unwrap_err()
                .message
                .contains("not a PEM file")
        );
    }
}
