//! `skep audit`

use std::time::Duration;

use serde::Serialize;
use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::v1::audit_response::Item;
use skep_proto::v1::{AuditFilter, AuditRecord, AuditRequest, FilterTerm};
use skep_proto::{Code, Error, Result};

use super::inspect::Format;
use super::values::parse_time;
use super::{CommandResult, Session, parse};
use crate::ui::Ui;

/// Delay before reconnecting a stream that ended.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Show who changed the swarm, read secrets or entered containers, and what was refused
///
/// Every manager keeps the records of the calls that it received; this shows those of all managers.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show records since a time such as 2026-01-02T15:04:05Z, or a duration ago such as 10m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show the records of a user: the name of a context, or of a user of a manager's host (can be
    /// repeated)
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Filter by user, role, via, action, object, result or manager, such as result=refused or
    /// action=service (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    /// Continue with new records
    #[arg(long, short)]
    follow: bool,
    /// json for one object a line, or a Go template such as '{{.User}} {{.Action}} {{.Object}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let format = Format::parse(args.format.as_deref())?;
    let since_ns = parse_time("--since", args.since.as_deref(), ui.now_ns())?.unwrap_or(0);
    let users = args.user.into_iter().map(|value| AuditFilter {
        key: "user".to_owned(),
        value,
    });
    let filters = args.filter.into_iter().map(|term| AuditFilter {
        key: term.key,
        value: term.value,
    });
    let mut request = AuditRequest {
        since_ns,
        follow: args.follow,
        filters: users.chain(filters).collect(),
    };
    let client = session.client().await?;
    let mut records = client.stream_audit_log(request.clone()).await?;
    loop {
        ui.flush()?;
        let message = tokio::select! {
            message = records.message() => message,
            _ = tokio::signal::ctrl_c() => return Ok(()),
        };
        let error = match message {
            Ok(Some(response)) => {
                match response.item {
                    Some(Item::Batch(batch)) => {
                        for record in &batch.records {
                            request.since_ns = record.at_ns.saturating_add(1);
                            ui.write_line(&render_record(&format, record)?)?;
                        }
                    }
                    Some(Item::Gap(gap)) => ui.warning(&format!(
                        "audit records from manager {} are missing: {}",
                        gap.manager, gap.reason
                    )),
                    Some(Item::Live(_)) | None => {}
                }
                continue;
            }
            Ok(None) if !args.follow => return Ok(()),
            Ok(None) => Error::unavailable("the manager closed the audit log stream"),
            Err(status) => Error::from(status),
        };
        if !args.follow || error.code() != Code::Unavailable {
            return Err(error.into());
        }
        ui.warning(&format!("{error}; some audit records may be missing"));
        tokio::time::sleep(RECONNECT_DELAY).await;
        records = client.stream_audit_log(request.clone()).await?;
    }
}

fn render_record(format: &Format, record: &AuditRecord) -> Result<String> {
    match format {
        Format::Default => Ok(format_record(record)),
        Format::Json => serde_json::to_string(&AuditRecordOutput::from(record))
            .map_err(|e| Error::internal(format!("failed to encode an audit record as JSON: {e}"))),
        Format::Template(template) => {
            template.render(&AuditRecordOutput::from(&sanitize_record(record)))
        }
    }
}

/// A record as JSON and templates show it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AuditRecordOutput<'a> {
    time: String,
    user: &'a str,
    role: &'a str,
    via: &'a str,
    from: &'a str,
    action: &'a str,
    object: &'a str,
    detail: &'a str,
    result: &'a str,
    reason: &'a str,
    manager: &'a str,
}

impl<'a> From<&'a AuditRecord> for AuditRecordOutput<'a> {
    fn from(record: &'a AuditRecord) -> Self {
        Self {
            time: human::rfc3339_fixed(record.at_ns),
            user: &record.user,
            role: record.role().word(),
            via: &record.via,
            from: &record.from,
            action: &record.action,
            object: &record.object,
            detail: &record.detail,
            result: if record.refused.is_empty() {
                "done"
            } else {
                "refused"
            },
            reason: &record.refused,
            manager: &record.manager,
        }
    }
}

