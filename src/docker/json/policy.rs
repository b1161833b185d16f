//! Restart and update policies.

use serde::{Deserialize, Serialize, Serializer};
use skep_proto::names::Words;
use skep_proto::v1;

use super::{ConversionError, View, if_set, is_default};

#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RestartPolicy {
    condition: String,
    delay: Option<i64>,
    #[serde(skip_deserializing)]
    max_delay: Option<i64>,
    max_attempts: Option<u64>,
    pub window: Option<i64>,
}

impl RestartPolicy {
    pub fn new(policy: &v1::RestartPolicy, view: View) -> Self {
        Self {
            condition: policy.condition().word().into(),
            delay: policy.delay_ns,
            max_delay: view.only_in_inspect(policy.max_delay_ns),
            max_attempts: Some(policy.max_attempts),
            window: if_set(policy.window_ns),
        }
    }

    /// Converts to Skep's policy; `base` supplies the fields that Docker's API lacks.
    pub fn merge_onto(
        self,
        base: Option<v1::RestartPolicy>,
    ) -> Result<v1::RestartPolicy, ConversionError> {
        let condition = parse_enum(&self.condition, "RestartCondition")?;
        Ok(v1::RestartPolicy {
            condition: condition.unwrap_or(v1::RestartCondition::Any).into(),
            delay_ns: self.delay,
            max_attempts: self.max_attempts.unwrap_or_default(),
            window_ns: self.window.unwrap_or_default(),
            ..base.unwrap_or_default()
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct UpdateConfig {
    parallelism: u64,
    #[serde(skip_serializing_if = "is_default")]
    delay: i64,
    #[serde(skip_serializing_if = "is_default")]
    failure_action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    monitor: Option<i64>,
    max_failure_ratio: Ratio,
    order: String,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    progress_deadline: Option<i64>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    canary: Option<u64>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    auto_promote: Option<bool>,
}

/// Float that Docker's API writes as Go does for 32 bits: integers without a decimal point, and no
/// more digits than an `f32` has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(from = "f64")]
struct Ratio {
    value: f64,
    view: View,
}

impl From<f64> for Ratio {
    fn from(value: f64) -> Self {
        let view = View::Api;
        Self { value, view }
    }
}

impl Serialize for Ratio {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_integer = self.value.fract() == 0.0 && self.value.abs() < 1e9;
        if is_integer && self.view == View::Api {
            #[allow(clippy::cast_possible_truncation)]
            return serializer.serialize_i64(self.value as i64);
        }
        serializer.serialize_f64(self.value)
    }
}

impl UpdateConfig {
    pub fn new(config: &v1::UpdateConfig, view: View) -> Self {
        Self {
            parallelism: config.parallelism,
            delay: config.delay_ns,
            failure_action: config.failure_action().word().into(),
            monitor: config.monitor_ns.and_then(|ns| view.always_in_inspect(ns)),
            max_failure_ratio: Ratio {
                value: config.max_failure_ratio,
                view,
            },
            order: config.order().word().into(),
            progress_deadline: view.only_in_inspect(config.progress_deadline_ns),
            canary: view.only_in_inspect(if_set(config.canary)),
            auto_promote: view.only_in_inspect(if_set(config.auto_promote)),
        }
    }

    /// Converts to Skep's config; `base` supplies the fields that Docker's API lacks.
    pub fn merge_onto(
        self,
        base: Option<v1::UpdateConfig>,
    ) -> Result<v1::UpdateConfig, ConversionError> {
        let action = parse_enum(&self.failure_action, "update failure action")?;
        let order = parse_enum(&self.order, "update order")?;
        Ok(v1::UpdateConfig {
            parallelism: self.parallelism,
            delay_ns: self.delay,
            failure_action: action.unwrap_or(v1::FailureAction::Pause).into(),
            // Docker treats 0 as unset.
            monitor_ns: self.monitor.and_then(if_set),
            max_failure_ratio: self.max_failure_ratio.value,
            order: order.unwrap_or(v1::UpdateOrder::StopFirst).into(),
            ..base.unwrap_or_default()
        })
    }
}

/// Parses an enum's word; `None` if the text is empty.
pub(super) fn parse_enum<T: Words>(text: &str, what: &str) -> Result<Option<T>, ConversionError> {
    if text.is_empty() {
        return Ok(None);
    }
    let value = T::from_word(text);
    value.map(Some).ok_or_else(|| {
        ConversionError::invalid(format!(
            "invalid {what}: {text:?} (expected {})",
            T::all_words()
        ))
    })
}
