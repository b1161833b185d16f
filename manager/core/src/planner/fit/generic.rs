//! Generic resources: how many a node has of each kind, which ones its tasks hold,
//! and which the next task gets. GPUs are named resources of the kind `gpu`.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::names::GPU_KIND;
use skep_proto::v1::{GenericResource, Node, TaskSpec};

use crate::planner::collections::adjust_count_for_key;

/// Requested amount of one kind of resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GenericResourceRequest {
    pub kind: String,
    pub amount: RequestedAmount,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestedAmount {
    Count(i64),
    /// All resources of the kind that the node has, at least one.
    All,
    /// Specific resources, by name or by the part of the name after the last `=`, and a number of
    /// others.
    These(Vec<String>, i64),
}

/// Resources of one kind that tasks hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AllocatedResources {
    pub count: i64,
    pub names: BTreeMap<String, u32>,
}

/// Shortfall of a node for a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ResourceShortfall {
    /// Request as shown to users: `2 gpu`, `gpu 0`, `all gpu`.
    pub wanted: String,
    pub kind: String,
    pub missing: i64,
}

/// Resources that tasks hold on a node, by kind.
pub(crate) type AllocationsByKind = BTreeMap<String, AllocatedResources>;

/// Resources of one kind that a node has.
#[derive(Debug, Default)]
struct AdvertisedResources<'a> {
    count: i64,
    names: BTreeSet<&'a str>,
}

impl GenericResourceRequest {
    /// Returns all generic resources that a task with this spec requests.
    pub fn from_spec(task: &TaskSpec) -> Vec<Self> {
        let wants = task.generic_resources.iter().map(|g| Self {
            kind: g.kind.clone(),
            amount: match g.names.as_slice() {
                [] => RequestedAmount::Count(g.count),
                names => RequestedAmount::These(names.to_vec(), g.count),
            },
        });
        let mut wants: Vec<Self> = wants.collect();
        if let Some(gpus) = &task.gpus {
            let amount = if !gpus.ids.is_empty() {
                RequestedAmount::These(gpus.ids.clone(), 0)
            } else if gpus.count < 0 {
                RequestedAmount::All
            } else {
                RequestedAmount::Count(gpus.count)
            };
            let kind = GPU_KIND.to_owned();
            wants.push(Self { kind, amount });
        }
        wants
    }

    fn shortfall(&self, missing: i64) -> ResourceShortfall {
        let kind = self.kind.clone();
        let wanted = match &self.amount {
            RequestedAmount::Count(count) => format!("{count} {kind}"),
            RequestedAmount::All => format!("all {kind}"),
            RequestedAmount::These(ids, 0) => format!("{kind} {}", ids.join(", ")),
            RequestedAmount::These(ids, more) => {
                format!("{kind} {} and {more} more", ids.join(", "))
            }
        };
        ResourceShortfall {
            wanted,
            kind,
            missing,
        }
    }

    fn allocate(
        &self,
        node: &Node,
        taken: Option<&AllocatedResources>,
    ) -> Result<GenericResource, ResourceShortfall> {
        let supply = advertised_resources(node, &self.kind);
        let given = |count, names| GenericResource {
            kind: self.kind.clone(),
            count,
            names,
        };
        let counted = taken.map_or(0, |t| t.count);
        if supply.names.is_empty() {
            let free = supply.count.saturating_sub(counted);
            return match &self.amount {
                RequestedAmount::Count(count) if *count <= free => Ok(given(*count, Vec::new())),
                RequestedAmount::Count(count) => Err(self.shortfall(count - free.max(0))),
                RequestedAmount::All if supply.count > 0 && counted == 0 => {
                    Ok(given(supply.count, Vec::new()))
                }
                RequestedAmount::All => Err(self.shortfall(counted.max(1))),
                RequestedAmount::These(ids, _) => Err(self.shortfall(usize_to_i64(ids.len()))),
            };
        }
        let is_free = |name: &&str| !taken.is_some_and(|t| t.names.contains_key(*name));
        let mut free: Vec<&str> = supply.names.iter().copied().filter(is_free).collect();
        // Some tasks hold a number of unnamed resources, from before the host had names for them.
        free.truncate(free.len().saturating_sub(i64_to_usize(counted)));
        let (ids, more) = match &self.amount {
            RequestedAmount::Count(count) => (&[][..], i64_to_usize(*count)),
            RequestedAmount::All => (&[][..], supply.names.len()),
            RequestedAmount::These(ids, more) => (ids.as_slice(), i64_to_usize(*more)),
        };
        let mut chosen = Vec::new();
        for id in ids {
            let is = |name: &&str| *name == id || name.rsplit('=').next() == Some(id);
            match free.iter().copied().find(is) {
                Some(name) if !chosen.contains(&name) => chosen.push(name),
                _ => {}
            }
        }
        free.retain(|name| !chosen.contains(name));
        chosen.extend(free.into_iter().take(more));
        let wanted = ids.len().saturating_add(more);
        if chosen.len() < wanted {
            return Err(self.shortfall(usize_to_i64(wanted - chosen.len())));
        }
        Ok(given(0, chosen.into_iter().map(str::to_owned).collect()))
    }
}

