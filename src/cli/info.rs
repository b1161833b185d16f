//! `skep info`

use std::fmt::Write;

use serde::Serialize;
use skep_client::Client;
use skep_docker::json::{BackupSchedule, BackupStatus, swarm_state_name};
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::{self, Cluster, InfoResponse, Node, Reachability};

use super::backup_status::format_schedule;
use super::values::{build_text, write_if_set, write_section};
use super::{CommandResult, Session, inspect};
use crate::ui::Ui;

/// Show this host's place in its swarm, or the state of a remote swarm
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: inspect::FormatFlag,
}

/// The swarm part of Docker's `info`, with its field names.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Info {
    name: String,
    server_version: String,
    engine_version: String,
    #[serde(rename = "NCPU")]
    cpus: i64,
    mem_total: i64,
    data_dir: String,
    swarm: SwarmInfo,
    #[serde(skip_serializing_if = "String::is_empty")]
    engine_error: String,
    warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SwarmInfo {
    #[serde(rename = "NodeID")]
    node_id: String,
    node_addr: String,
    local_node_state: &'static str,
    control_available: bool,
    leader: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    remote_managers: Vec<RemoteManager>,
    nodes: u64,
    managers: u64,
    services: u64,
    tasks: u64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_not_after: Option<String>,
    #[serde(flatten)]
    backups: BackupInfo,
    #[serde(flatten)]
    level: StateLevelInfo,
}

/// Scheduled backups of the swarm, if it has any.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct BackupInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupSchedule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_status: Option<BackupStatus>,
    #[serde(skip)]
    text: String,
}

impl BackupInfo {
    fn from_schedule(
        schedule: Option<&v1::BackupSchedule>,
        status: Option<&v1::BackupStatus>,
    ) -> Self {
        Self {
            backup: schedule.map(Into::into),
            backup_status: status.map(Into::into),
            text: format_schedule(schedule, status),
        }
    }
}

/// Level of the swarm's state; all 0 where it is unknown.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct StateLevelInfo {
    state_level: u32,
    newest_state_level: u32,
    /// Managers that do not know the newest level.
    held_back_by: Vec<String>,
}

