//! Schedule of a periodic Nomad job.

use skep_proto::v1::{Concurrency, Schedule};

use super::types::Job;
use crate::import::remarks::ImportWarnings;

/// Converts a job's `periodic` block, with all of its cron expressions.
pub(super) fn convert_schedule(job: &Job, remarks: &mut ImportWarnings) -> Option<Schedule> {
    let periodic = job.periodic.as_ref()?;
    let who = format!("job {}", job.id);
    let expressions: Vec<String> = std::iter::once(&periodic.spec)
        .chain(&periodic.specs)
        .filter(|spec| !spec.trim().is_empty())
        .map(|spec| convert_cron(spec, &who, remarks))
        .collect();
    Some(Schedule {
        cron: expressions.join("; "),
        timezone: periodic.time_zone.to_string(),
        concurrency: if *periodic.prohibit_overlap {
            Concurrency::Forbid
        } else {
            Concurrency::Allow
        }
        .into(),
        suspended: *periodic.enabled == Some(false),
        ..Schedule::default()
    })
}

/// Converts a cron expression. In Nomad, the last of six or seven fields is the year; in Skep, the
/// first of six is the second.
fn convert_cron(spec: &str, who: &str, remarks: &mut ImportWarnings) -> String {
    let mut fields: Vec<&str> = spec.split_whitespace().collect();
    if fields.len() > 5
        && let Some(year) = fields.pop()
        && !["*", "?"].contains(&year)
    {
        remarks.add(
            who,
            format!("schedule {spec:?} will run every year, not only in {year}"),
        );
    }
    if let [.., day, _, weekday] = fields.as_slice()
        && (day.contains(['L', 'l', 'W', 'w']) || weekday.contains(['L', 'l', '#']))
    {
        let text = format!(
            "schedule {spec:?} will be rejected on deploy because it uses L, W or #: list the days \
             instead"
        );
        remarks.add(who, text);
    }
    fields.join(" ")
}
