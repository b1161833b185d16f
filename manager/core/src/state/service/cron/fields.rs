//! Fields of a cron expression, as sets of numbers.

use std::ops::RangeInclusive;

use jiff::civil::{Date, DateTime, Time};

/// Years to search for the next date. The rarest one, 29 February, recurs within eight years.
const YEARS_MAX: i16 = 8;

const MONTHS: &[&str] = &[
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
const WEEKDAYS: &[&str] = &["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// Shorthands for whole cron expressions, such as `@daily`.
const WORDS: &[(&str, &str)] = &[
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// Bit set of the numbers that match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CronValueSet {
    bits: u64,
    /// Whether the field began with `*`, so that it does not count as restricted.
    any: bool,
}

impl CronValueSet {
    fn contains(self, number: i8) -> bool {
        (0..64).contains(&number) && self.bits & (1 << number) != 0
    }
}

/// All fields of a cron expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CronFields {
    seconds: CronValueSet,
    minutes: CronValueSet,
    hours: CronValueSet,
    days: CronValueSet,
    months: CronValueSet,
    weekdays: CronValueSet,
}

impl CronFields {
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if let Some(word) = text.strip_prefix('@') {
            let known = WORDS.iter().find(|(w, _)| w.eq_ignore_ascii_case(text));
            let Some((_, fields)) = known else {
                let all: Vec<&str> = WORDS.iter().map(|(w, _)| *w).collect();
                let all = all.join(", ");
                return Err(format!("unknown schedule @{word}; expected one of {all}"));
            };
            return Self::parse(fields);
        }
        let parts: Vec<&str> = text.split_whitespace().collect();
        let (second, rest) = match parts.as_slice() {
            [second, rest @ ..] if rest.len() == 5 => (*second, rest),
            rest => ("0", rest),
        };
        let [minute, hour, day, month, weekday] = rest else {
            return Err(format!(
                "has {} fields; expected five (minute, hour, day of the month, month, day of the \
                 week), or six with seconds first",
                parts.len()
            ));
        };
        // Both 0 and 7 are Sunday.
        let mut weekdays = parse_field(weekday, "day of the week", 0..=7, WEEKDAYS)?;
        if weekdays.contains(7) {
            weekdays.bits |= 1;
        }
        Ok(Self {
            seconds: parse_field(second, "second", 0..=59, &[])?,
            minutes: parse_field(minute, "minute", 0..=59, &[])?,
            hours: parse_field(hour, "hour", 0..=23, &[])?,
            days: parse_field(day, "day of the month", 1..=31, &[])?,
            months: parse_field(month, "month", 1..=12, MONTHS)?,
            weekdays,
        })
    }

    /// Whether every hour of the day matches.
    pub fn matches_every_hour(&self) -> bool {
        (0..24).all(|hour| self.hours.contains(hour))
    }

    /// Returns the first matching time at or after `from`.
    pub fn next_match(&self, from: DateTime) -> Option<DateTime> {
        let last = from.year().saturating_add(YEARS_MAX);
        let mut date = from.date();
        let mut earliest = from.time();
        while date.year() <= last {
            if !self.months.contains(date.month()) {
                date = date.last_of_month().tomorrow().ok()?;
                earliest = Time::midnight();
                continue;
            }
            if self.matches_date(date)
                && let Some(time) = self.next_time_of_day(earliest)
            {
                return Some(date.to_datetime(time));
            }
            date = date.tomorrow().ok()?;
            earliest = Time::midnight();
        }
        None
    }

    /// Whether a date matches. If day of month and weekday are both restricted, either may
    /// match.
    fn matches_date(&self, date: Date) -> bool {
        let day = self.days.contains(date.day());
        let weekday = date.weekday().to_sunday_zero_offset();
        let weekday = self.weekdays.contains(weekday);
        if self.days.any || self.weekdays.any {
            day && weekday
        } else {
            day || weekday
        }
    }

    fn next_time_of_day(&self, from: Time) -> Option<Time> {
        let (hour, minute, second) = (from.hour(), from.minute(), from.second());
        for h in (hour..24).filter(|h| self.hours.contains(*h)) {
            let first = if h == hour { minute } else { 0 };
            for m in (first..60).filter(|m| self.minutes.contains(*m)) {
                let first = if (h, m) == (hour, minute) { second } else { 0 };
                if let Some(s) = (first..60).find(|s| self.seconds.contains(*s)) {
                    return Time::new(h, m, s, 0).ok();
                }
            }
        }
        None
    }
}

/// Parses the field called `name`. `words` stand for the `allowed` numbers, from the first one on.
fn parse_field(
    text: &str,
    name: &str,
    allowed: RangeInclusive<u32>,
    words: &[&str],
) -> Result<CronValueSet, String> {
    let (least, most) = (*allowed.start(), *allowed.end());
    let parse_value = |text: &str| {
        let number = match words.iter().position(|w| w.eq_ignore_ascii_case(text)) {
            Some(index) => u32::try_from(index).ok().map(|n| n + least),
            None if text.bytes().all(|b| b.is_ascii_digit()) => text.parse().ok(),
            None => None,
        };
        let number = number.filter(|n| allowed.contains(n));
        number.ok_or_else(|| format!("{name}: {text:?} is not between {least} and {most}"))
    };
    let mut bits = 0;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => {
                let number: Option<u32> = step.parse().ok();
                let Some(number) = number.filter(|n| (1..=most).contains(n)) else {
                    return Err(format!(
                        "{name}: invalid step {step:?}; must be between 1 and {most}"
                    ));
                };
                (range, Some(number))
            }
            None => (part, None),
        };
        let (first, last) = match range.split_once('-') {
            _ if range == "*" || range == "?" => (least, most),
            Some((first, last)) => (parse_value(first)?, parse_value(last)?),
            None => {
                let one = parse_value(range)?;
                (one, if step.is_some() { most } else { one })
            }
        };
        if first > last {
            return Err(format!("{name}: range {range} ends before it starts"));
        }
        for number in (first..=last).step_by(step.unwrap_or(1) as usize) {
            bits |= 1 << number;
        }
    }
    Ok(CronValueSet {
        bits,
        any: text.starts_with(['*', '?']),
    })
}
