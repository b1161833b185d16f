//! Rules for static addresses of a service and its tasks. Whether they are free is checked against
//! the replicated state ([`crate::state::network::static_addresses`]).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use skep_proto::v1::{
    EndpointMode, NetworkAttachment, ServiceSpec, TaskSpec, UpdateOrder, service_spec::Mode,
};
use skep_proto::{Error, Result};

pub use crate::compat::state_service_addresses::*;
use crate::state::network;

/// Fails on invalid addresses, and on addresses that only some of the tasks could have.
pub fn validate(spec: &ServiceSpec) -> Result<()> {
    let attachments = spec.task.iter().flat_map(|task| &task.networks);
    for (i, attachment) in attachments.enumerate() {
        let at = format!("task.networks[{i}]");
        if attachment.virtual_addr.is_empty() && attachment.addrs.is_empty() {
            continue;
        }
        if network::is_predefined(&attachment.network) {
            let what = format!(
                "addresses on the built-in network {} are assigned by the Docker Engine",
                attachment.network
            );
            return Err(Error::invalid(at, what).hint("omit the addresses"));
        }
        let mut seen = BTreeSet::new();
        let addr = |field: String, text: &str| match text.parse::<Ipv4Addr>() {
            Ok(addr) => Ok((field, addr)),
            Err(_) => Err(Error::invalid(
                field,
                format!("{text:?} is not an IPv4 address"),
            )),
        };
        let mut all = Vec::new();
        if !attachment.virtual_addr.is_empty() {
            let field = format!("{at}.virtual_addr");
            all.push(addr(field, &attachment.virtual_addr)?);
            validate_static_vip_allowed(&at, spec)?;
        }
        for (j, text) in attachment.addrs.iter().enumerate() {
            all.push(addr(format!("{at}.addrs[{j}]"), text)?);
        }
        for (field, addr) in all {
            if !seen.insert(addr) {
                return Err(Error::invalid(field, format!("{addr} is listed twice")));
            }
        }
        if !attachment.addrs.is_empty() {
            validate_task_addrs(&at, attachment, spec)?;
        }
    }
    Ok(())
}

fn validate_static_vip_allowed(at: &str, spec: &ServiceSpec) -> Result<()> {
    let mode = spec.endpoint.as_ref().map(|endpoint| endpoint.mode());
    if mode != Some(EndpointMode::Dnsrr) {
        return Ok(());
    }
    Err(Error::invalid(
        format!("{at}.virtual_addr"),
        "a service in endpoint mode dnsrr has no virtual address: its name resolves to its tasks",
    )
    .hint("set task addresses instead (ip=), or use endpoint mode vip"))
}

fn validate_task_addrs(at: &str, attachment: &NetworkAttachment, spec: &ServiceSpec) -> Result<()> {
    let field = format!("{at}.addrs");
    if !matches!(spec.mode, None | Some(Mode::Replicated(_))) {
        let message = "global services and jobs cannot have static task addresses, which are assigned per \
             replica";
        return Err(Error::invalid(field, message)
            .hint("set the service's virtual address instead (vip), or use replicated mode"));
    }
    let has = u64::try_from(attachment.addrs.len()).unwrap_or(u64::MAX);
    let replicas = spec.replicas();
    if replicas > has {
        let what = match has {
            1 => format!("has one address for {replicas} replicas"),
            _ => format!("has {has} addresses for {replicas} replicas"),
        };
        return Err(Error::invalid(field, what).hint(
            "give each replica an address (ip=FIRST-LAST, or several ip=), or set the service's \
             virtual address (vip), which works for any number of tasks",
        ));
    }
    for (order, config) in [
        ("update.order", spec.update),
        ("rollback.order", spec.rollback),
    ] {
        if config.is_some_and(|c| c.order() == UpdateOrder::StartFirst) {
            return Err(Error::invalid(
                order,
                "start-first runs the old and new task at the same time, and they cannot share a \
                 static address",
            )
            .hint("use stop-first, or set the service's virtual address (vip) instead"));
        }
    }
    Ok(())
}

