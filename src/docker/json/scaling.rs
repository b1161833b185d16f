//! JSON of scaling by load, and of its last change.

use serde::Serialize;
use skep_proto::human;
use skep_proto::v1;

use super::is_default;

/// Rule by which load decides on the number of replicas.
#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Scaling {
    #[serde_with(skip_apply)]
    min: u64,
    #[serde_with(skip_apply)]
    max: u64,
    #[serde(rename = "CPUPercent")]
    cpu_percent: u32,
    memory_percent: u32,
    connections: u64,
    prometheus: Option<Prometheus>,
    peaks: Vec<Peak>,
    window: Option<i64>,
    idle: Option<i64>,
    wake_timeout: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Prometheus {
    #[serde(rename = "URL")]
    url: String,
    query: String,
    per_task: f64,
    #[serde(rename = "CA", skip_serializing_if = "is_default")]
    ca: String,
    #[serde(skip_serializing_if = "is_default")]
    user: String,
    /// Name of the secret, never its content.
    #[serde(skip_serializing_if = "is_default")]
    secret: String,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Peak {
    cron: String,
    #[serde(skip_serializing_if = "is_default")]
    timezone: String,
    min: u64,
}

impl From<&v1::Scaling> for Scaling {
    fn from(rule: &v1::Scaling) -> Self {
        Self {
            min: rule.min,
            max: rule.max,
            cpu_percent: rule.cpu_percent,
            memory_percent: rule.memory_percent,
            connections: rule.connections,
            prometheus: rule.prometheus.as_ref().map(|measure| Prometheus {
                url: measure.url.clone(),
                query: measure.query.clone(),
                per_task: measure.per_task,
                ca: measure.ca.clone(),
                user: measure.user.clone(),
                secret: measure.secret.clone(),
            }),
            peaks: rule
                .peaks
                .iter()
                .map(|peak| Peak {
                    cron: peak.cron.clone(),
                    timezone: peak.timezone.clone(),
                    min: peak.min,
                })
                .collect(),
            window: rule.window_ns,
            idle: rule.idle_ns,
            wake_timeout: rule.wake_timeout_ns,
        }
    }
}

/// The last change of the number of replicas by load.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LastScaleEvent {
    at: String,
    from: u64,
    to: u64,
    cause: String,
    /// Nanoseconds for which the connection that woke the service waited for its first task.
    #[serde(skip_serializing_if = "is_default")]
    waited: i64,
}

impl From<&v1::Scaled> for LastScaleEvent {
    fn from(scaled: &v1::Scaled) -> Self {
        Self {
            at: human::rfc3339(scaled.at_ns),
            from: scaled.from,
            to: scaled.to,
            cause: scaled.cause.clone(),
            waited: scaled.waited_ns,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::value;
    use super::*;

    #[test]
    fn only_what_is_set_is_shown() {
        let json = value(&Scaling::from(&v1::Scaling {
            min: 2,
            max: 20,
            cpu_percent: 70,
            ..v1::Scaling::default()
        }))
        .unwrap();
        let expected = serde_json::json!({"Min": 2, "Max": 20, "CPUPercent": 70});
        assert_eq!(json, expected);
    }
}
