//! `skep swarm setup`
//!
//! Invariant: is a client on any operating system. All that needs Linux is in `host.sh`, which runs
//! on the hosts.

mod context;
mod facts;
mod host_tracker;
mod plan;
mod software;
mod ssh;
mod steps;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::PathBuf;

use skep_client::{ConnectTarget, Contexts};

use self::host_tracker::HostTracker;
use self::steps::ProvisionedSwarm;
use crate::cli::values::format_count;
use crate::cli::{CommandResult, Session, exit_if_failed};
use crate::ui::Ui;

/// Install Skep on hosts over ssh, and form a swarm of them
///
/// Checks each host, installs Skep, creates or joins the swarm, and makes an administrator's context
/// of it current on this machine. ssh has to log in without a prompt, as root or as a user who may
/// use sudo without a password.
///
/// The command can be repeated: nodes keep their version and role, and hosts that failed are tried
/// again. To add a host, list it after a manager of the swarm.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Host as ssh knows it; ssh://[USER@]HOST:PORT for another port
    #[arg(value_name = "[USER@]HOST", required = true, value_parser = ssh::parse_destination)]
    hosts: Vec<String>,
    /// Debian package to install, one for each architecture (can be repeated) [default: this binary]
    #[arg(long, value_name = "FILE")]
    package: Vec<PathBuf>,
    /// Number of managers, taken from the first hosts [default: 3, or 1 for fewer hosts]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    managers: Option<u8>,
    /// Name of the context [default: swarm, or the one that the swarm has here]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Interface or subnet over which hosts with several addresses reach each other
    #[arg(long, value_name = "INTERFACE|CIDR", value_parser = parse_network)]
    advertise_addr: Option<String>,
    /// Address pool for subnets of a new swarm's networks [default: 10.0.0.0/8] (can be repeated)
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    default_addr_pool: Vec<String>,
    #[command(flatten)]
    ssh: ssh::Ssh,
}

/// Checks an interface or a subnet. An address would be right for one host only.
fn parse_network(text: &str) -> Result<String, String> {
    let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
    let is_valid = match text.split_once('/') {
        Some((address, bits)) => is_address(address) && bits.parse::<u8>().is_ok(),
        None => text.starts_with(|c: char| c.is_ascii_alphabetic()) && !text.contains(':'),
    };
    let expected = "expected an interface such as eth1, or a subnet such as 192.168.0.0/24";
    is_valid.then(|| text.to_owned()).ok_or(expected.into())
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    for path in &args.package {
        software::check_debian_package(path)?;
    }
    let contexts = Contexts::for_user()?;
    if let Some(name) = &args.name {
        context::validate_context_name(&contexts, name)?;
    }
    let known = context::list_contexts(&contexts)?;

    let fleet = HostTracker::new(&args.hosts, ui.progress(false));
    let swarm = Box::pin(steps::set_up_swarm(&args, &fleet, &known)).await;
    if swarm.is_err() {
        for host in fleet.usable_hosts() {
            fleet.set_status(host, "skipped");
        }
    }
    let errors = fleet.finish();
    errors.iter().for_each(|error| ui.error(error));
    let swarm = swarm?;

    print_swarm(ui, &swarm)?;
    let saved = context::save_context(&contexts, &args.ssh, &swarm, session.timeout());
    let problem = Box::pin(saved).await?;
    ui.status(&format!("Current context is now \"{}\".", swarm.context));
    if let Some(problem) = problem {
        ui.warning(&format!(
            "cannot reach a manager from this machine with the saved context: {problem}"
        ));
        ui.hint("allow this machine to reach the managers on port 2377/tcp, then try again");
    }
    let target = session.connection_target();
    if !matches!(target, Ok(ConnectTarget::Managers { bundle, .. }) if bundle.name == swarm.context)
    {
        ui.warning("SKEP_SOCKET, SKEP_CONTEXT or a flag overrides the current context");
    }
    if !errors.is_empty() {
        ui.status(&format!(
            "{} of {} hosts failed; run the command again to retry them.",
            errors.len(),
            args.hosts.len()
        ));
    }
    exit_if_failed(!errors.is_empty())
}

fn print_swarm(ui: &mut Ui, swarm: &ProvisionedSwarm) -> CommandResult {
    let managers = swarm.roster.managers.len();
    let workers = swarm.roster.nodes.len().saturating_sub(managers);
    ui.write_line(&format!(
        "Swarm {} has {} and {}.",
        swarm.cluster_id,
        format_count(managers as u64, "manager"),
        format_count(workers as u64, "worker")
    ))?;
    ui.print_warnings(&swarm.warnings);
    if managers == 2 {
        ui.warning("a swarm with two managers stops if either fails; add or promote a third");
    }
    Ok(())
}
