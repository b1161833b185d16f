//! Past events: merges the histories of the engine and the swarm, as far as each goes back, in
//! order of time.

use std::collections::BTreeSet;

use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use skep_proto::v1::{Event, WatchRequest};

use super::error::ApiError;
use super::events::EventFilters;
use super::router::ApiCall;

/// Swarm events that were already sent, by state version and object id.
pub(super) type SentEvents = BTreeSet<(u64, String)>;

/// Past events, which are sent before new ones.
#[derive(Debug, Default)]
pub(super) struct EventHistory {
    /// Past events, one line each.
    pub lines: Vec<Bytes>,
    /// Whether the response ends after the past events.
    pub is_all: bool,
    /// Request target for the engine's later events.
    pub rest: String,
    /// Swarm events in `lines`, for deduplication.
    pub sent: SentEvents,
}

impl EventHistory {
    /// Reads the past events that a request asks for.
    pub async fn read(call: &ApiCall<'_>, filters: &EventFilters) -> Result<Self, ApiError> {
        let since = call.query.parse_time_ns("since")?;
        let until = call.query.parse_time_ns("until")?;
        let now = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX);
        let whole = Self {
            rest: call.target.clone(),
            ..Self::default()
        };
        if (since.is_none() && until.is_none()) || since.is_some_and(|since| since > now) {
            return Ok(whole);
        }
        let end = until.map_or(now, |until| until.min(now));
        let target_with = |name: &str, at_ns: i64| {
            let query = call.query.encode_with_param(name, &format_timestamp(at_ns));
            format!("{}?{query}", call.path())
        };
        let mut events = Vec::new();
        let target = target_with("until", end);
        match call.send_to_engine(Method::GET, &target).await {
            Ok(response) if response.status() == StatusCode::OK => {
                let lines = response.body().split_inclusive(|byte| *byte == b'\n');
                events.extend(
                    lines.map(|line| (event_time_ns(line), response.body().slice_ref(line))),
                );
            }
            // The engine's error is returned by the next request to it.
            Ok(_) => return Ok(whole),
            // Without an engine, the swarm's events are still served.
            Err(_) => {}
        }
        let mut sent = SentEvents::new();
        for event in fetch_past_swarm_events(call, filters, since.unwrap_or_default()).await {
            if event.at_ns <= end
                && let Some(line) = filters.format_event(&event)
            {
                events.push((event.at_ns, line));
            }
            sent.insert((event.version, event.id));
        }
        events.sort_by_key(|(at_ns, _)| *at_ns);
        Ok(Self {
            lines: events.into_iter().map(|(_, line)| line).collect(),
            is_all: until.is_some_and(|until| until <= now),
            rest: target_with("since", now.saturating_add(1)),
            sent,
        })
    }
}

/// Returns the managers' event history; empty on a host that is not a manager.
async fn fetch_past_swarm_events(
    call: &ApiCall<'_>,
    filters: &EventFilters,
    since_ns: i64,
) -> Vec<Event> {
    let request = WatchRequest {
        since_ns: since_ns.max(1),
        past: true,
        ..filters.to_watch_request()
    };
    let mut past = Vec::new();
    if let Ok(mut events) = call.client().watch_events(request).await {
        while let Ok(Some(event)) = events.message().await {
            past.push(event);
        }
    }
    past
}

/// Formats a timestamp as Docker's clients do: seconds with nine decimals.
fn format_timestamp(at_ns: i64) -> String {
    format!(
        "{}.{:09}",
        at_ns.div_euclid(1_000_000_000),
        at_ns.rem_euclid(1_000_000_000)
    )
}

/// Returns the time of an engine event, Unix nanoseconds.
fn event_time_ns(line: &[u8]) -> i64 {
    #[derive(Deserialize)]
    struct TimedEvent {
        #[serde(rename = "timeNano")]
        at_ns: i64,
    }
    serde_json::from_slice::<TimedEvent>(line).map_or(0, |timed| timed.at_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Query;

    #[test]
    fn timestamp_round_trips() {
        for at_ns in [1, 999_999_999, 1_767_323_045_600_000_001] {
            let query = Query::parse(Some("since=5&x=a%20b"))
                .encode_with_param("since", &format_timestamp(at_ns));
            let query = Query::parse(Some(&query));
            assert_eq!(query.parse_time_ns("since"), Ok(Some(at_ns)));
            assert_eq!(query.get("x"), "a b");
        }
        assert_eq!(event_time_ns(br#"{"Type":"container","timeNano":7}"#), 7);
        assert_eq!(event_time_ns(b"what is this"), 0);
    }
}
