//! Newest load of hosts, services and tasks, and its curve over the last minutes.

use std::collections::{BTreeMap, VecDeque};

use skep_proto::v1::{Load, LoadPoint, LoadRequest, LoadResponse};

/// Interval between two points of a curve.
pub(super) const STEP_NS: i64 = 15_000_000_000;
/// Points of a curve: five minutes.
pub(super) const STEPS: usize = 20;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Minimum full height of a task's or service's curve, in CPUs, so that idle noise looks flat.
const SCALE_MIN: f64 = 0.1;

/// Load of one host, service or task.
#[derive(Debug, Clone, Default)]
pub(super) struct UsageGauge {
    /// Newest measurements; `None` if nothing is known.
    pub latest: Option<LoadPoint>,
    /// CPU capacity or limit, in billionths of a CPU; 0 if there is none.
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    /// CPUs in use, with the number of the interval; oldest first.
    history: VecDeque<(i64, f64)>,
}

/// Extends a request to the load of the last minutes.
pub(super) fn include_usage_history(request: LoadRequest) -> LoadRequest {
    LoadRequest {
        past_ns: STEP_NS * STEPS as i64,
        step_ns: STEP_NS,
        ..request
    }
}

/// Converts nano-CPUs to CPUs.
pub(super) fn nano_to_cpus(nano: i64) -> f64 {
    nano as f64 / 1e9
}

impl UsageGauge {
    fn update(&mut self, load: Load) {
        self.nano_cpus = load.nano_cpus;
        self.memory_bytes = load.memory_bytes;
        for point in &load.points {
            self.record_sample(point.at_ns / STEP_NS, nano_to_cpus(point.nano_cpus));
        }
        self.latest = load.points.into_iter().next_back();
    }

    fn record_sample(&mut self, step: i64, value: f64) {
        match self.history.back_mut() {
            Some((last, known)) if *last == step => *known = value,
            // An older measurement is dropped: a clock was set back, or the response came late.
            Some((last, _)) if *last > step => {}
            _ => self.history.push_back((step, value)),
        }
        while self.history.len() > STEPS {
            self.history.pop_front();
        }
    }

    /// Draws CPU use in the intervals up to `end`, the newest of the swarm. `scale` is the value at
    /// full height; by default, the highest point.
    pub fn cpu_sparkline(&self, end: i64, scale: Option<f64>) -> String {
        let steps = i64::try_from(STEPS).unwrap_or(0);
        let values = self.history.iter().map(|(_, value)| *value);
        let highest = values.fold(SCALE_MIN, f64::max);
        let scale = scale.filter(|scale| *scale > 0.0).unwrap_or(highest);
        let at = |step: i64| self.history.iter().find(|(known, _)| *known == step);
        let bar = |step| match at(step) {
            None => ' ',
            Some((_, value)) => {
                // Index of the bar; a value above `scale` gets the highest one.
                let part = (value / scale * BARS.len() as f64) as usize;
                BARS.get(part.min(BARS.len() - 1)).copied().unwrap_or(' ')
            }
        };
        (end + 1 - steps..=end).map(bar).collect()
    }
}

/// Load by object id.
#[derive(Debug, Default)]
pub(super) struct UsageGauges {
    /// Load of services and hosts.
    swarm: BTreeMap<String, UsageGauge>,
    /// Load of the visible tasks.
    tasks: BTreeMap<String, UsageGauge>,
    /// Sum of the load of all hosts.
    pub total: UsageGauge,
    /// Number of the newest interval.
    pub newest_step: i64,
}

impl UsageGauges {
    pub fn get(&self, id: &str) -> Option<&UsageGauge> {
        self.swarm.get(id).or_else(|| self.tasks.get(id))
    }

    /// Returns the newest load of an object.
    pub fn latest(&self, id: &str) -> Option<&LoadPoint> {
        self.get(id)?.latest.as_ref()
    }

