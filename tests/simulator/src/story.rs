//! The story of a run: what the simulator did and what the hosts logged, in order, and the first
//! violation.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, registry};

use crate::system::{self, SECOND, disk};

/// Labels of the lines that come from no host.
pub const FAULT: &str = "FAULT";
pub const PHASE: &str = "PHASE";
pub const STATE: &str = "STATE";

/// A property that does not hold.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Violation {
    pub property: String,
    pub what: String,
}

#[derive(Debug, Default)]
pub struct Story {
    pub lines: Vec<String>,
    pub violation: Option<Violation>,
    /// How often each kind of event has happened.
    pub counts: BTreeMap<String, u64>,
    /// Names of the hosts, by the ids of their nodes and managers.
    names: BTreeMap<String, String>,
}

static STORY: Mutex<Option<Story>> = Mutex::new(None);

fn with_story<T>(change: impl FnOnce(&mut Story) -> T) -> T {
    change(STORY.lock().get_or_insert_default())
}

/// Begins to record the log, and panics as violations. `filter`: as in `RUST_LOG`.
pub fn begin(filter: Targets) {
    registry().with(Recorder.with_filter(filter)).init();
    std::panic::set_hook(Box::new(|panic| fail("no panic", panic.to_string())));
}

/// Returns the story, with the names of hosts in place of ids.
pub fn end() -> Story {
    let mut story = with_story(std::mem::take);
    let what = story.violation.iter_mut().map(|v| &mut v.what);
    for text in story.lines.iter_mut().chain(what) {
        for (id, name) in &story.names {
            if text.contains(id) {
                *text = text.replace(id, name);
            }
        }
    }
    story
}

pub fn host_name(host: usize) -> String {
    match host {
        0 => "client".to_owned(),
        host => format!("n{host}"),
    }
}

/// Has the story call `id` by the name of its host.
pub fn alias(id: impl ToString, host: usize) {
    with_story(|story| story.names.insert(id.to_string(), host_name(host)));
}

pub fn record_line(who: &str, what: impl std::fmt::Display) {
    let now = system::now();
    let line = format!("{:4}.{:03} {who:6} {what}", now / SECOND, now % SECOND);
    with_story(|story| story.lines.push(line));
}

pub fn count(kind: &str) {
    with_story(|story| *story.counts.entry(kind.to_owned()).or_default() += 1);
}

/// Records a violation, which ends the run.
pub fn fail(property: &str, what: impl Into<String>) {
    let violation = Violation {
        property: property.to_owned(),
        what: what.into(),
    };
    with_story(|story| _ = story.violation.get_or_insert(violation));
}

pub fn has_failed() -> bool {
    with_story(|story| story.violation.is_some())
}

struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(host) = system::current_host().filter(|host| !disk::is_dead(*host)) else {
            return;
        };
        let mut text = match *event.metadata().level() {
            level @ (Level::ERROR | Level::WARN) => format!("{level} "),
            _ => String::new(),
        };
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        record_line(&host_name(host), text);
    }
}
