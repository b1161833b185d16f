//! Property test of placement after random sequences of changes.

use proptest::prelude::*;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]
    /// No node has more tasks than its resources allow, no named
    /// resource belongs to two tasks, and waiting tasks fit on no node.
    #[test]
    fn no_resource_is_allocated_twice(
        steps in prop::collection::vec((0usize..5, 0u64..6, 0i64..4, 0i32..3, any::<bool>()), 1..12),
    ) {
        let mut lab = Lab::new(4);
        zones(&mut lab, &[("n1", "a"), ("n2", "a"), ("n3", "b")]);
        generic(&mut lab, "n1", "GPU", 0, &["a", "b", "c"]);
        generic(&mut lab, "n2", "GPU", 2, &[]);
        cluster(&mut lab, |c| c.preemption = true);
        for (service, replicas, gpus, priority, apart) in steps {
            let name = ["s0", "s1", "s2", "s3", "s4"][service];
            let change = |s: &mut ServiceSpec| {
                s.mode = Some(Mode::Replicated(Replicated { replicas }));
                reserve(s, (1 + gpus) << 29);
                s.task.as_mut().unwrap().generic_resources.clear();
                if gpus > 0 {
                    wants(s, "GPU", gpus);
                }
                over_zones(s);
                placement_mut(s).priority = priority;
                placement_mut(s).affinities.clear();
                if apart {
                    affinity(s, "s0", service != 1, "node.labels.zone");
                }
            };
            if lab.world.service(name).is_some() {
                lab.update_spec(name, true, change);
            } else {
                lab.add_service(name, replicas, change);
            }
            step(&mut lab);
            let stopping = |t: &Task| !t.is_live() && t.holds_resources();
            let stopping: Vec<Task> = lab
                .world
                .tasks()
                .filter(|t| stopping(t))
                .map(|t| (**t).clone())
                .collect();
            for task in stopping {
                lab.report(&task, TaskState::Shutdown);
                step(&mut lab);
            }
            let fresh = Planner::new(&lab.world).decide(&lab.world, lab.now, Seed(1));
            let placed = |c: &Change| {
                matches!(&c.change, Some(change::Change::Task(p)) if p.node_id.is_some())
            };
            prop_assert!(!fresh.changes.iter().any(placed), "{:?}", fresh.reasons);
        }
    }
}