    /// Stores the load of all services and hosts.
    pub fn update_services_and_hosts(&mut self, load: LoadResponse) {
        let points = load.nodes.iter().map(|node| &node.points);
        let mut sums: BTreeMap<i64, i64> = BTreeMap::new();
        for point in points.flat_map(|points| points.iter().rev().skip(1)) {
            *sums.entry(point.at_ns / STEP_NS).or_default() += point.nano_cpus;
        }
        for (step, nano) in sums {
            self.total.record_sample(step, nano_to_cpus(nano));
        }
        let newest = load.nodes.iter().filter_map(|n| n.points.last());
        let (mut now, mut end) = (LoadPoint::default(), 0);
        for point in newest {
            now.nano_cpus += point.nano_cpus;
            now.memory_bytes += point.memory_bytes;
            end = end.max(point.at_ns / STEP_NS);
        }
        self.total.record_sample(end, nano_to_cpus(now.nano_cpus));
        self.total.latest = Some(now).filter(|_| end > 0);
        self.total.nano_cpus = load.nodes.iter().map(|n| n.nano_cpus).sum();
        self.total.memory_bytes = load.nodes.iter().map(|n| n.memory_bytes).sum();
        let loads = load.services.into_iter().chain(load.nodes).collect();
        self.newest_step = self.newest_step.max(update_gauges(&mut self.swarm, loads));
    }

    /// Stores the load of all visible tasks.
    pub fn update_tasks(&mut self, load: LoadResponse) {
        let step = update_gauges(&mut self.tasks, load.tasks);
        self.newest_step = self.newest_step.max(step);
    }
}

/// Replaces the load in a table; objects without any are dropped. Returns the number of the newest
/// interval.
fn update_gauges(table: &mut BTreeMap<String, UsageGauge>, loads: Vec<Load>) -> i64 {
    let mut before = std::mem::take(table);
    let mut end = 0;
    for load in loads {
        end = end.max(load.points.last().map_or(0, |p| p.at_ns / STEP_NS));
        let id = load.id.clone();
        let mut gauge = before.remove(&id).unwrap_or_default();
        gauge.update(load);
        table.insert(id, gauge);
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(id: &str, points: &[(i64, i64)]) -> Load {
        Load {
            id: id.into(),
            points: points
                .iter()
                .map(|(step, percent)| LoadPoint {
                    at_ns: step * STEP_NS + 1,
                    nano_cpus: percent * 10_000_000,
                    ..LoadPoint::default()
                })
                .collect(),
            ..Load::default()
        }
    }

    #[test]
    fn graph_shows_recent_minutes_and_gaps() {
        let mut gauges = UsageGauges::default();
        let response = |loads: Vec<Load>| LoadResponse {
            services: loads,
            ..LoadResponse::default()
        };
        let first = load("a", &[(100, 0), (101, 50), (103, 100)]);
        gauges.update_services_and_hosts(response(vec![first, load("b", &[])]));
        let curve = |gauges: &UsageGauges, scale| {
            gauges
                .get("a")
                .unwrap()
                .cpu_sparkline(gauges.newest_step, scale)
        };
        assert_eq!(curve(&gauges, None).trim_start(), "▁▅ █");
        assert_eq!(curve(&gauges, Some(4.0)).trim_start(), "▁▂ ▃");
        assert_eq!(
            gauges
                .get("b")
                .unwrap()
                .cpu_sparkline(gauges.newest_step, None)
                .trim(),
            ""
        );
        // A second response within an interval, and one for the next interval.
        gauges.update_services_and_hosts(response(vec![load("a", &[(103, 50)])]));
        gauges.update_services_and_hosts(response(vec![load("a", &[(104, 100)])]));
        assert_eq!(curve(&gauges, None).trim_start(), "▁▅ ▅█");
        for step in 105..200 {
            gauges.update_services_and_hosts(response(vec![load("a", &[(step, 1)])]));
        }
        // An idle service has a flat curve.
        assert_eq!(curve(&gauges, None), "▁".repeat(STEPS));
        assert!(gauges.get("b").is_none(), "b is gone");
    }
}
