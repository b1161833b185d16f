//! `skep swarm upgrade`

mod plan;
#[cfg(test)]
mod tests;

use skep_client::Client;
use skep_proto::v1::audit_response::Item;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{AuditFilter, AuditRequest, RaiseLevel};
use skep_proto::{Error, Result};

use self::plan::{SwarmSnapshot, UpgradePlan};
use crate::cli::{CommandResult, Session, exit_if_failed};
use crate::ui::Ui;

/// Show in which order to upgrade Skep on the hosts, and which one is next
///
/// Workers come first, then the managers, and the leader last. Install the new version on one host,
/// and run this again: it says when the next one may follow.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Exit with 1 if something speaks against the upgrade of the next host
    #[arg(long)]
    check: bool,
    /// End an upgrade: what is new may be used everywhere, and the older version cannot come back
    #[arg(long, conflicts_with = "check")]
    finish: bool,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if args.finish {
        return raise_state_level(&client, ui).await;
    }
    let (cluster, nodes, services, tasks) = tokio::try_join!(
        client.cluster(),
        client.nodes(Vec::new()),
        client.services(Vec::new()),
        client.tasks(Vec::new()),
    )?;
    let scheduled = cluster.backup.as_ref().and_then(|b| b.last.as_ref());
    let scheduled = scheduled.map_or(0, |last| last.at_ns);
    let by_hand = match last_backup_time(&client).await {
        Ok(at) => at,
        Err(error) => {
            ui.warning(&format!("the time of the last backup is unknown: {error}"));
            0
        }
    };
    let plan = UpgradePlan::new(&SwarmSnapshot {
        cluster,
        nodes,
        services,
        tasks,
        backup_ns: by_hand.max(scheduled),
        now_ns: ui.now_ns(),
    });
    ui.write_text(&plan.to_text())?;
    exit_if_failed(args.check && !plan.is_ready())
}

async fn raise_state_level(client: &Client, ui: &mut Ui) -> CommandResult {
    let nodes = client.nodes(Vec::new()).await?;
    let known = nodes.iter().filter_map(|node| node.manager.as_ref());
    let level = known.map(|manager| manager.level).max().unwrap_or(0).max(1);
    client.write(Verb::RaiseLevel(RaiseLevel { level })).await?;
    ui.write_line(&format!("The swarm's state is at level {level}."))?;
    Ok(())
}

/// Returns when a backup was last written, by the audit log of the managers; 0: never.
async fn last_backup_time(client: &Client) -> Result<i64> {
    let filter = |key: &str, value: &str| AuditFilter {
        key: key.to_owned(),
        value: value.to_owned(),
    };
    let request = AuditRequest {
        filters: vec![filter("action", "swarm backup"), filter("result", "done")],
        ..AuditRequest::default()
    };
    let read = async {
        let mut records = client.stream_audit_log(request).await?;
        let mut last = 0;
        while let Some(message) = records.message().await? {
            if let Some(Item::Batch(batch)) = message.item {
                let newest = batch.records.iter().map(|record| record.at_ns).max();
                last = last.max(newest.unwrap_or(0));
            }
        }
        Ok(last)
    };
    let late = |_| Error::timeout("timed out reading the audit log");
    tokio::time::timeout(client.timeout(), read)
        .await
        .map_err(late)?
}
