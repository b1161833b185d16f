//! `skep dashboard`

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Stdio;

use skep_proto::Error;
use tokio::process::Command;

use super::{CommandError, CommandResult, Session};
use crate::dashboard::{AccessMode, Dashboard};
use crate::ui::Ui;

/// Show the swarm live in a browser
///
/// Opens a page that this command serves, on this machine only, over the connection and with the
/// rights of the command line. It ends with Ctrl-C.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Serve a read-only page, without logs, for other machines, such as a screen on the wall. Who
    /// has the printed address can read it
    #[arg(long, value_name = "ADDR:PORT")]
    listen: Option<SocketAddr>,
    /// Print the page's address, but do not open it
    #[arg(long)]
    no_open: bool,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?.with_audit_source("dashboard");
    // Reports a missing swarm or permission here instead of in the browser.
    client.cluster().await?;
    let here = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
    // Other machines may open the dashboard by this hostname.
    let names = Vec::from_iter(super::hostname::local_hostname());
    let (addr, mode) = match args.listen {
        Some(addr) => (addr, AccessMode::Wall { names }),
        None => (here, AccessMode::Operator),
    };
    let is_wall = mode != AccessMode::Operator;
    let dashboard = Dashboard::bind(client, addr, mode).await?;
    ui.write_line(&dashboard.url())?;
    ui.flush()?;
    if !is_wall && !args.no_open && !open_in_browser(&dashboard.one_time_url()) {
        ui.hint("open this address in a browser on this machine");
        ui.flush()?;
    }
    tokio::select! {
        () = dashboard.serve() => Err(Error::internal("the dashboard's web server stopped unexpectedly").into()),
        stopped = tokio::signal::ctrl_c() => stopped.map_err(CommandError::from),
    }
}

/// Opens a URL in the user's browser; returns whether a browser could be started.
fn open_in_browser(url: &str) -> bool {
    let has_screen = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    let (program, option) = match std::env::consts::OS {
        "macos" => ("open", None),
        "windows" => ("rundll32", Some("url.dll,FileProtocolHandler")),
        _ if has_screen => ("xdg-open", None),
        _ => return false,
    };
    Command::new(program)
        .args(option)
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .is_ok()
}