/// Whether any task's static address changes. Adding or removing addresses at the end does
/// not affect tasks that keep theirs.
pub(super) fn task_addrs_differ(old: &TaskSpec, new: &TaskSpec) -> bool {
    new.networks.iter().any(|new| {
        let old = old.networks.iter().find(|old| old.network == new.network);
        let old = old.map_or(&[][..], |old| old.addrs.as_slice());
        let mut both = old.iter().zip(&new.addrs);
        (old.is_empty() && !new.addrs.is_empty()) || both.any(|(old, new)| old != new)
    })
}

/// Whether slots have static addresses, which pass from the old task of a slot to the new one.
pub fn has_static_addrs(spec: &ServiceSpec) -> bool {
    let mut attachments = spec.task.iter().flat_map(|task| &task.networks);
    attachments.any(|attachment| !attachment.addrs.is_empty())
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{EndpointSpec, Global, Replicated, UpdateConfig};

    use super::*;

    fn spec(replicas: u64, vip: &str, addrs: &[&str]) -> ServiceSpec {
        ServiceSpec {
            mode: Some(Mode::Replicated(Replicated { replicas })),
            task: Some(TaskSpec {
                networks: vec![NetworkAttachment {
                    network: "back".into(),
                    virtual_addr: vip.into(),
                    addrs: addrs.iter().map(|&a| a.to_owned()).collect(),
                    ..NetworkAttachment::default()
                }],
                ..TaskSpec::default()
            }),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn each_task_needs_an_address_of_its_own() {
        let two = ["10.9.0.5", "10.9.0.6"];
        assert_eq!(validate(&spec(2, "10.9.0.4", &two)), Ok(()));
        assert_eq!(validate(&spec(9, "10.9.0.4", &[])), Ok(()));
        let start_first = |spec: ServiceSpec| ServiceSpec {
            update: Some(UpdateConfig {
                order: UpdateOrder::StartFirst.into(),
                ..UpdateConfig::default()
            }),
            ..spec
        };
        assert_eq!(validate(&start_first(spec(2, "10.9.0.4", &[]))), Ok(()));
        let dnsrr = ServiceSpec {
            endpoint: Some(EndpointSpec {
                mode: EndpointMode::Dnsrr.into(),
                ..EndpointSpec::default()
            }),
            ..spec(1, "10.9.0.4", &[])
        };
        let global = ServiceSpec {
            mode: Some(Mode::Global(Global {})),
            ..spec(1, "", &two)
        };
        for (wrong, field, why) in [
            (
                spec(3, "", &two),
                "task.networks[0].addrs",
                "2 addresses for 3",
            ),
            (
                spec(1, "here", &[]),
                "task.networks[0].virtual_addr",
                "not an IPv4",
            ),
            (spec(2, two[1], &two), "task.networks[0].addrs[1]", "twice"),
            (
                start_first(spec(1, "", &two)),
                "update.order",
                "cannot share a static address",
            ),
            (dnsrr, "task.networks[0].virtual_addr", "dnsrr"),
            (
                global,
                "task.networks[0].addrs",
                "cannot have static task addresses",
            ),
        ] {
            let error = validate(&wrong).unwrap_err();
            assert_eq!(error.field, field);
            assert!(error.message.contains(why), "{error}");
        }
    }

    #[test]
    fn changing_an_address_replaces_tasks_but_adding_does_not() {
        let task = |addrs: &[&str]| spec(1, "", addrs).task.unwrap();
        let one = task(&["10.9.0.5"]);
        assert!(!task_addrs_differ(&one, &task(&["10.9.0.5", "10.9.0.6"])));
        assert!(!task_addrs_differ(&one, &task(&[])));
        assert!(task_addrs_differ(&one, &task(&["10.9.0.6"])));
        assert!(task_addrs_differ(&task(&[]), &one));
    }
}
