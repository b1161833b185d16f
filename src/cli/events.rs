//! `skep events`

use std::time::{Duration, Instant};

use skep_docker::json;
use skep_proto::clock::to_duration;
use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::v1::{Event, FilterTerm, WatchRequest};
use skep_proto::{Code, Error, Result};

use super::inspect::Format;
use super::values::{join_pairs, parse_time};
use super::{CommandResult, Session, parse};
use crate::ui::Ui;

/// Delay before reconnecting an event stream that ended.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Show events of the swarm, from now on or since a time
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by type, event, node, service or label (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    /// Include task events
    #[arg(long)]
    tasks: bool,
    /// Start with past events since a time such as 2026-01-02T15:04:05Z, or a duration ago
    /// such as 10m: up to 256 events, without those of tasks
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stop at such a time; if it is in the past, show past events only
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// json, or a Go template such as '{{.Type}} {{.Action}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let format = Format::parse(args.format.as_deref())?;
    let client = session.client().await?;
    let since_ns = parse_time("--since", args.since.as_deref(), ui.now_ns())?;
    let until_ns = parse_time("--until", args.until.as_deref(), ui.now_ns())?;
    let left = until_ns.map(|until_ns| until_ns.saturating_sub(ui.now_ns()));
    let past = left.is_some_and(|left| left <= 0);
    let mut watch = WatchRequest {
        filters: args.filter,
        tasks: args.tasks,
        // A past --until without --since replays all remembered events.
        since_ns: since_ns.unwrap_or(i64::from(past)),
        past,
    };
    let end = left.map(|left| Instant::now() + to_duration(left));
    let mut events = client.watch_events(watch.clone()).await?;
    loop {
        ui.flush()?;
        let message = tokio::select! {
            message = events.message() => message,
            () = sleep_until_deadline(end.filter(|_| !past)) => return Ok(()),
            _ = tokio::signal::ctrl_c() => return Ok(()),
        };
        let error = match message {
            Ok(Some(event)) if event.missed > 0 => {
                ui.warning(&format!(
                    "too many changes at once: events from {} transactions were dropped",
                    event.missed
                ));
                continue;
            }
            Ok(Some(event)) if until_ns.is_some_and(|until_ns| event.at_ns > until_ns) => {
                continue;
            }
            Ok(Some(event)) => {
                watch.since_ns = event.at_ns.saturating_add(1);
                ui.write_line(&render_event(&format, &event)?)?;
                continue;
            }
            Ok(None) if past => return Ok(()),
            Ok(None) => skep_proto::Error::unavailable("the manager closed the event stream"),
            Err(status) => Error::from(status),
        };
        if !matches!(error.code(), Code::Unavailable | Code::Exhausted) {
            return Err(error.into());
        }
        ui.warning(&format!("{error}; some events may be missing"));
        tokio::time::sleep(RECONNECT_DELAY).await;
        events = client.watch_events(watch.clone()).await?;
    }
}

/// Sleeps until the moment; waits forever if there is none.
async fn sleep_until_deadline(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment.into()).await,
        None => std::future::pending().await,
    }
}

fn render_event(format: &Format, event: &Event) -> Result<String> {
    match format {
        Format::Default => Ok(format_event(event)),
        Format::Json => Ok(json::to_json_value(&json::Event::from(event))?.to_string()),
        Format::Template(template) => template.render(&json::Event::from(event)),
    }
}

/// Formats an event: `2026-… service update q0x… (name=web, replicas.new=5, replicas.old=3)`
fn format_event(event: &Event) -> String {
    format!(
        "{} {} {} {} ({})",
        human::rfc3339_fixed(event.at_ns),
        event.kind().word(),
        json::action_name(event.action()),
        event.id,
        join_pairs(&event.attributes, ", ")
    )
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Kind, event::Action};

    use super::*;

    #[test]
    fn event_prints_as_a_line_or_by_template() {
        let event = Event {
            at_ns: 1_767_323_045_600_000_000,
            action: Action::Update.into(),
            kind: Kind::Service.into(),
            id: "s1".into(),
            attributes: [
                ("name".to_owned(), "web".to_owned()),
                ("replicas.new".to_owned(), "5".to_owned()),
            ]
            .into(),
            version: 9,
            missed: 0,
        };
        let render = |format| render_event(&Format::parse(format).unwrap(), &event).unwrap();
        assert_eq!(
            render(None),
            "2026-01-02T03:04:05.600000000Z service update s1 (name=web, replicas.new=5)"
        );
        assert_eq!(
            render(Some("{{.Type}} {{.Action}} {{.Actor.Attributes.name}}")),
            "service update web"
        );
        assert!(render(Some("json")).contains("\"timeNano\":1767323045600000000"));
    }
}