/// Returns the resources of `node` that a task with these `wants` gets, or the first shortfall.
pub(crate) fn allocate_all(
    wants: &[GenericResourceRequest],
    node: &Node,
    taken: &AllocationsByKind,
) -> Result<Vec<GenericResource>, ResourceShortfall> {
    let allocate = |want: &GenericResourceRequest| want.allocate(node, taken.get(&want.kind));
    wants.iter().map(allocate).collect()
}

/// Adds the resources that a task holds to `taken`; with a negative `sign`, removes them.
pub(crate) fn adjust_allocated_resources(
    taken: &mut AllocationsByKind,
    held: &[GenericResource],
    sign: i64,
) {
    for resource in held {
        let of_kind = taken.entry(resource.kind.clone()).or_default();
        of_kind.count = of_kind.count.saturating_add(sign * resource.count);
        for name in &resource.names {
            adjust_count_for_key(&mut of_kind.names, name, sign);
        }
        if *of_kind == AllocatedResources::default() {
            taken.remove(&resource.kind);
        }
    }
}

/// Whether a node still has the resources that a task holds, besides those in `taken`.
pub(crate) fn node_still_has_resources(
    held: &[GenericResource],
    node: &Node,
    taken: &AllocationsByKind,
) -> bool {
    held.iter().all(|resource| {
        let supply = advertised_resources(node, &resource.kind);
        let taken = taken.get(&resource.kind);
        let counted = taken.map_or(0, |t| t.count);
        let has = supply.count.max(usize_to_i64(supply.names.len()));
        counted.saturating_add(resource.count) <= has
            && resource.names.iter().all(|name| {
                supply.names.contains(name.as_str())
                    && !taken.is_some_and(|t| t.names.contains_key(name))
            })
    })
}

fn advertised_resources<'a>(node: &'a Node, kind: &str) -> AdvertisedResources<'a> {
    let mut supply = AdvertisedResources::default();
    let all = node.description.iter().flat_map(|d| &d.generic);
    for resource in all.filter(|g| g.kind == kind) {
        supply.count = supply.count.saturating_add(resource.count.max(0));
        let names = resource.names.iter().map(String::as_str);
        supply.names.extend(names);
    }
    supply
}

