//! `skep swarm kubeconfig`

use std::io::Write;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use skep_proto::platform::OpenOptionsExt;
use skep_proto::{Error, Result};

use crate::cli::CommandResult;
use crate::cli::prompt::ensure_stdout_not_terminal;
use crate::ui::Ui;

/// Port of Docker's API over TLS.
const PORT: u16 = 2376;

/// Write a configuration with which kubectl and helm reach the swarm
///
/// They use the address and the certificates of Docker's API over TCP (skep daemon --docker-tcp). The
/// file contains the private key: anyone who has it can operate the swarm.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Manager to connect to, such as 10.0.0.5 or 10.0.0.5:2376 [default: that of DOCKER_HOST]
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// Folder with ca.pem, cert.pem and key.pem [default: DOCKER_CERT_PATH, else ~/.docker]
    #[arg(long, value_name = "FOLDER")]
    certs: Option<PathBuf>,
    /// Name of the context
    #[arg(long, value_name = "NAME", default_value = "skep")]
    name: String,
    /// File to write, - for stdout
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub fn run(args: &Args, ui: &mut Ui) -> CommandResult {
    let docker_host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let server = server_url(args.server.as_deref(), &docker_host)?;
    let certs = args.certs.clone().unwrap_or_else(|| {
        let home = std::env::var_os("HOME").unwrap_or_default();
        std::env::var_os("DOCKER_CERT_PATH")
            .filter(|path| !path.is_empty())
            .map_or_else(|| Path::new(&home).join(".docker"), PathBuf::from)
    });
    let [ca, cert, key] =
        ["ca.pem", "cert.pem", "key.pem"].map(|name| read_pem_base64(&certs.join(name)));
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{
            "name": args.name,
            "cluster": {"server": server, "certificate-authority-data": ca?},
        }],
        "users": [{
            "name": args.name,
            "user": {"client-certificate-data": cert?, "client-key-data": key?},
        }],
        "contexts": [{
            "name": args.name,
            "context": {"cluster": args.name, "user": args.name},
        }],
        "current-context": args.name,
    });
    let text = serde_saphyr::to_string(&config)
        .map_err(|e| Error::internal(format!("failed to encode the kubeconfig: {e}")))?;
    if args.file.as_os_str() == "-" {
        ensure_stdout_not_terminal(ui, "a private key")?;
        ui.data(&text)?;
        return Ok(());
    }
    write_private_file(&args.file, &text)?;
    let file = args.file.display();
    ui.status(&format!("Wrote file \"{file}\"."));
    ui.hint(&format!("kubectl --kubeconfig {file} get nodes"));
    Ok(())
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
    let made = options.write(true).create_new(true).mode(0o600).open(path);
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
