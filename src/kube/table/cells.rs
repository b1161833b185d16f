//! Texts of cells that combine several fields.

use serde_json::{Value, json};

use super::{duration, or_none, since};
use crate::at;
use crate::text;

/// Maximum addresses or ports in a cell.
const SHOWN_MAX: usize = 3;

fn list<'a>(object: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let found = at(object, pointer).and_then(Value::as_array);
    found.into_iter().flatten()
}

fn number(object: &Value, pointer: &str) -> i64 {
    let found = at(object, pointer).and_then(Value::as_i64);
    found.unwrap_or_default()
}

pub(super) fn count(object: &Value, pointer: &str) -> Value {
    json!(number(object, pointer))
}

pub(super) fn length(object: &Value, pointer: &str) -> usize {
    list(object, pointer).count()
}

/// Returns a number or a percentage, or `N/A`.
pub(super) fn amount(object: &Value, pointer: &str) -> String {
    match at(object, pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        _ => "N/A".to_owned(),
    }
}

/// Returns `True` or `False`.
pub(super) fn is_set(object: &Value, pointer: &str) -> &'static str {
    match at(object, pointer) {
        Some(Value::Bool(true)) => "True",
        _ => "False",
    }
}

/// Returns `1/3`: ready and desired replicas.
pub(super) fn ready(object: &Value) -> String {
    let ready = number(object, "/status/readyReplicas");
    format!("{ready}/{}", number(object, "/spec/replicas"))
}

/// Returns a map as `a=b,c=d`, or `<none>`.
pub(super) fn pairs(object: &Value, pointer: &str) -> String {
    let map = at(object, pointer).and_then(Value::as_object);
    let pairs = map.into_iter().flatten();
    let pairs: Vec<String> = pairs
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    if pairs.is_empty() {
"<none>".to_owned()
} else {
pairs.join(",")
}
}

/// Returns a field of all containers of a workload's template.
pub(super) fn containers(object: &Value, field: &str) -> String {
    let of_job = list(object, "/spec/jobTemplate/spec/template/spec/containers");
    let all = list(object, "/spec/template/spec/containers").chain(of_job);
    let all: Vec<&str> = all
        .filter_map(|container| container.get(field)?.as_str())
        .collect();
    all.join(",")
}

/// Returns the statuses of the containers that run on: the ordinary ones, and init containers that
/// always restart.
fn lasting(pod: &Value) -> impl Iterator<Item = &Value> {
    let init = list(pod, "/status/initContainerStatuses").zip(list(pod, "/spec/initContainers"));
    let init = init.filter(|(_, container)| goes_on(container));
    let init = init.map(|(status, _)| status);
    list(pod, "/status/containerStatuses").chain(init)
}

fn goes_on(container: &Value) -> bool {
    text(container, "/restartPolicy") == "Always"
}

fn is_ready(status: &Value) -> bool {
    status.get("ready") == Some(&json!(true))
}

pub(super) fn containers_ready(pod: &Value) -> String {
    let ready = lasting(pod).filter(|status| is_ready(status));
    let init = list(pod, "/spec/initContainers").filter(|container| goes_on(container));
    let wanted = length(pod, "/spec/containers") + init.count();
    format!("{}/{}", ready.count(), lasting(pod).count().max(wanted))
}

fn reason(status: &Value) -> &str {
    let reasons = ["/state/waiting/reason", "/state/terminated/reason"];
    let mut reasons = reasons.into_iter().map(|pointer| text(status, pointer));
    reasons
        .find(|reason| !reason.is_empty())
        .unwrap_or_default()
}

/// Returns how far the init containers are, such as `Init:0/2`; `None` once they are done.
fn initializing(pod: &Value) -> Option<String> {
    let total = length(pod, "/spec/initContainers");
    let all = list(pod, "/status/initContainerStatuses").zip(list(pod, "/spec/initContainers"));
    let (done, (status, _)) = all
        .enumerate()
        .find(|(_, (status, container))| !is_ready(status) && !goes_on(container))?;
    Some(match reason(status) {
        "" | "PodInitializing" => format!("Init:{done}/{total}"),
        reason => format!("Init:{reason}"),
    })
}

/// Returns the reason why a container does not run, or the pod's phase.
pub(super) fn pod_status(pod: &Value) -> String {
    if !text(pod, "/metadata/deletionTimestamp").is_empty() {
        return "Terminating".to_owned();
    }
    let phase = text(pod, "/status/phase");
    if phase == "Pending"
        && let Some(progress) = initializing(pod)
    {
        return progress;
    }
    let runs = |status: &Value| at(status, "/state/running").is_some();
    let is_up = lasting(pod).any(runs);
    let reasons = lasting(pod).map(reason);
    let reason = reasons
        .chain([text(pod, "/status/reason")])
        // A container that is done does not end the others.
        .find(|reason| !(reason.is_empty() || is_up && *reason == "Completed"));
    reason.unwrap_or(phase).to_owned()
}

