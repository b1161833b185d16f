//! Scheduled minimum numbers of replicas: finds the one that was due last.

use skep_proto::v1::{ScalePeak, Scaling};

use crate::state::service::cron::CronSchedule;
use crate::state::{Nanos, SECOND_NS};

/// How far back the search for the last due time goes. Over a week, for schedules by weekday.
const REACH_NS: Nanos = 8 * 86_400 * SECOND_NS;
/// How far back the first search for a due time goes; later ones go back further.
const STEP_NS: Nanos = 60 * SECOND_NS;

/// Returns the scheduled minimum in force at `now`, which is the one that was due last.
pub fn active_scheduled_minimum(rule: &Scaling, now: Nanos) -> Option<&ScalePeak> {
    let begun = |peak: &ScalePeak| {
        let timetable = CronSchedule::parse(&peak.cron, &peak.timezone).ok()?;
        last_due_time(|after| timetable.next(after), now)
    };
    let peaks = rule.peaks.iter();
    let peaks = peaks.filter_map(|peak| Some((begun(peak)?, peak)));
    peaks.max_by_key(|(at, _)| *at).map(|(_, peak)| peak)
}

/// Returns the last due time up to `now`, searching back over growing distances. `next` returns the
/// first due time after another time.
fn last_due_time(next: impl Fn(Nanos) -> Option<Nanos>, now: Nanos) -> Option<Nanos> {
    let due_after = |at| next(at).filter(|due| *due <= now);
    let (mut back, mut none_after) = (STEP_NS, now);
    loop {
        let from = now.saturating_sub(back);
        if let Some(mut found) = due_after(from) {
            // A later one lies between `found` and `none_after`. Both approach it by halves, because a
            // schedule may be due every second.
            while none_after.saturating_sub(found) >= SECOND_NS {
                let middle = found.saturating_add(none_after.saturating_sub(found) / 2);
                match due_after(middle) {
                    Some(later) => found = later,
                    None => none_after = middle,
                }
            }
            return Some(found);
        }
        if back >= REACH_NS {
            return None;
        }
        none_after = from;
        back = back.saturating_mul(2).min(REACH_NS);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const HOUR: Nanos = 3_600 * SECOND_NS;

    #[test]
    fn the_last_due_time_is_found_in_few_steps() {
        let monday = 4 * 24 * HOUR;
        let night = monday + 24 * HOUR - 1;
        for (cron, now, expected) in [
            (
                "* * 0-11 * * *",
                night,
                Some(monday + 12 * HOUR - SECOND_NS),
            ),
            ("* * * * * *", night, Some(monday + 24 * HOUR - SECOND_NS)),
            (
                "*/7 8-9 * * *",
                night,
                Some(monday + 10 * HOUR - 4 * 60 * SECOND_NS),
            ),
            ("0 8 * * *", monday + 8 * HOUR, Some(monday + 8 * HOUR)),
            ("0 8 * * *", monday + 8 * HOUR - 1, Some(monday - 16 * HOUR)),
            (
                "0 8 * * MON",
                monday + 7 * 24 * HOUR,
                Some(monday + 8 * HOUR),
            ),
            ("0 8 1 2 *", monday + 365 * 24 * HOUR, None),
        ] {
            let timetable = CronSchedule::parse(cron, "").unwrap();
            let steps = Cell::new(0);
            let next = |after| {
                steps.set(steps.get() + 1);
                timetable.next(after)
            };
            assert_eq!(last_due_time(next, now), expected, "{cron}");
            assert!(steps.get() <= 40, "{cron}: {} steps", steps.get());
        }
    }
}
