//! Parser for points in time: absolute, or as a duration ago.

use super::{ParseResult, parse_duration_ns};

/// Returns Unix nanoseconds for a time such as `2026-01-02T15:04:05Z`, a day, Unix seconds, or
/// a duration before `now_ns`.
pub fn parse_timestamp_or_duration(text: &str, now_ns: i64) -> ParseResult<i64> {
    if let Ok(ago_ns) = parse_duration_ns(text) {
        return Ok(now_ns.saturating_sub(ago_ns));
    }
    if let Ok(seconds) = text.parse::<f64>() {
        #[allow(clippy::cast_possible_truncation)]
        return Ok((seconds * 1e9) as i64);
    }
    let moment = text.parse::<jiff::Timestamp>().ok().or_else(|| {
        let day: jiff::civil::DateTime = text.parse().ok()?;
        jiff::tz::TimeZone::UTC.to_timestamp(day).ok()
    });
    let ns = moment.and_then(|moment| i64::try_from(moment.as_nanosecond()).ok());
    ns.ok_or_else(|| {
        format!(
            "{text:?} is not a time or a duration; expected a value such as 2026-01-02T15:04:05Z, \
             2026-01-02 or 10m"
        )
    })
}

/// Parses the time of an `until` filter; returns Unix seconds, as managers expect.
pub fn parse_until_filter(text: &str) -> ParseResult<String> {
    let now_ns = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX);
    let ns = parse_timestamp_or_duration(text, now_ns)?;
    Ok(format!("{}.{:09}", ns / 1_000_000_000, ns % 1_000_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_a_timestamp_or_relative_duration() {
        let now = 1_767_323_045_000_000_000;
        assert_eq!(
            parse_timestamp_or_duration("10s", now),
            Ok(now - 10_000_000_000)
        );
        for text in [
            "2026-01-02T03:04:05Z",
            "2026-01-02T04:04:05+01:00",
            "1767323045",
            "2026-01-02T03:04:05",
        ] {
            assert_eq!(parse_timestamp_or_duration(text, 0), Ok(now), "{text}");
        }
        assert_eq!(
            parse_timestamp_or_duration("2026-01-02", 0),
            Ok(now - 11_045_000_000_000)
        );
        assert!(
            parse_timestamp_or_duration("yesterday", now)
                .unwrap_err()
                .contains("10m")
        );
        assert_eq!(
            parse_until_filter("1767323045"),
            Ok("1767323045.000000000".to_owned())
        );
    }
}