/// Returns a record without control characters. Callers choose some of its texts: a terminal would
/// obey them, and a line break would look like another record.
fn sanitize_record(record: &AuditRecord) -> AuditRecord {
    let mut record = record.clone();
    for text in [
        &mut record.user,
        &mut record.object,
        &mut record.detail,
        &mut record.refused,
        &mut record.manager,
    ] {
        *text = text.replace(char::is_control, "?");
    }
    record
}

/// Formats a record: `2026-… ann service update web (via=skep, from=10.0.0.9:5120, manager=alpha)`
fn format_record(record: &AuditRecord) -> String {
    let record = sanitize_record(record);
    let shown = AuditRecordOutput::from(&record);
    let mut text = format!("{} {} {}", shown.time, shown.user, shown.action);
    if !shown.object.is_empty() {
        text.push_str(&format!(" {}", shown.object));
    }
    let attributes: Vec<String> = [
        ("role", shown.role),
        ("via", shown.via),
        ("from", shown.from),
        ("detail", shown.detail),
        ("manager", shown.manager),
    ]
    .into_iter()
    .filter(|(_, value)| !value.is_empty())
    .map(|(key, value)| format!("{key}={value}"))
    .collect();
    text.push_str(&format!(" ({})", attributes.join(", ")));
    if !shown.reason.is_empty() {
        text.push_str(&format!(" refused: {}", shown.reason));
    }
    text
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::ContextRole;

    use super::*;

    #[test]
    fn record_prints_as_a_line_or_by_template() {
        let record = AuditRecord {
            at_ns: 1_767_323_045_600_000_000,
            user: "ann".into(),
            role: ContextRole::Viewer.into(),
            via: "docker-tcp".into(),
            from: "10.0.0.9:5120".into(),
            action: "exec".into(),
            object: "web.1".into(),
            detail: "sh\u{1b}[2J".into(),
            refused: "the role viewer does not allow exec".into(),
            manager: "alpha".into(),
        };
        let render = |format| render_record(&Format::parse(format).unwrap(), &record).unwrap();
        assert_eq!(
            render(None),
            "2026-01-02T03:04:05.600000000Z ann exec web.1 (role=viewer, via=docker-tcp, \
             from=10.0.0.9:5120, detail=sh?[2J, manager=alpha) refused: the role viewer does not \
             allow exec"
        );
        assert_eq!(
            render(Some("{{.User}} {{.Action}} {{.Result}}")),
            "ann exec refused"
        );
        let json: serde_json::Value = serde_json::from_str(&render(Some("json"))).unwrap();
        assert_eq!(json["Object"], "web.1");
        assert_eq!(json["Time"], "2026-01-02T03:04:05.600000000Z");
    }

    #[test]
    fn hostile_name_cannot_inject_records_or_fields() {
        for name in [
            "web\n2026-01-02T03:04:05Z root swarm leave",
            "web\r\n{\"User\":\"root\"}",
            "\",\"User\":\"root",
            "\\\"\u{1b}]0;x\u{7}\u{0}\u{85}",
            "{{.User}} <b>\u{202e}\u{1f980}",
        ] {
            let record = AuditRecord {
                user: "ann".into(),
                action: "service create".into(),
                object: name.into(),
                ..AuditRecord::default()
            };
            let render = |format| render_record(&Format::parse(format).unwrap(), &record).unwrap();
            let json = render(Some("json"));
            assert!(!json.contains(['\n', '\r', '\u{1b}']), "{json}");
            let fields: serde_json::Value = serde_json::from_str(&json).unwrap();
            assert_eq!(
                (&fields["User"], &fields["Object"]),
                (&"ann".into(), &name.into())
            );
            assert_eq!(fields.as_object().unwrap().len(), 11);
            for line in [render(None), render(Some("{{.User}} {{.Object}}"))] {
                assert!(
                    line.contains("ann") && !line.contains(char::is_control),
                    "{line}"
                );
            }
        }
    }
}
