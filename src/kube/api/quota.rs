//! ResourceQuotas: those of a namespace set the quotas in the grant of its stack.

use serde_json::{Map, Value, json};
use skep_client::Client;
use skep_compose::import::units::parse_quantity;
use skep_proto::grants::Quota;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{SetGrant, StackGrant};
use skep_proto::{Error, Result};

use super::stored;
use crate::json::fields_at;
use crate::str_at;

pub(super) const KIND: &str = "ResourceQuota";

/// Keys of `spec.hard` that have an effect.
const KEYS: [(&str, Quota); 8] = [
    ("pods", Quota::Replicas),
    ("count/pods", Quota::Replicas),
    ("cpu", Quota::ReservedCpu),
    ("requests.cpu", Quota::ReservedCpu),
    ("memory", Quota::ReservedMemory),
    ("requests.memory", Quota::ReservedMemory),
    ("limits.cpu", Quota::LimitCpu),
    ("limits.memory", Quota::LimitMemory),
];

/// A stack's grant, and what it uses of each quota.
pub(super) type QuotaUsage = (StackGrant, Vec<i64>);

/// Iterates over the keys of an object's `spec.hard`, with their quotas and values.
fn hard_limits(object: &Value) -> impl Iterator<Item = (&str, Option<Quota>, &Value)> {
    fields_at(object, "/spec/hard").map(|(key, value)| {
        let known = KEYS.iter().find(|(known, _)| known == key);
        (key.as_str(), known.map(|(_, quota)| *quota), value)
    })
}

fn is_cpu_resource(quota: Quota) -> bool {
    matches!(quota, Quota::ReservedCpu | Quota::LimitCpu)
}

fn parse_limit(key: &str, quota: Quota, value: &Value) -> Result<i64> {
    let number = value.as_f64().or_else(|| parse_quantity(value.as_str()?));
    let number = number.filter(|number| *number >= 0.0);
    let why = "must be a non-negative quantity";
    let number = number.ok_or_else(|| Error::invalid(format!("spec.hard[{key}]"), why))?;
    #[allow(clippy::cast_possible_truncation)] // saturates
    Ok((number * if is_cpu_resource(quota) { 1e9 } else { 1.0 }).round() as i64)
}

fn format_amount(quota: Quota, amount: i64) -> String {
    if is_cpu_resource(quota) && amount % 1_000_000_000 != 0 {
        return format!("{}m", amount / 1_000_000);
    }
    quota
        .format_quantity(amount)
        .trim_end_matches('B')
        .to_owned()
}

/// Returns the grant after an object went from `old` to `new`, beside `others`: the lowest limit
/// counts, and a quota that none of the versions names stays as it is.
fn apply_quota_change(
    mut grant: StackGrant,
    old: Option<&Value>,
    new: Option<&Value>,
    others: &[Value],
) -> Result<StackGrant> {
    let named = old.into_iter().chain(new).flat_map(hard_limits);
    for quota in named.filter_map(|(_, quota, _)| quota) {
        let all = others.iter().chain(new).flat_map(hard_limits);
        let limits = all.filter(|(_, its, _)| *its == Some(quota));
        let limits: Result<Vec<i64>> = limits
            .map(|(key, _, value)| parse_limit(key, quota, value))
            .collect();
        quota.set_limit(&mut grant, limits?.into_iter().min());
    }
    Ok(grant)
}

/// Changes the grant when a ResourceQuota goes from `old` to `new`; `None`: it does not exist.
/// Returns warnings.
pub(super) async fn sync_quota_to_grant(
    client: &Client,
    space: &str,
    old: Option<&Value>,
    new: Option<&Value>,
    is_dry_run: bool,
) -> Result<Vec<String>> {
    let name = old
        .or(new)
        .map_or("", |object| str_at(object, "/metadata/name"));
    let mut scopes = ["/spec/scopes/0", "/spec/scopeSelector"].into_iter();
    if scopes.any(|pointer| new.is_some_and(|new| new.pointer(pointer).is_some())) {
        let why = "are not supported: a quota applies to the whole namespace";
        return Err(Error::invalid("spec.scopes", why));
    }
    let others = stored::list_objects(client, Some(KIND), Some(space)).await?;
    let others = others.into_iter().map(|kept| kept.record.object);
    let others: Vec<Value> = others
        .filter(|other| str_at(other, "/metadata/name") != name)
        .collect();
    let present = client.cluster().await?.stack_grant(space);
    let verb = Verb::SetGrant(SetGrant {
        grant: Some(apply_quota_change(present.clone(), old, new, &others)?),
        replaces: Some(present),
    });
    let mut warnings = Vec::new();
    if !is_dry_run {
        warnings = client.write(verb).await?.warnings;
    } else if let Some(refused) = client.write_denial_reason(verb).await? {
        return Err(refused);
    }
    let limits = new.into_iter().flat_map(hard_limits);
    let ignored = limits.filter(|(_, quota, _)| quota.is_none());
    let ignored: Vec<&str> = ignored.map(|(key, ..)| key).collect();
    if !ignored.is_empty() {
        warnings.push(format!(
            "{KIND} {name}: only limits on pods, CPU and memory are enforced; ignoring {}",
            ignored.join(", ")
        ));
    }
    if old.is_none() {
        warnings.push(format!(
            "{KIND} {name} applies only to the deployer role, not to operators or administrators"
        ));
    }
    Ok(warnings)
}

/// Returns the status of an object: the limits that are in force, and what is used of them.
pub(super) fn quota_status(object: &Value, (grant, used): &QuotaUsage) -> Value {
    let (mut limits, mut amounts) = (Map::new(), Map::new());
    for (key, its, _) in hard_limits(object) {
        let mut quotas = Quota::ALL.into_iter().zip(used);
        let found = quotas.find(|(quota, _)| Some(*quota) == its);
        if let Some((quota, used)) = found
            && let Some(limit) = quota.limit(grant)
        {
            limits.insert(key.to_owned(), format_amount(quota, limit).into());
            amounts.insert(key.to_owned(), format_amount(quota, *used).into());
        }
    }
    json!({"status": {"hard": limits, "used": amounts}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_quota_wins_and_unrelated_limits_are_kept() {
        let object = |hard: Value| json!({"spec": {"hard": hard}});
        let first =
            object(json!({"pods": "10", "cpu": "1500m", "limits.memory": "1Gi", "secrets": 3}));
        let others = [object(json!({"count/pods": 4}))];
        let by_hand = StackGrant {
            limit_nano_cpus: Some(7),
            ..StackGrant::default()
        };
        let grant = apply_quota_change(by_hand, None, Some(&first), &others).unwrap();
        let limits = |grant: &StackGrant| Quota::ALL.map(|quota| quota.limit(grant));
        assert_eq!(
            limits(&grant),
            [Some(4), Some(1_500_000_000), None, Some(7), Some(1 << 30)]
        );
        assert_eq!(
            quota_status(&first, &(grant.clone(), vec![0; 5]))["status"]["hard"],
            json!({"pods": "4", "cpu": "1500m", "limits.memory": "1Gi"})
        );
        let deleted = apply_quota_change(grant, Some(&first), None, &others).unwrap();
        assert_eq!(limits(&deleted), [Some(4), None, None, Some(7), None]);
        let bad = object(json!({"pods": "many"}));
        assert_eq!(
            apply_quota_change(deleted, None, Some(&bad), &[])
                .unwrap_err()
                .field,
            "spec.hard[pods]"
        );
    }
}
