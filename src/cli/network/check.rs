//! `skep network check`

use skep_proto::Result;
use skep_proto::v1::HostCheck;

use crate::cli::{CommandResult, Session, exit_if_failed};
use crate::format::Table;
use crate::ui::Ui;
use crate::ui::table::natural_cmp;

/// Show the state of the networks on each host, and any faults
///
/// Exit status: 0 all hosts are ready, 1 one is not.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// table, json, or a Go template such as '{{.Node}}: {{.Fault}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut hosts = client.check_networks().await?;
    hosts.sort_by(|a, b| natural_cmp(&a.hostname, &b.hostname));
    ui.write_text(&render_host_table(&hosts, args.format.as_deref())?)?;
    exit_if_failed(hosts.iter().any(|host| state_name(host) != READY))
}

const READY: &str = "ready";

/// Returns the state of the host's networks in one word.
fn state_name(host: &HostCheck) -> &'static str {
    match &host.report {
        _ if !host.connected => "disconnected",
        Some(report) if !report.faults.is_empty() => "faulty",
        Some(report) if report.revision >= host.told_revision => READY,
        _ if host.told_revision == 0 => READY,
        _ => "behind",
    }
}

fn render_host_table(hosts: &[HostCheck], format: Option<&str>) -> Result<String> {
    let report = |host: &HostCheck| host.report.clone().unwrap_or_default();
    Table::new(hosts)
        .visible("Node", "NODE", |host| &host.hostname)
        .visible("State", "STATE", state_name)
        .visible("Repaired", "REPAIRED", |host| report(host).repaired)
        .visible("Fault", "FAULT", |host| report(host).faults.join("; "))
        .render(format)
}

#[cfg(test)]
mod tests {
    use super::*;
    use skep_proto::v1::NetworkReport;

    #[test]
    fn each_host_says_how_far_it_is() {
        let host = |name: &str, revision, faults: &[&str]| HostCheck {
            hostname: name.into(),
            connected: true,
            told_revision: 7,
            report: Some(NetworkReport {
                revision,
                faults: faults.iter().map(|&fault| fault.to_owned()).collect(),
                repaired: 2,
                unheard: Vec::new(),
            }),
            ..HostCheck::default()
        };
        let away = HostCheck {
            hostname: "delta".into(),
            ..HostCheck::default()
        };
        let hosts = [
            host("alpha", 7, &[]),
            host("beta", 6, &[]),
            host("gamma", 6, &["there is no nft"]),
            away,
        ];
        insta::assert_snapshot!(render_host_table(&hosts, None).unwrap(), @r"
        NODE      STATE          REPAIRED   FAULT
        alpha     ready          2          
        beta      behind         2          
        gamma     faulty         2          there is no nft
        delta     disconnected   0          
        ");
    }
}