pub(super) fn restarts(pod: &Value) -> String {
    let all = lasting(pod).map(|status| number(status, "/restartCount"));
    all.sum::<i64>().to_string()
}

pub(super) fn external(service: &Value) -> String {
    if text(service, "/spec/type") == "ExternalName" {
        return or_none(service, "/spec/externalName");
    }
    let ingress = list(service, "/status/loadBalancer/ingress").map(|i| text(i, "/ip"));
    let fixed = list(service, "/spec/externalIPs").filter_map(Value::as_str);
    let all: Vec<&str> = ingress.chain(fixed).collect();
    if all.is_empty() {
"<none>".to_owned()
} else {
all.join(",")
}
}

/// Returns `80:31009/TCP` for a port with a node port, else `80/TCP`.
pub(super) fn ports(service: &Value) -> String {
    let ports = list(service, "/spec/ports").map(|port| {
        let protocol = match text(port, "/protocol") {
            "" => "TCP",
            protocol => protocol,
        };
        match (number(port, "/port"), number(port, "/nodePort")) {
            (port, 0) => format!("{port}/{protocol}"),
            (port, node) => format!("{port}:{node}/{protocol}"),
        }
    });
    let ports: Vec<String> = ports.collect();
    if ports.is_empty() {
"<none>".to_owned()
} else {
ports.join(",")
}
}

/// Returns the number of entries of a ConfigMap or Secret.
pub(super) fn entries(object: &Value) -> usize {
    let length = |name| {
        object
            .get(name)
            .and_then(Value::as_object)
            .map_or(0, |m| m.len())
    };
    length("data") + length("binaryData")
}

/// Returns the status of a condition; empty if there is none.
fn condition<'a>(object: &'a Value, wanted: &str) -> &'a str {
    let mut all = list(object, "/status/conditions");
    let found = all.find(|c| text(c, "/type") == wanted);
    found.map_or("", |c| text(c, "/status"))
}

pub(super) fn node_status(node: &Value) -> String {
    let ready = match condition(node, "Ready") {
        "True" => "Ready",
        "False" => "NotReady",
        _ => "Unknown",
    };
    match at(node, "/spec/unschedulable") {
        Some(Value::Bool(true)) => format!("{ready},SchedulingDisabled"),
        _ => ready.to_owned(),
    }
}

pub(super) fn roles(node: &Value) -> String {
    let labels = at(node, "/metadata/labels").and_then(Value::as_object);
    let roles = labels.into_iter().flat_map(|labels| labels.keys());
    let roles: Vec<&str> = roles
        .filter_map(|label| label.strip_prefix("node-role.kubernetes.io/"))
        .collect();
    if roles.is_empty() {
"<none>".to_owned()
} else {
roles.join(",")
}
}

pub(super) fn address(node: &Value, kind: &str) -> String {
    let mut all = list(node, "/status/addresses");
    let found = all.find(|a| text(a, "/type") == kind);
    found.map_or_else(|| "<none>".to_owned(), |a| text(a, "/address").to_owned())
}

pub(super) fn job_status(job: &Value) -> &'static str {
    match (condition(job, "Complete"), condition(job, "Failed")) {
        ("True", _) => "Complete",
        (_, "True") => "Failed",
        _ if is_set(job, "/spec/suspend") == "True" => "Suspended",
        _ => "Running",
    }
}

pub(super) fn completions(job: &Value) -> String {
    let wanted = at(job, "/spec/completions").and_then(Value::as_i64);
    format!(
        "{}/{}",
        number(job, "/status/succeeded"),
        wanted.unwrap_or(1)
    )
}

pub(super) fn job_duration(job: &Value, now: i64) -> String {
    let time = |name| text(job, name).parse::<jiff::Timestamp>().ok();
    let end = time("/status/completionTime").map_or(now, |end| end.as_second());
    time("/status/startTime").map_or_else(String::new, |start| duration(end - start.as_second()))
}

pub(super) fn last_schedule(job: &Value, now: i64) -> String {
    match text(job, "/status/lastScheduleTime") {
        "" => "<none>".to_owned(),
        at => since(at, now),
    }
}

/// Joins the first texts of a list, and counts the others, as in `a,b,c + 2 more...`.
fn some(all: impl Iterator<Item = String>) -> String {
    let (mut shown, mut others) = (Vec::new(), 0);
    for text in all {
        if shown.len() < SHOWN_MAX {
shown.push(text)
} else {
others += 1;
}
    }
    match others {
        0 => shown.join(","),
        others => format!("{} + {others} more...", shown.join(",")),
    }
}

