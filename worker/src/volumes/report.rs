//! Reports the engine's named volumes in this node's description, so that managers know where data
//! is.
//!
//! Invariant: a report that is not marked as truncated lists every named volume.

use std::collections::HashMap;
use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use bollard::models::Volume;
use futures_util::{FutureExt, StreamExt};
use prost::Message;
use skep_proto::names::EPHEMERAL_LABEL;
use skep_proto::v1::{NodeDescription, ReportedVolume, ReportedVolumes};
use skep_proto::volumes::{
    COPY_LABEL, NAME_BYTES_MAX, REPORTED_BYTES_MAX, REPORTED_MAX, UNLABELLED_PREFIX,
    is_shared_storage,
};
use tokio::sync::watch;

use super::engine::{ASK_TIMEOUT, list_all_volumes};
use crate::engine::{Client, event_stream_options};
use crate::runtime::Result;

/// How long the start of a worker waits for the first report.
const FIRST_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after an event, so that a burst of them causes one listing.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Interval of listings without an event, which volume plugins do not always cause.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Retry interval while the engine does not answer.
const RETRY: Duration = Duration::from_secs(1);
/// Label that Docker Engine 23 and later set on anonymous volumes.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
/// Number of hexadecimal digits in the name of an anonymous volume.
const ANONYMOUS_DIGITS: usize = 64;
/// Maximum length of a copy's id, in bytes. A longer label was not set by a worker.
const ID_BYTES_MAX: usize = 64;
/// Upper bound of the encoded tag and length of a list entry, in bytes.
const ENTRY_BYTES: usize = 3;

/// Returns the report for a worker's first session, if the engine answers promptly.
pub async fn initial_report(client: &Client) -> Option<ReportedVolumes> {
    let listed = tokio::time::timeout(FIRST_TIMEOUT, list_named_volumes(client, &mut None)).await;
    listed.ok()?.ok()
}

/// Keeps the volumes in `description` up to date, until the Tokio task is aborted.
pub async fn report_volumes(client: Arc<Client>, description: watch::Sender<NodeDescription>) {
    let publish = |volumes: Option<ReportedVolumes>| {
        description.send_if_modified(|held| replace(&mut held.volumes, volumes) != held.volumes);
    };
    loop {
        if let Err(error) = watch_volumes(&client, &publish).await {
            tracing::debug!(%error, "cannot list the engine's volumes");
        }
        publish(None);
        tokio::time::sleep(RETRY).await;
    }
}

/// Publishes a report after every change, until the engine goes away.
async fn watch_volumes(client: &Client, publish: impl Fn(Option<ReportedVolumes>)) -> Result<()> {
    let filters = HashMap::from([
        ("type", vec!["volume"]),
        ("event", vec!["create", "destroy", "prune"]),
    ]);
    let options = event_stream_options(&filters);
    let events = client.docker().await?.events(Some(options));
    let events = events.take_while(|event| std::future::ready(event.is_ok()));
    let mut events = events.boxed().fuse();
    let mut engine_id = None;
    loop {
        publish(Some(list_named_volumes(client, &mut engine_id).await?));
        if let Ok(None) = tokio::time::timeout(POLL_INTERVAL, events.next()).await {
            return Ok(());
        }
        tokio::time::sleep(DEBOUNCE).await;
        while let Some(Some(_)) = events.next().now_or_never() {}
    }
}

/// Lists the named volumes. `engine_id` is filled in when a volume first needs it.
async fn list_named_volumes(
    client: &Client,
    engine_id: &mut Option<String>,
) -> Result<ReportedVolumes> {
    let listed = list_all_volumes(client).await?;
    let mut volumes = listed.volumes.unwrap_or_default();
    volumes.retain(is_named_volume);
    if engine_id.is_none() && volumes.iter().any(|volume| copy_id_label(volume).is_none()) {
        *engine_id = client.info(ASK_TIMEOUT).await?.id;
    }
    let mut report = build_report(volumes, engine_id.as_deref().unwrap_or_default());
    // A driver that does not answer causes a warning, and its volumes may be left out.
    report.truncated |= listed.warnings.is_some_and(|all| !all.is_empty());
    Ok(report)
}

