//! `skep volume abandon`

use clap_complete::ArgValueCandidates;
use skep_client::split_volume;
use skep_proto::human;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::{AbandonVolume, SwarmVolume, VolumeCopy};
use skep_proto::{Code, Error};

use super::ls::owner_name;
use crate::cli::prompt::confirm;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Give up the data of a lost volume, so that its tasks start with an empty one
///
/// Nothing is deleted. If the copy's node returns, the copy is outdated: skep volume recover --from
/// makes it current again, and skep volume rm removes it.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Name of the volume
    #[arg(value_name = "VOLUME", add = ArgValueCandidates::new(completion::complete_volume_names))]
    volume: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let (node, name) = split_volume(&args.volume);
    if node.is_some() {
        let error = Error::invalid(
            "VOLUME",
            "cannot abandon a single node's copy; only a whole volume can be abandoned",
        );
        let hint = format!(
            "skep volume abandon {name} abandons the volume; skep volume rm {} removes the copy",
            args.volume
        );
        return Err(error.hint(hint).into());
    }
    let client = session.client().await?;
    let record = client.volume_record(name).await?.ok_or_else(|| {
        Error::new(
            Code::NotFound,
            format!("no service has a volume named {name}"),
        )
        .hint("skep volume ls lists the volumes and their owners")
    })?;
    // Without a current copy nothing is given up, and the managers say why.
    if let Some(current) = record.current_copy() {
        for line in describe_data_loss(&record, current, ui.now_ns()) {
            ui.status(&line);
        }
        if !args.force {
            confirm(ui, format!("volume {name} was not abandoned")).await?;
        }
    }
    let abandon = Action::Abandon(AbandonVolume::default());
    ui.print_warnings(&client.update_volume_record(name, abandon).await?.warnings);
    ui.write_line(name)?;
    Ok(())
}

/// Describes what is given up, and the backup that could be restored instead.
fn describe_data_loss(record: &SwarmVolume, current: &VolumeCopy, now_ns: i64) -> Vec<String> {
    let (name, node) = (&record.name, &current.hostname);
    let owner = match owner_name(record) {
        owner if owner.is_empty() => "the next task".to_owned(),
        owner => owner,
    };
    let mut lines = vec![format!(
        "This abandons the data in volume {name} on {node}: {owner} will start with an empty \
         volume."
    )];
    lines.extend(record.backup.as_ref().map(|backup| {
        let age = human::ago(now_ns, backup.at_ns);
        format!("A backup was created {age}; to restore it instead: skep volume recover {name}")
    }));
    lines
}
