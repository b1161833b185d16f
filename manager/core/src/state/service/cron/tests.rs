use jiff::Timestamp;
use proptest::prelude::*;

use super::*;

fn ns(text: &str) -> Nanos {
    let at: Timestamp = text.parse().unwrap();
    i64::try_from(at.as_nanosecond()).unwrap()
}

/// Returns the next `count` due times after `after`, in the zone's local time.
fn due(cron: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
    let timetable = CronSchedule::parse(cron, zone).unwrap();
    let mut at = ns(after);
    let mut all = Vec::new();
    for _ in 0..count {
        at = timetable.next(at).unwrap();
        let at = Timestamp::from_nanosecond(i128::from(at)).unwrap();
        let zoned = at.to_zoned(timetable.zone.clone());
        all.push(zoned.strftime("%m-%d %H:%M:%S %Z").to_string());
    }
    all
}

#[test]
fn parses_five_fields_and_keywords() {
    let from = "2026-01-30T10:07:30Z";
    assert_eq!(
        due("*/20 * * * *", "", from, 3),
        [
            "01-30 10:20:00 UTC",
            "01-30 10:40:00 UTC",
            "01-30 11:00:00 UTC"
        ]
    );
    assert_eq!(
        due("0 3 * * mon-FRI", "", from, 2),
        ["02-02 03:00:00 UTC", "02-03 03:00:00 UTC"]
    );
    assert_eq!(due("@monthly", "", from, 1), ["02-01 00:00:00 UTC"]);
    assert_eq!(due("30 12 29 2 *", "", from, 1), ["02-29 12:30:00 UTC"]);
    assert_eq!(
        due("5/25 10 * jan ?", "", from, 3),
        [
            "01-30 10:30:00 UTC",
            "01-30 10:55:00 UTC",
            "01-31 10:05:00 UTC"
        ]
    );
    assert_eq!(due("0 0 * * 7", "", from, 1), due("@weekly", "", from, 1));
}

#[test]
fn multiple_expressions_interleave_without_duplicates() {
    assert_eq!(
        due(
            "30 3 * * *; 0 0 * * sun;@monthly",
            "",
            "2026-01-31T00:00:00Z",
            3
        ),
        [
            "01-31 03:30:00 UTC",
            "02-01 00:00:00 UTC",
            "02-01 03:30:00 UTC"
        ]
    );
    for cron in ["@daily;", "@daily; 0 0 30 2 *", &["@daily"; 33].join(";")] {
        assert!(CronSchedule::parse(cron, "").is_err(), "{cron}");
    }
}

#[test]
fn six_field_form_starts_with_seconds() {
    assert_eq!(
        due("*/30 * * * * *", "", "2026-01-30T10:07:30Z", 2),
        ["01-30 10:08:00 UTC", "01-30 10:08:30 UTC"]
    );
}

#[test]
fn day_of_month_or_day_of_week_matches() {
    // The schedule is due on the 13th and on every Friday.
    assert_eq!(
        due("0 0 13 * 5", "", "2026-01-08T00:00:00Z", 3),
        [
            "01-09 00:00:00 UTC",
            "01-13 00:00:00 UTC",
            "01-16 00:00:00 UTC"
        ]
    );
}

#[test]
fn skipped_dst_hour_runs_once() {
    // In Berlin, clocks go from 02:00 to 03:00 on 29 March 2026.
    let from = "2026-03-28T12:00:00Z";
    assert_eq!(
        due("30 2 * * *", "Europe/Berlin", from, 2),
        ["03-29 03:00:00 CEST", "03-30 02:30:00 CEST"]
    );
    assert_eq!(
        due("0,15,30 2 * * *", "Europe/Berlin", from, 2),
        ["03-29 03:00:00 CEST", "03-30 02:00:00 CEST"]
    );
    // The schedule is also due at 03:00, but runs once, not twice.
    assert_eq!(
        due("0 2,3 * * *", "Europe/Berlin", from, 2),
        ["03-29 03:00:00 CEST", "03-30 02:00:00 CEST"]
    );
    assert_eq!(
        due("30 * * * *", "Europe/Berlin", "2026-03-29T00:00:00Z", 2),
        ["03-29 01:30:00 CET", "03-29 03:30:00 CEST"]
    );
}

#[test]
fn repeated_dst_hour_runs_once_unless_hourly() {
    // In Berlin, clocks go from 03:00 back to 02:00 on 25 October 2026.
    let from = "2026-10-24T12:00:00Z";
    assert_eq!(
        due("30 2 * * *", "Europe/Berlin", from, 2),
        ["10-25 02:30:00 CEST", "10-26 02:30:00 CET"]
    );
    assert_eq!(
        due("*/30 * * * *", "Europe/Berlin", "2026-10-24T23:59:00Z", 5),
        [
            "10-25 02:00:00 CEST",
            "10-25 02:30:00 CEST",
            "10-25 02:00:00 CET",
            "10-25 02:30:00 CET",
            "10-25 03:00:00 CET"
        ]
    );
}

#[test]
fn zones_allow_odd_offsets_and_any_case() {
    assert_eq!(
        due("0 9 * * *", "asia/kathmandu", "2026-01-30T10:00:00Z", 1),
        ["01-31 09:00:00 +0545"]
    );
    assert_eq!(zone_name("europe/berlin"), Some("Europe/Berlin"));
    assert_eq!(zone_name("Europe/Atlantis"), None);
}

#[test]
fn parse_errors_give_a_reason() {
    let why = |cron: &str| match CronSchedule::parse(cron, "") {
        Err(ScheduleError::Cron(why)) => why,
        other => panic!("{cron}: {other:?}"),
    };
    assert!(why("* * *").contains("has 3 fields"));
    assert!(why("61 * * * *").contains("minute: \"61\" is not between 0 and 59"));
    assert!(why("* * 0 * *").contains("day of the month"));
    assert!(why("*/0 * * * *").contains("invalid step"));
    assert!(why("* 5-3 * * *").contains("ends before it starts"));
    assert!(why("@often").contains("@daily"));
    assert!(why("0 0 30 2 *").contains("never matches"));
    assert!(why("0 0 L * *").contains("\"L\""));
    assert_eq!(
        CronSchedule::parse("@daily", "Nowhere/Land").err(),
        Some(ScheduleError::Zone)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Any expression is either refused or has a due time after the given one.
    #[test]
    fn any_expression_is_rejected_or_advances(
        text in "[0-9*/,?-]{1,5}( [0-9*/,?-]{1,5}){4,5}|\\PC{0,12}",
        zone in prop::sample::select(vec!["", "Europe/Berlin", "America/Sao_Paulo", "Australia/Lord_Howe"]),
        after in 0i64..4_000_000_000_000_000_000,
    ) {
        if let Ok(timetable) = CronSchedule::parse(&text, zone) {
            let next = timetable.next(after).unwrap();
            prop_assert!(next > after && next % 1_000_000_000 == 0);
            let again = timetable.next(next).unwrap();
            prop_assert!(again > next);
            // No due time in between was skipped.
            prop_assert_eq!(timetable.next(after + (next - after) / 2), Some(next));
        }
    }
}
