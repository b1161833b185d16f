//! Load of a task with several containers: the sum of theirs.

use skep_proto::companions;
use skep_proto::v1::TaskLoad;

/// Adds the loads of companions (`TASK/NAME`) to that of their task, which comes before them.
pub fn sum_by_task(loads: Vec<TaskLoad>) -> Vec<TaskLoad> {
    let mut tasks: Vec<TaskLoad> = Vec::with_capacity(loads.len());
    for load in loads {
        let (task_id, companion) = companions::split_container_reference(&load.task_id);
        match tasks.last_mut().filter(|task| task.task_id == task_id) {
            Some(task) if !companion.is_empty() => accumulate_task_load(task, &load),
            // Without its main container, a task that is about to end has no load.
            _ if !companion.is_empty() => {}
            _ => tasks.push(load),
        }
    }
    tasks
}

fn accumulate_task_load(task: &mut TaskLoad, own: &TaskLoad) {
    // Differs whenever one of the containers is started again.
    task.life = task.life.wrapping_mul(31).wrapping_add(own.life);
    task.cpu_ns = task.cpu_ns.saturating_add(own.cpu_ns);
    task.throttled_ns = task.throttled_ns.saturating_add(own.throttled_ns);
    task.memory_bytes = task.memory_bytes.saturating_add(own.memory_bytes);
    task.memory_limit_bytes = match (task.memory_limit_bytes, own.memory_limit_bytes) {
        (0, _) | (_, 0) => 0,
        (task, own) => task.saturating_add(own),
    };
    task.memory_usage_bytes = task
        .memory_usage_bytes
        .saturating_add(own.memory_usage_bytes);
    task.memory_rss_bytes = task.memory_rss_bytes.saturating_add(own.memory_rss_bytes);
    task.pids = task.pids.saturating_add(own.pids);
    task.read_bytes = task.read_bytes.saturating_add(own.read_bytes);
    task.written_bytes = task.written_bytes.saturating_add(own.written_bytes);
    // The containers share their network interfaces, and with them the counters of these.
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_load_sums_all_its_containers() {
        let load = |task_id: &str, cpu_ns, memory_limit_bytes| TaskLoad {
            task_id: task_id.to_owned(),
            life: 7,
            cpu_ns,
            memory_limit_bytes,
            received_bytes: 100,
            ..TaskLoad::default()
        };
        let loads = vec![
            load("a", 1, 10),
            load("a/log", 2, 10),
            load("b", 4, 10),
            load("b/log", 8, 0),
            load("c/log", 16, 0),
        ];
        let tasks = sum_by_task(loads);
        let found: Vec<_> = tasks
            .iter()
            .map(|t| (t.task_id.as_str(), t.cpu_ns, t.memory_limit_bytes))
            .collect();
        assert_eq!(found, [("a", 3, 20), ("b", 12, 0)]);
        assert_eq!(tasks[0].received_bytes, 100);
        assert_ne!(tasks[0].life, 7, "a new sidecar begins to count from 0");
    }
}
