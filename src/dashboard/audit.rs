//! Reads the newest records of the audit log for the page.

use std::collections::VecDeque;

use serde::Deserialize;
use serde_json::{Value, json};
use skep_client::Client;
use skep_proto::names::NamedEnum;
use skep_proto::v1::audit_response::Item;
use skep_proto::v1::{AuditFilter, AuditRecord, AuditRequest};
use skep_proto::{Error, Result};

use super::view::MS;

/// Maximum records returned; the oldest are left out.
const RECORDS_MAX: usize = 2000;

/// A request for audit records.
#[derive(Debug, Deserialize)]
pub(super) struct AuditQuery {
    /// Period before now.
    seconds: u32,
    /// Whether to leave out the calls that were carried out.
    #[serde(default)]
    refused: bool,
}

/// Returns the newest records first, the number of all, and the managers whose records are missing.
pub(super) async fn fetch_records(client: &Client, query: &AuditQuery) -> Result<Value> {
    let now_ns = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(0);
    let refused = query.refused.then(|| AuditFilter {
        key: "result".to_owned(),
        value: "refused".to_owned(),
    });
    let request = AuditRequest {
        since_ns: (now_ns - i64::from(query.seconds) * 1000 * MS).max(0),
        follow: false,
        filters: refused.into_iter().collect(),
    };
    let (mut records, mut gaps, mut total) = (VecDeque::new(), Vec::new(), 0);
    let read = async {
        let mut responses = client.stream_audit_log(request).await?;
        while let Some(response) = responses.message().await? {
            match response.item {
                Some(Item::Batch(batch)) => {
                    total += batch.records.len();
                    records.extend(batch.records);
                    records.drain(..records.len().saturating_sub(RECORDS_MAX));
                }
                Some(Item::Gap(gap)) => {
                    gaps.push(json!({ "manager": gap.manager, "reason": gap.reason }));
                }
                Some(Item::Live(_)) | None => {}
            }
        }
        Ok::<_, Error>(())
    };
    let read = tokio::time::timeout(client.timeout(), read).await;
    read.map_err(|_| {
        Error::timeout("timed out reading the audit log").hint("choose a shorter period")
    })??;
    let records: Vec<Value> = records.iter().rev().map(record_json).collect();
    Ok(json!({ "records": records, "total": total, "gaps": gaps }))
}

fn record_json(record: &AuditRecord) -> Value {
    json!({
        "id": format!("{} {}", record.manager, record.at_ns),
        "at": record.at_ns / MS,
        "user": record.user,
        "role": record.role().word(),
        "via": record.via,
        "from": record.from,
        "action": record.action,
        "object": record.object,
        "detail": record.detail,
        "refused": record.refused,
    })
}