fn is_named_volume(volume: &Volume) -> bool {
    let Volume { name, labels, .. } = volume;
    let is_random = name.len() == ANONYMOUS_DIGITS && name.bytes().all(|b| b.is_ascii_hexdigit());
    let is_marked = labels.contains_key(ANONYMOUS_LABEL) || labels.contains_key(EPHEMERAL_LABEL);
    !is_random && !is_marked && name.len() <= NAME_BYTES_MAX
}

/// Returns the id with which a worker has labelled the volume.
fn copy_id_label(volume: &Volume) -> Option<&String> {
    let id = volume.labels.get(COPY_LABEL);
    id.filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()))
}

/// Returns as many volumes as a node may report, those that workers have created first.
fn build_report(mut volumes: Vec<Volume>, engine_id: &str) -> ReportedVolumes {
    volumes.sort_by_cached_key(|volume| (copy_id_label(volume).is_none(), volume.name.clone()));
    let mut report = ReportedVolumes::default();
    // Leaves room for the field `truncated`.
    let mut bytes = ENTRY_BYTES;
    for volume in volumes {
        let id = copy_id_label(&volume).cloned();
        let reported = ReportedVolume {
            id: id.unwrap_or_else(|| format!("{UNLABELLED_PREFIX}{engine_id}")),
            shared: is_shared_storage(&volume.driver, &volume.options.into_iter().collect()),
            name: volume.name,
        };
        bytes += reported.encoded_len() + ENTRY_BYTES;
        if report.volumes.len() == REPORTED_MAX || bytes > REPORTED_BYTES_MAX {
            report.truncated = true;
            break;
        }
        report.volumes.push(reported);
    }
    report.volumes.sort_by(|a, b| a.name.cmp(&b.name));
    report.volumes.dedup_by(|a, b| a.name == b.name);
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str, labels: &[(&str, &str)]) -> Volume {
        let labels = labels.iter().map(|&(k, v)| (k.to_owned(), v.to_owned()));
        Volume {
            name: name.to_owned(),
            driver: "local".to_owned(),
            labels: labels.collect(),
            ..Volume::default()
        }
    }

    #[test]
    fn anonymous_and_ephemeral_volumes_are_not_reported() {
        assert!(is_named_volume(&volume("data", &[])));
        assert!(is_named_volume(&volume("cafe", &[])));
        assert!(!is_named_volume(&volume(&"0a".repeat(32), &[])));
        assert!(!is_named_volume(&volume("x", &[(ANONYMOUS_LABEL, "")])));
        assert!(!is_named_volume(&volume("x", &[(EPHEMERAL_LABEL, "true")])));
    }

    #[test]
    fn a_copy_is_identified_by_its_label_or_its_engine() {
        let remote = Volume {
            driver: "ceph".to_owned(),
            ..volume("c", &[(COPY_LABEL, &"x".repeat(1000))])
        };
        let volumes = vec![remote, volume("b", &[(COPY_LABEL, "1")]), volume("a", &[])];
        let report = build_report(volumes, "E");
        let all = report.volumes.iter();
        let all: Vec<_> = all.map(|v| (&*v.name, &*v.id, v.shared)).collect();
        let expected = [
            ("a", "engine:E", false),
            ("b", "1", false),
            ("c", "engine:E", true),
        ];
        assert_eq!(all, expected);
        assert!(!report.truncated);
    }

    #[test]
    fn a_report_is_bounded_and_keeps_labelled_volumes() {
        for width in [5, 200] {
            let others = (0..=REPORTED_MAX).map(|n| volume(&format!("{n:0width$}"), &[]));
            let volumes = others.chain([volume("z", &[(COPY_LABEL, "1")])]);
            let report = build_report(volumes.collect(), "E");
            assert!(report.truncated && report.volumes.len() <= REPORTED_MAX);
            assert!(report.encoded_len() <= REPORTED_BYTES_MAX);
            assert!(report.volumes.is_sorted_by_key(|volume| &volume.name));
            assert_eq!(report.volumes.last().unwrap().name, "z");
        }
    }
}
