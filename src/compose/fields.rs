//! Plain fields of a container: strings, booleans and numbers that are passed on as they are. One
//! entry in [`FIELDS`] gives a field its flag, its compose key, its JSON, its line in
//! `inspect --pretty` and its names in error messages. `docs/contributing/fields.md` has the steps to add one.

use serde_json::Value;
use skep_proto::v1::ContainerSpec;
use skep_proto::{Result, human};

use crate::parse::{self, ParseResult};
use crate::view::{NodeView, parse_number};
use Kind::{Bool, Duration, Integer, Size, Text};

/// Declares [`FIELDS`]. An entry's doc comment is the help of its flag.
macro_rules! fields {
    ($(
        $(#[doc = $help:literal])+
        $name:ident: $kind:expr,
        flag($flag:literal, $value_name:literal, $section:ident $(, $short:literal)?),
        key($key:literal), json($json:literal, $origin:ident)
        $(, label($label:literal))? $(, kube($kube:literal))?;
    )*) => {
        /// All plain fields, in the order of their flags in the help.
        pub const FIELDS: &[Field] = &[$(Field {
            name: stringify!($name),
            kind: $kind,
            flag: $flag,
            short: concat!($($short)?),
            value_name: $value_name,
            help: concat!($($help),+).trim_ascii_start(),
            section: HelpSection::$section,
            key: $key,
            json: $json,
            origin: FieldOrigin::$origin,
            label: concat!($($label)?),
            kube: concat!($($kube)?),
            get: |spec| to_json_if_non_default(&spec.$name),
            set: |spec, value| spec.$name = serde_json::from_value(value).unwrap_or_default(),
        }),*];
    };
}

fields! {
    /// Container hostname
    hostname: Text(parse_any_string), flag("hostname", "NAME", Container), key("hostname"),
        json("Hostname", Docker), label("Hostname"), kube("hostname");
    /// Container domain name, which completes the hostname
    domainname: Text(parse_domain_name), flag("domainname", "NAME", Container), key("domainname"),
        json("Domainname", Skep), label("Domainname");
    /// Username or UID, with group or GID after a colon
    user: Text(parse_any_string), flag("user", "USER[:GROUP]", Container, 'u'), key("user"),
        json("User", Docker), label("User"), kube("securityContext.runAsUser");
    /// Working directory in the container
    dir: Text(parse_any_string), flag("workdir", "DIR", Container, 'w'), key("working_dir"),
        json("Dir", Docker), label("Dir"), kube("workingDir");
    /// Allocate a pseudo-TTY
    tty: Bool, flag("tty", "BOOL", Container, 't'), key("tty"),
        json("TTY", Docker), label("TTY"), kube("tty");
    /// Keep stdin open
    open_stdin: Bool, flag("interactive", "BOOL", Container, 'i'), key("stdin_open"),
        json("OpenStdin", Docker), label("Open Stdin"), kube("stdin");
    /// Mount the container's root filesystem read-only
    read_only: Bool, flag("read-only", "BOOL", Container), key("read_only"),
        json("ReadOnly", Docker), label("Read Only"),
        kube("securityContext.readOnlyRootFilesystem");
    /// Run an init process that forwards signals and reaps processes
    init: Bool, flag("init", "BOOL", Container), key("init"), json("Init", Docker), label("Init");
    /// Signal to stop the container
    stop_signal: Text(parse_any_string), flag("stop-signal", "SIGNAL", Container), key("stop_signal"),
        json("StopSignal", Docker), label("Stop Signal"), kube("lifecycle.stopSignal");
    /// Time to wait before force killing the container [default: 10s]
    stop_grace_period_ns: Duration, flag("stop-grace-period", "DURATION", Container),
        key("stop_grace_period"), json("StopGracePeriod", Docker), label("Stop Grace"),
        kube("terminationGracePeriodSeconds");
    /// Time for open connections to finish before the stop signal [default: 0s]
    drain_period_ns: Duration, flag("drain-period", "DURATION", Draining),
        key("x-skep.drain_period"), json("DrainPeriod", Skep), label("Drain period"),
        kube("lifecycle.preStop");
    /// Give extended privileges to the container; nodes have to allow it
    privileged: Bool, flag("privileged", "BOOL", Privileges), key("privileged"),
        json("Privileged", Skep), label("Privileged"), kube("securityContext.privileged");
    /// OOM score adjustment, -1000 to 1000; higher is killed sooner when memory is short
    oom_score_adj: Integer(-1000, 1000), flag("oom-score-adj", "N", Host), key("oom_score_adj"),
        json("OomScoreAdj", Docker), label("OOM Score");
    /// Size of /dev/shm; 0 for the engine's default
    shm_size_bytes: Size, flag("shm-size", "BYTES", Host), key("shm_size"),
        json("ShmSize", Skep), label("Shm Size"), kube("emptyDir.sizeLimit");
    /// Container isolation mode; on Linux there is only default
    isolation: Text(parse_any_string), flag("isolation", "WORD", Host), key("isolation"),
        json("Isolation", Docker);
}

pub(crate) const NO_SUCH_LIMIT: &str =
    "services have no such limit; see deploy.resources for the supported ones";
const OWN_NAMESPACES: &str = "each task has its own namespaces";

/// Compose keys of the engine's plain fields that Skep lacks, with the reason for ignoring them.
pub(crate) const IGNORED_KEYS: &[(&str, &str)] = &[
    ("cgroup", OWN_NAMESPACES),
    ("cgroup_parent", "the engine chooses the parent cgroup"),
    ("cpu_count", NO_SUCH_LIMIT),
    ("cpu_percent", NO_SUCH_LIMIT),
    ("cpu_period", NO_SUCH_LIMIT),
    ("cpu_quota", NO_SUCH_LIMIT),
    ("cpu_rt_period", NO_SUCH_LIMIT),
    ("cpu_rt_runtime", NO_SUCH_LIMIT),
    ("cpu_shares", NO_SUCH_LIMIT),
    ("cpuset", NO_SUCH_LIMIT),
    ("ipc", OWN_NAMESPACES),
    (
        "oom_kill_disable",
        "without the OOM killer, a task that uses all memory would bring down its node",
    ),
    ("pid", OWN_NAMESPACES),
    ("runtime", "each node chooses its container runtime"),
    ("userns_mode", OWN_NAMESPACES),
    ("uts", OWN_NAMESPACES),
];

/// Declaration of a plain field. Optional names are empty if the field has none.
#[derive(Debug)]
pub struct Field {
    /// Name in the protocol's `ContainerSpec`.
    pub name: &'static str,
    pub kind: Kind,
    /// Long flag, without dashes.
    pub flag: &'static str,
    pub short: &'static str,
    pub value_name: &'static str,
    pub help: &'static str,
    pub section: HelpSection,
    /// Key of a service in a compose file, or `x-skep.KEY`.
    pub key: &'static str,
    pub json: &'static str,
    pub origin: FieldOrigin,
    /// Name in `inspect --pretty`.
    pub label: &'static str,
    /// Name in errors of Kubernetes' API.
    pub kube: &'static str,
    /// Returns the value, unless it is unset.
    pub get: fn(&ContainerSpec) -> Option<Value>,
    /// Stores a value of the field's kind; null unsets the field.
    pub set: fn(&mut ContainerSpec, Value),
}

/// Type of a field's value, which determines how it is parsed and displayed.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Bool,
    /// String, with its parser.
    Text(fn(&str) -> ParseResult<String>),
    /// Integer, with the lowest and the highest value that its flag accepts.
    Integer(i64, i64),
    /// Bytes.
    Size,
    /// Nanoseconds.
    Duration,
}