fn usize_to_i64(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

fn i64_to_usize(count: i64) -> usize {
    usize::try_from(count.max(0)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{GpuRequest, NodeDescription};

    use super::*;

    fn node(generic: &[(&str, i64, &[&str])]) -> Node {
        Node {
            description: Some(NodeDescription {
                generic: generic
                    .iter()
                    .map(|(kind, count, names)| GenericResource {
                        kind: (*kind).into(),
                        count: *count,
                        names: names.iter().map(|n| (*n).to_owned()).collect(),
                    })
                    .collect(),
                ..NodeDescription::default()
            }),
            ..Node::default()
        }
    }

    fn count(kind: &str, count: i64) -> Vec<GenericResourceRequest> {
        vec![GenericResourceRequest {
            kind: kind.into(),
            amount: RequestedAmount::Count(count),
        }]
    }

    #[test]
    fn named_resources_are_assigned_once() {
        let node = node(&[("GPU", 0, &["b", "a", "c"])]);
        let mut taken = AllocationsByKind::new();
        let first = allocate_all(&count("GPU", 2), &node, &taken).unwrap();
        assert_eq!(first[0].names, ["a", "b"]);
        adjust_allocated_resources(&mut taken, &first, 1);
        let short = allocate_all(&count("GPU", 2), &node, &taken).unwrap_err();
        assert_eq!((short.wanted.as_str(), short.missing), ("2 GPU", 1));
        adjust_allocated_resources(&mut taken, &first, -1);
        assert_eq!(taken, AllocationsByKind::new());
    }

    #[test]
    fn task_can_request_resources_by_name() {
        let node = node(&[("FPGA", 0, &["a", "b"])]);
        let wants = GenericResourceRequest::from_spec(&TaskSpec {
            generic_resources: vec![GenericResource {
                kind: "FPGA".into(),
                count: 0,
                names: vec!["b".into()],
            }],
            ..TaskSpec::default()
        });
        let mut taken = AllocationsByKind::new();
        let given = allocate_all(&wants, &node, &taken).unwrap();
        assert_eq!(given[0].names, ["b"]);
        adjust_allocated_resources(&mut taken, &given, 1);
        let short = allocate_all(&wants, &node, &taken).unwrap_err();
        assert_eq!((short.wanted.as_str(), short.missing), ("FPGA b", 1));
    }

    #[test]
    fn count_with_names_requests_additional_resources() {
        let wants = GenericResourceRequest::from_spec(&TaskSpec {
            generic_resources: vec![GenericResource {
                kind: "GPU".into(),
                count: 1,
                names: vec!["a".into()],
            }],
            ..TaskSpec::default()
        });
        let on = |names: &[&str]| {
            allocate_all(
                &wants,
                &node(&[("GPU", 0, names)]),
                &AllocationsByKind::new(),
            )
        };
        assert_eq!(on(&["a", "b", "c"]).unwrap()[0].names, ["a", "b"]);
        for names in [&["a"][..], &["b", "c"]] {
            let short = on(names).unwrap_err();
            assert_eq!(short.wanted, "GPU a and 1 more");
            assert_eq!(short.missing, 1);
        }
    }

    #[test]
    fn discrete_resources_are_counted() {
        let node = node(&[("SSD", 3, &[])]);
        let mut taken = AllocationsByKind::new();
        let two = allocate_all(&count("SSD", 2), &node, &taken).unwrap();
        assert_eq!((two[0].count, two[0].names.len()), (2, 0));
        adjust_allocated_resources(&mut taken, &two, 1);
        assert!(allocate_all(&count("SSD", 1), &node, &taken).is_ok());
        assert_eq!(
            allocate_all(&count("SSD", 3), &node, &taken)
                .unwrap_err()
                .missing,
            2
        );
        assert_eq!(
            allocate_all(&count("ssd", 1), &node, &taken)
                .unwrap_err()
                .missing,
            1
        );
    }

    #[test]
    fn gpus_are_requested_by_count_all_or_id() {
        let node = node(&[("gpu", 0, &["nvidia.com/gpu=0", "nvidia.com/gpu=1"])]);
        let ask = |count, ids: &[&str]| {
            GenericResourceRequest::from_spec(&TaskSpec {
                gpus: Some(GpuRequest {
                    count,
                    ids: ids.iter().map(|i| (*i).to_owned()).collect(),
                }),
                ..TaskSpec::default()
            })
        };
        let mut taken = AllocationsByKind::new();
        let names = |got: Vec<GenericResource>| got[0].names.clone();
        assert_eq!(
            names(allocate_all(&ask(0, &["1"]), &node, &taken).unwrap()),
            ["nvidia.com/gpu=1"]
        );
        assert_eq!(
            names(allocate_all(&ask(-1, &[]), &node, &taken).unwrap()).len(),
            2
        );
        let one = allocate_all(&ask(1, &[]), &node, &taken).unwrap();
        adjust_allocated_resources(&mut taken, &one, 1);
        assert_eq!(
            allocate_all(&ask(-1, &[]), &node, &taken)
                .unwrap_err()
                .wanted,
            "all gpu"
        );
        let both = allocate_all(&ask(0, &["0", "1"]), &node, &taken).unwrap_err();
        assert_eq!((both.wanted.as_str(), both.missing), ("gpu 0, 1", 1));
    }

    #[test]
    fn assigned_resources_must_still_exist() {
        let node = node(&[("GPU", 0, &["a"]), ("SSD", 1, &[])]);
        let held = |kind: &str, count, names: &[&str]| {
            vec![GenericResource {
                kind: kind.into(),
                count,
                names: names.iter().map(|n| (*n).to_owned()).collect(),
            }]
        };
        let none = AllocationsByKind::new();
        assert!(node_still_has_resources(
            &held("GPU", 0, &["a"]),
            &node,
            &none
        ));
        assert!(!node_still_has_resources(
            &held("GPU", 0, &["b"]),
            &node,
            &none
        ));
        assert!(node_still_has_resources(&held("SSD", 1, &[]), &node, &none));
        assert!(!node_still_has_resources(
            &held("SSD", 2, &[]),
            &node,
            &none
        ));
    }
}
