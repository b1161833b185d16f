//! `skep service cp`

pub(crate) mod archive;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use skep_client::{Client, ContainerMessage, ContainerStream};
use skep_proto::companions;
use skep_proto::v1::reach::What;
use skep_proto::v1::{ReadFiles, WriteFiles};
use skep_proto::{Code, Error, Result};

use crate::cli::{CommandError, CommandResult, Session};
use crate::ui::Ui;

/// Directory bit in the mode that Docker Engine returns for a path.
const DIRECTORY_BIT: u32 = 1 << 31;

/// Copy files between a container of a service and the local filesystem
///
/// One of the two paths names the container: web.1:/etc/nginx. If the destination is an existing
/// directory, the copy goes into it under its own name, else it gets the name that is given. A - is
/// a tar archive on stdout or stdin.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Container of the task, if it has several; without it, the main one
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// Source: SERVICE:PATH, TASK:PATH, a local path, or - for stdin
    #[arg(value_name = "SRC", value_parser = parse_copy_path)]
    from: CopyPath,
    /// Destination: a local path, - for stdout, SERVICE:PATH or TASK:PATH
    #[arg(value_name = "DEST", value_parser = parse_copy_path)]
    to: CopyPath,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum CopyPath {
    Stdio,
    Local(PathBuf),
    Container { reference: String, path: String },
}

fn parse_copy_path(text: &str) -> Result<CopyPath, String> {
    if text == "-" {
        return Ok(CopyPath::Stdio);
    }
    match text.split_once(':') {
        // Local paths may contain a colon if they begin with `/` or `.`.
        Some((reference, path)) if !reference.is_empty() && !text.starts_with(['/', '.']) => {
            if path.is_empty() {
                return Err(
                    "missing container path; expected a form such as web:/etc/hosts".into(),
                );
            }
            Ok(CopyPath::Container {
                reference: reference.to_owned(),
                path: path.to_owned(),
            })
        }
        _ if text.is_empty() => Err("the path is empty".into()),
        _ => Ok(CopyPath::Local(text.into())),
    }
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let usage = |message: &str| {
        let hint = "exactly one path must be in a container: skep service cp web:/etc/hosts .";
        CommandError::usage(Error::new(Code::Invalid, message).hint(hint))
    };
    let in_container = |path: &CopyPath| matches!(path, CopyPath::Container { .. });
    if !in_container(&args.from) && !in_container(&args.to) {
        return Err(usage("neither path is in a container"));
    }
    let client = &session.client().await?;
    let container = |task: &str| super::container_reference(task, args.container.as_deref());
    match (&args.from, &args.to) {
        (CopyPath::Container { reference, path }, CopyPath::Stdio) => {
            copy_to_stdout(client, ui, &container(reference), path).await
        }
        (CopyPath::Container { reference, path }, CopyPath::Local(to)) => {
            Ok(copy_from_container(client, &container(reference), path, to).await?)
        }
        (CopyPath::Local(from), CopyPath::Container { reference, path }) => {
            Ok(copy_to_container(client, from, &container(reference), path).await?)
        }
        (CopyPath::Stdio, CopyPath::Container { reference, path }) => {
            Ok(copy_stdin_to_container(client, &container(reference), path).await?)
        }
        _ => Err(usage("copying between containers is not supported")),
    }
}

/// Docker Engine's information on a path in a container.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PathStat {
    mode: u32,
}

/// Returns the reference to the container that answered, and the path's information if the path
/// exists.
async fn stat_container_path(
    client: &Client,
    reference: &str,
    path: &str,
) -> Result<(String, Option<PathStat>)> {
    let line = open_read_stream(client, reference, path, true).await?;
    let body = line.from.read_to_end().await?;
    let (_, container) = companions::split_container_reference(reference);
    let answered = companions::format_container_reference(&line.names.task_id, container);
    Ok((answered, serde_json::from_slice(&body).ok()))
}

/// Opens a stream with the archive of `path`, or with its information if `stat` is set.
async fn open_read_stream(
    client: &Client,
    reference: &str,
    path: &str,
    stat: bool,
) -> Result<ContainerStream> {
    let files = ReadFiles {
        path: path.to_owned(),
        stat,
    };
    client
        .open_container_stream(reference, What::ReadFiles(files))
        .await
}

async fn copy_to_stdout(
    client: &Client,
    ui: &mut Ui,
    reference: &str,
    path: &str,
) -> CommandResult {
    let mut line = open_read_stream(client, reference, path, false).await?;
    while let ContainerMessage::Data(data) = line.from.next().await? {
        ui.write_bytes(&data.data)?;
    }
    Ok(())
}