impl std::fmt::Display for StateLevelInfo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.state_level)?;
        if self.state_level >= self.newest_state_level {
            return Ok(());
        }
        write!(f, " of {}", self.newest_state_level)?;
        match self.held_back_by.as_slice() {
            [] => write!(f, " (rises when something new is used)"),
            behind => write!(f, ", held back by {}", behind.join(", ")),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteManager {
    #[serde(rename = "NodeID")]
    node_id: String,
    addr: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if !client.is_local() {
        return print_remote_info(&client, args, ui).await;
    }
    let info = info_from_response(client.info().await?);
    ui.print_warnings(&info.warnings);
    if !info.engine_error.is_empty() {
        ui.warning(&format!(
            "the Docker Engine is unavailable: {}",
            info.engine_error
        ));
    }
    args.format
        .print_formatted_or_text(ui, &info, &format_info(&info))
}

fn info_from_response(info: InfoResponse) -> Info {
    let local_node_state = swarm_state_name(info.state());
    let description = info.description.unwrap_or_default();
    let resources = description.resources.unwrap_or_default();
    Info {
        name: info.hostname,
        server_version: info.version,
        engine_version: description.engine.unwrap_or_default().version,
        cpus: resources.nano_cpus / 1_000_000_000,
        mem_total: resources.memory_bytes,
        data_dir: info.data_dir,
        swarm: SwarmInfo {
            node_id: info.node_id,
            node_addr: info.node_addr,
            local_node_state,
            control_available: info.manager,
            leader: info.leader,
            error: info.error,
            cluster_id: info.cluster_id,
            remote_managers: info
                .managers
                .into_iter()
                .map(|m| RemoteManager {
                    node_id: m.node_id,
                    addr: m.addr,
                })
                .collect(),
            nodes: info.nodes,
            managers: info.manager_count,
            services: info.services,
            tasks: info.tasks_here,
            term: info.term,
            certificate_not_after: (info.cert_not_after_ns != 0)
                .then(|| human::rfc3339(info.cert_not_after_ns)),
            backups: BackupInfo::from_schedule(info.backup.as_ref(), info.backup_status.as_ref()),
            level: StateLevelInfo {
                state_level: info.level,
                newest_state_level: info.newest_level,
                held_back_by: info.behind,
            },
        },
        engine_error: info.engine_error,
        warnings: info.warnings,
    }
}

fn format_info(info: &Info) -> String {
    build_text(|text| write_info(text, info))
}

fn write_info(text: &mut String, info: &Info) -> std::fmt::Result {
    let swarm = &info.swarm;
    writeln!(text, "Name: {}", info.name)?;
    writeln!(text, "Skep Version: {}", info.server_version)?;
    writeln!(text, "Docker Engine: {}", info.engine_version)?;
    writeln!(text, "CPUs: {}", info.cpus)?;
    writeln!(text, "Total Memory: {}", human::bytes(info.mem_total))?;
    writeln!(text, "Data Directory: {}", info.data_dir)?;
    writeln!(text, "Swarm: {}", swarm.local_node_state)?;
    write_if_set(text, " Error: ", &swarm.error)?;
    if swarm.node_id.is_empty() {
        return Ok(());
    }
    writeln!(text, " NodeID: {}", swarm.node_id)?;
    writeln!(text, " Is Manager: {}", swarm.control_available)?;
    if swarm.control_available {
        writeln!(text, " Is Leader: {}", swarm.leader)?;
        writeln!(text, " Raft Term: {}", swarm.term)?;
        writeln!(text, " ClusterID: {}", swarm.cluster_id)?;
        writeln!(text, " Managers: {}", swarm.managers)?;
        writeln!(text, " Nodes: {}", swarm.nodes)?;
        writeln!(text, " Services: {}", swarm.services)?;
        text.push_str(&swarm.backups.text);
        if swarm.level.state_level != 0 {
            writeln!(text, " State Level: {}", swarm.level)?;
        }
    }
    writeln!(text, " Tasks Here: {}", swarm.tasks)?;
    if let Some(end) = &swarm.certificate_not_after {
        writeln!(text, " Certificate Expires: {end}")?;
    }
    writeln!(text, " Node Address: {}", swarm.node_addr)?;
    let managers = swarm.remote_managers.iter();
    let mut addrs: Vec<String> = managers.map(|m| format!("  {}", m.addr)).collect();
    addrs.sort_unstable();
    write_section(text, " Manager Addresses:", addrs.into_iter())
}

impl StateLevelInfo {
    /// Returns the level of a remote swarm, from what its managers know.
    fn from_cluster(cluster: &Cluster, nodes: &[Node]) -> Self {
        let managers = || nodes.iter().filter_map(|n| Some((n, n.manager.as_ref()?)));
        let newest = managers().map(|(_, manager)| manager.level).max();
        let newest = newest.unwrap_or_default().max(1);
        let behind = managers().filter(|(_, manager)| manager.level < newest);
        Self {
            state_level: cluster.level.max(1),
            newest_state_level: newest,
            held_back_by: behind.map(|(node, _)| node.hostname().to_owned()).collect(),
        }
    }
}

/// Prints the state of a remote swarm, from whichever manager answers.
async fn print_remote_info(client: &Client, args: Args, ui: &mut Ui) -> CommandResult {
    let (cluster, nodes, services, tasks) = tokio::try_join!(
        client.cluster(),
        client.nodes(Vec::new()),
        client.service_summaries(Vec::new()),
        client.tasks(Vec::new()),
    )?;
    let remote = RemoteSwarmInfo::from_cluster(&cluster, &nodes, services.len(), tasks.len());
    args.format
        .print_formatted_or_text(ui, &remote, &remote.to_text())
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteSwarmInfo {
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    leader: String,
    managers: usize,
    reachable_managers: usize,
    nodes: usize,
    ready_nodes: usize,
    services: usize,
    tasks: usize,
    #[serde(flatten)]
    backups: BackupInfo,
    #[serde(flatten)]
    level: StateLevelInfo,
}

impl RemoteSwarmInfo {
    fn from_cluster(cluster: &Cluster, nodes: &[Node], services: usize, tasks: usize) -> Self {
        let managers = || nodes.iter().filter_map(|n| Some((n, n.manager.as_ref()?)));
        Self {
            cluster_id: cluster.id().to_owned(),
            leader: managers()
                .find(|(_, m)| m.leader)
                .map(|(n, _)| n.hostname().to_owned())
                .unwrap_or_default(),
            managers: managers().count(),
            reachable_managers: managers()
                .filter(|(_, m)| m.reachability() == Reachability::Reachable)
                .count(),
            nodes: nodes.len(),
            ready_nodes: nodes
                .iter()
                .filter(|n| n.state() == skep_proto::v1::NodeState::Ready)
                .count(),
            services,
            tasks,
            level: StateLevelInfo::from_cluster(cluster, nodes),
            backups: BackupInfo::from_schedule(
                cluster.spec.as_ref().and_then(|spec| spec.backup.as_ref()),
                cluster.backup.as_ref(),
            ),
        }
    }

    fn to_text(&self) -> String {
        format!(
            "Swarm: active\n ClusterID: {}\n Leader: {}\n Managers: {} ({} reachable)\n \
             Nodes: {} ({} ready)\n Services: {}\n Tasks: {}\n State Level: {}\n{}",
            self.cluster_id,
            self.leader,
            self.managers,
            self.reachable_managers,
            self.nodes,
            self.ready_nodes,
            self.services,
            self.tasks,
            self.level,
            self.backups.text
        )
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::ManagerPeer;

    use super::*;

    #[test]
    fn a_manager_says_more_than_a_host_without_a_swarm() {
        let alone = InfoResponse {
            version: "0.1.0".into(),
            hostname: "alpha".into(),
            data_dir: "/var/lib/skep".into(),
            ..InfoResponse::default()
        };
        insta::assert_snapshot!(format_info(&info_from_response(alone.clone())), @r#"
        Name: alpha
        Skep Version: 0.1.0
        Docker Engine: 
        CPUs: 0
        Total Memory: 0B
        Data Directory: /var/lib/skep
        Swarm: inactive
        "#);
        let manager = InfoResponse {
            state: v1::SwarmState::Active.into(),
            node_id: "n1".into(),
            node_addr: "10.0.0.1".into(),
            manager: true,
            leader: true,
            cluster_id: "c1".into(),
            nodes: 3,
            manager_count: 3,
            term: 7,
            level: 1,
            newest_level: 2,
            behind: vec!["beta (skep 0.1.0)".into()],
            managers: vec![ManagerPeer {
                node_id: "n1".into(),
                addr: "10.0.0.1:2377".into(),
            }],
            ..alone
        };
        insta::assert_snapshot!(format_info(&info_from_response(manager)), @r#"
        Name: alpha
        Skep Version: 0.1.0
        Docker Engine: 
        CPUs: 0
        Total Memory: 0B
        Data Directory: /var/lib/skep
        Swarm: active
         NodeID: n1
         Is Manager: true
         Is Leader: true
         Raft Term: 7
         ClusterID: c1
         Managers: 3
         Nodes: 3
         Services: 0
         State Level: 1 of 2, held back by beta (skep 0.1.0)
         Tasks Here: 0
         Node Address: 10.0.0.1
         Manager Addresses:
          10.0.0.1:2377
        "#);
    }
}
