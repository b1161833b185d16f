//! Fields of a cron expression, as sets of numbers.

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

/// Name of a cron field, its range, and the words that stand for its numbers.
struct FieldKind {
    name: &'static str,
    least: u32,
    most: u32,
    /// Words for the numbers from `least` on.
    words: &'static [&'static str],
}

const fn field_kind(
    name: &'static str,
    least: u32,
    most: u32,
    words: &'static [&'static str],
) -> FieldKind {
    FieldKind {
        name,
        least,
        most,
        words,
    }
}

const SECOND: FieldKind = field_kind("second", 0, 59, &[]);
const MINUTE: FieldKind = field_kind("minute", 0, 59, &[]);
const HOUR: FieldKind = field_kind("hour", 0, 23, &[]);
const DAY: FieldKind = field_kind("day of the month", 1, 31, &[]);
const MONTH: FieldKind = field_kind("month", 1, 12, MONTHS);
/// Both 0 and 7 are Sunday.
const WEEKDAY: FieldKind = field_kind("day of the week", 0, 7, WEEKDAYS);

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
        let mut weekdays = parse_value_set(&WEEKDAY, weekday)?;
        if weekdays.contains(7) {
            weekdays.bits |= 1;
        }
        Ok(Self {
            seconds: parse_value_set(&SECOND, second)?,
            minutes: parse_value_set(&MINUTE, minute)?,
            hours: parse_value_set(&HOUR, hour)?,
            days: parse_value_set(&DAY, day)?,
            months: parse_value_set(&MONTH, month)?,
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

fn parse_value_set(kind: &FieldKind, text: &str) -> Result<CronValueSet, String> {
    let (name, most) = (kind.name, kind.most);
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
            _ if range == "*" || range == "?" => (kind.least, kind.most),
            Some((first, last)) => (parse_value(kind, first)?, parse_value(kind, last)?),
            None => {
                let one = parse_value(kind, range)?;
                (one, if step.is_some() { kind.most } else { one })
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

fn parse_value(kind: &FieldKind, text: &str) -> Result<u32, String> {
    let word = kind.words.iter().position(|w| w.eq_ignore_ascii_case(text));
    let number = match word {
        Some(place) => u32::try_from(place).ok().map(|n| n + kind.least),
        None if text.bytes().all(|b| b.is_ascii_digit()) => text.parse().ok(),
        None => None,
    };
    let (name, least, most) = (kind.name, kind.least, kind.most);
    let number = number.filter(|n| (least..=most).contains(n));
    number.ok_or_else(|| format!("{name}: {text:?} is not between {least} and {most}"))
}