/// Returns the ready addresses of Endpoints, each with each of its ports.
pub(super) fn endpoints(object: &Value) -> String {
    if length(object, "/subsets") == 0 {
        return "<none>".to_owned();
    }
    some(list(object, "/subsets").flat_map(|subset| {
        let ports = list(subset, "/ports").map(|port| format!(":{}", number(port, "/port")));
        let mut ports: Vec<String> = ports.collect();
        if ports.is_empty() {
            ports.push(String::new());
        }
        ports.into_iter().flat_map(move |port| {
            let addresses = list(subset, "/addresses").map(|addr| text(addr, "/ip"));
            addresses.map(move |ip| if ip.contains(':') && !port.is_empty() {
format!("[{ip}]{port}")
} else {
format!("{ip}{port}")
})
        })
    }))
}

pub(super) fn slice_ports(slice: &Value) -> String {
    let ports = list(slice, "/ports").map(|port| number(port, "/port").to_string());
    or_unset(some(ports))
}

pub(super) fn slice_addresses(slice: &Value) -> String {
    let addresses = list(slice, "/endpoints").flat_map(|endpoint| list(endpoint, "/addresses"));
    or_unset(some(addresses.filter_map(Value::as_str).map(str::to_owned)))
}

fn or_unset(text: String) -> String {
    if text.is_empty() {
"<unset>".to_owned()
} else {
text
}
}

/// Returns the short forms of a claim's access modes, such as `RWO`.
pub(super) fn access_modes(claim: &Value) -> String {
    let modes = list(claim, "/status/accessModes").filter_map(Value::as_str);
    let modes: Vec<&str> = modes
        .map(|mode| match mode {
            "ReadWriteOnce" => "RWO",
            "ReadOnlyMany" => "ROX",
            "ReadWriteMany" => "RWX",
            "ReadWriteOncePod" => "RWOP",
            other => other,
        })
        .collect();
    modes.join(",")
}

/// Returns the present and the wanted value of each metric of an autoscaler, such as `cpu: 5%/80%`.
pub(super) fn targets(scaler: &Value) -> String {
    let metrics = list(scaler, "/spec/metrics")
        .enumerate()
        .map(|(at, metric)| {
            let name = text(metric, "/resource/name");
            if name.is_empty() {
                return "<unknown type>".to_owned();
            }
            let percent = |value: &Value, pointer: &str| match crate::at(value, pointer) {
                Some(Value::Number(percent)) => Some(format!("{percent}%")),
                _ => None,
            };
            let now = format!("/status/currentMetrics/{at}/resource/current/averageUtilization");
            let now = percent(scaler, &now).unwrap_or_else(|| "<unknown>".to_owned());
            let wanted = percent(metric, "/resource/target/averageUtilization");
            let wanted = wanted.unwrap_or_else(|| {
                let amount = text(metric, "/resource/target/averageValue");
                let amount = Some(amount).filter(|amount| !amount.is_empty());
                amount.unwrap_or("<auto>").to_owned()
            });
            format!("{name}: {now}/{wanted}")
        });
    let metrics: Vec<String> = metrics.collect();
    if metrics.is_empty() {
"<none>".to_owned()
} else {
metrics.join(", ")
}
}

/// Returns the hosts of an Ingress; `*` stands for all.
pub(super) fn hosts(ingress: &Value) -> String {
    let hosts = list(ingress, "/spec/rules").map(|rule| text(rule, "/host"));
    let hosts: Vec<&str> = hosts.filter(|host| !host.is_empty()).collect();
    if hosts.is_empty() {
"*".to_owned()
} else {
hosts.join(",")
}
}

pub(super) fn ingress_ports(ingress: &Value) -> &'static str {
    match length(ingress, "/spec/tls") {
        0 => "80",
        _ => "80, 443",
    }
}

/// Lists what is used of the quotas on limits, or of all others: `pods: 2/10`.
pub(super) fn quotas(object: &Value, of_limits: bool) -> String {
    let hard = object.pointer("/status/hard").and_then(Value::as_object);
    let selected = hard
        .into_iter()
        .flatten()
        .filter(|(key, _)| key.starts_with("limits.") == of_limits);
    let cells = selected.map(|(key, limit)| {
        let used = object
            .pointer("/status/used")
            .and_then(|used| used.get(key)?.as_str());
        format!(
            "{key}: {}/{}",
            used.unwrap_or("0"),
            limit.as_str().unwrap_or_default()
        )
    });
    cells.collect::<Vec<_>>().join(", ")
}
