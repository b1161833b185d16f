//! `skep version`

use serde::Serialize;

use super::{CommandResult, Session, inspect};
use crate::ui::Ui;

/// Show the versions of this command and the daemon
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: inspect::FormatFlag,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Versions {
    client: ComponentVersion,
    server: Option<ComponentVersion>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ComponentVersion {
    version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    engine_version: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let server = async { session.client().await?.info().await }.await;
    let versions = Versions {
        client: ComponentVersion {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            engine_version: None,
        },
        server: server.as_ref().ok().map(|info| ComponentVersion {
            version: info.version.clone(),
            engine_version: info
                .description
                .as_ref()
                .and_then(|d| d.engine.as_ref())
                .map(|e| e.version.clone()),
        }),
    };
    args.format
        .print_formatted_or_text(ui, &versions, &format_versions(&versions))?;
    server.map(|_| ()).map_err(Into::into)
}

fn format_versions(versions: &Versions) -> String {
    let mut text = format!("Client:\n Version:           {}\n", versions.client.version);
    if let Some(server) = &versions.server {
        text.push_str(&format!(
            "\nServer:\n Version:           {}\n",
            server.version
        ));
        if let Some(engine) = &server.engine_version {
            text.push_str(&format!(" Docker Engine:     {engine}\n"));
        }
    }
    text
}