async fn copy_from_container(
    client: &Client,
    reference: &str,
    path: &str,
    to: &Path,
) -> Result<()> {
    let mut line = open_read_stream(client, reference, path, false).await?;
    let (pieces, unpacked) = archive::unpack_archive(to)?;
    let received = async {
        while let ContainerMessage::Data(data) = line.from.next().await? {
            // The receiver has failed; its error is returned below.
            if pieces.send(data.data).await.is_err() {
                break;
            }
        }
        drop(pieces);
        Ok::<_, Error>(())
    };
    let (received, unpacked) = tokio::join!(received, unpacked);
    received?;
    unpacked.map_err(|e| Error::internal(format!("the copy did not complete: {e}")))?
}

async fn copy_to_container(
    client: &Client,
    from: &Path,
    reference: &str,
    path: &str,
) -> Result<()> {
    let unreadable = |e: std::io::Error| {
        Error::invalid("SRC", format!("{}: {e}", from.display()))
            .hint("specify an existing local file")
    };
    let found = std::fs::symlink_metadata(from).map_err(unreadable)?;
    let own = from.canonicalize().map_err(unreadable)?;
    let own = own.file_name().map(OsString::from).unwrap_or_default();
    let (task, there) = stat_container_path(client, reference, path).await?;
    let (folder, name) = match there {
        Some(stat) if stat.mode & DIRECTORY_BIT != 0 => (path.to_owned(), own),
        Some(_) if found.is_dir() => {
            return Err(Error::precondition(format!(
                "cannot overwrite file {path} with a directory"
            )));
        }
        None if path.ends_with('/') && !found.is_dir() => {
            return Err(Error::precondition(format!(
                "no such directory in the container: {path}"
            )));
        }
        Some(_) | None => split_path(path)?,
    };
    let files = WriteFiles { path: folder };
    let line = client
        .open_container_stream(&task, What::WriteFiles(files))
        .await?;
    let (mut pieces, packed) = archive::pack_archive(from, name);
    let to = line.to.clone();
    let transfer = async move {
        while let Some(piece) = pieces.recv().await {
            if to.send_data(piece).await.is_err() {
                return Ok(());
            }
        }
        packed
            .await
            .map_err(|e| Error::internal(format!("the copy did not complete: {e}")))??;
        let _ = to.close_input().await;
        Ok(())
    };
    run_transfer(line, transfer).await
}

async fn copy_stdin_to_container(client: &Client, reference: &str, path: &str) -> Result<()> {
    let files = WriteFiles {
        path: path.to_owned(),
    };
    let line = client
        .open_container_stream(reference, What::WriteFiles(files))
        .await?;
    let to = line.to.clone();
    let transfer = async move {
        to.forward_input(tokio::io::stdin()).await;
        Ok(())
    };
    run_transfer(line, transfer).await
}

/// Runs `transfer` until it fails, or the container's stream ends.
async fn run_transfer(
    line: ContainerStream,
    transfer: impl Future<Output = Result<()>>,
) -> Result<()> {
    let ContainerStream { mut from, to, .. } = line;
    let ended = async {
        while let ContainerMessage::Data(_) = from.next().await? {}
        Ok::<_, Error>(())
    };
    let done = tokio::select! {
        ended = ended => ended,
        Err(error) = transfer => Err(error),
    };
    drop(to);
    done
}

/// Splits a path in a container into its directory and its last component.
fn split_path(path: &str) -> Result<(String, OsString)> {
    let trimmed = path.trim_end_matches('/');
    let (folder, name) = trimmed.rsplit_once('/').unwrap_or((".", trimmed));
    if name.is_empty() || [".", ".."].contains(&name) {
        return Err(Error::invalid("DEST", format!("{path} has no file name")));
    }
    let folder = if folder.is_empty() { "/" } else { folder };
    Ok((folder.to_owned(), name.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_prefix_marks_the_container_path() {
        let there = |reference: &str, path: &str| {
            Ok(CopyPath::Container {
                reference: reference.into(),
                path: path.into(),
            })
        };
        assert_eq!(
            parse_copy_path("web.1:/etc/hosts"),
            there("web.1", "/etc/hosts")
        );
        assert_eq!(parse_copy_path("web:a:b"), there("web", "a:b"));
        assert_eq!(parse_copy_path("-"), Ok(CopyPath::Stdio));
        for here in ["./a:b", "/a:b", "a", ":b"] {
            assert_eq!(
                parse_copy_path(here),
                Ok(CopyPath::Local(here.into())),
                "{here}"
            );
        }
        assert!(parse_copy_path("web:").is_err());
        assert!(parse_copy_path("").is_err());
    }

    #[test]
    fn path_splits_into_directory_and_name() {
        let halves = |path: &str| split_path(path).map(|(a, b)| (a, b.into_string().unwrap()));
        assert_eq!(halves("/a/b"), Ok(("/a".into(), "b".into())));
        assert_eq!(halves("/a/"), Ok(("/".into(), "a".into())));
        assert_eq!(halves("b"), Ok((".".into(), "b".into())));
        assert!(halves("/").is_err());
        assert!(halves("/a/..").is_err());
    }
}