/// Position of a flag in the help. The first two are under "Container", the others under "Host".
#[derive(Debug, Clone, Copy)]
pub enum HelpSection {
    Container,
    Draining,
    Privileges,
    Host,
}

/// Whether Docker's API has a field, or only Skep's `inspect`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldOrigin {
    Docker,
    Skep,
}

impl Field {
    /// Parses the value of the field's flag or compose key.
    pub fn parse(&self, text: &str) -> ParseResult<Value> {
        Ok(match self.kind {
            Bool => (text == "true").into(),
            Text(parser) => parser(text)?.into(),
            Integer(..) => parse_number::<i64>(text)?.into(),
            Size => parse::parse_byte_size(text)?.into(),
            Duration => parse::parse_duration_ns(text)?.into(),
        })
    }

    /// Formats the value for people, unless it is unset.
    pub fn display(&self, spec: &ContainerSpec) -> Option<String> {
        Some(match (self.kind, (self.get)(spec)?) {
            (_, Value::String(text)) => text,
            (Size, value) => human::bytes(value.as_i64()?),
            (Duration, value) => human::format_exact_duration(value.as_i64()?),
            (_, value) => value.to_string(),
        })
    }
}

/// Returns the fields whose keys are directly under `prefix`, with the rest of each key.
pub(crate) fn fields_with_key_prefix(
    prefix: &str,
) -> impl Iterator<Item = (&'static str, &'static Field)> {
    let keys = FIELDS.iter();
    keys.filter_map(move |field| Some((field.key.strip_prefix(prefix)?, field)))
        .filter(|(key, _)| !key.contains('.'))
}

/// Sets the fields that `view`, the mapping at `prefix` of a service, has keys for.
pub(crate) fn read_fields_into_spec(
    spec: &mut ContainerSpec,
    view: &NodeView<'_>,
    prefix: &str,
) -> Result<()> {
    for (key, field) in fields_with_key_prefix(prefix) {
        if let Some(value) = view.get(key).parse_with(|text| field.parse(text))? {
            (field.set)(spec, value);
        }
    }
    Ok(())
}

fn to_json_if_non_default<T: Clone + Default + PartialEq + Into<Value>>(
    value: &T,
) -> Option<Value> {
    (*value != T::default()).then(|| value.clone().into())
}

/// Accepts any text; the managers validate it.
fn parse_any_string(text: &str) -> ParseResult<String> {
    Ok(text.to_owned())
}

/// Accepts a domain name within the kernel's limit of 64 bytes, or nothing.
fn parse_domain_name(text: &str) -> ParseResult<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.len() > 64 || !text.chars().all(is_allowed) {
        return Err("expected a domain name of at most 64 characters, such as example.com".into());
    }
    parse_any_string(text)
}
