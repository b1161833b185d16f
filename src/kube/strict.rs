//! Checks an object against the schema: types of values, and fields that Kubernetes does not know.

use serde_json::Value;

pub use crate::compat::strict::*;
use crate::kinds;
use crate::schema::{self, Cardinality, Field, Type};

/// Maximum unknown fields that are reported.
const REPORTED_MAX: usize = 20;

/// Returns the paths of the unknown fields. An error names a field whose value has another type.
pub fn find_unknown_fields(message: &str, object: &Value) -> Result<Vec<String>, String> {
    let mut unknown = Vec::new();
    let Value::Object(fields) = object else {
        let found = json_type_name(object);
        return Err(format!("expected an object, got {found}"));
    };
    for (name, value) in fields {
        if name != "apiVersion" && name != "kind" {
            check_field(message, "", name, value, &mut unknown)?;
        }
    }
    Ok(unknown)
}

/// Removes the fields that Kubernetes does not know, as its own server does.
pub fn prune_unknown_fields(message: &str, object: &mut Value) {
    let Value::Object(fields) = object else {
        return;
    };
    fields.retain(|name, value| {
        let Some(field) = schema::find_field(message, name) else {
            return ["apiVersion", "kind"].contains(&name.as_str());
        };
        if let Type::Message(inner) = field.of {
            let prune = |value: &mut Value| prune_unknown_fields(inner, value);
            match (field.shape, value) {
                (Cardinality::One, value) => prune(value),
                (Cardinality::List, Value::Array(items)) => items.iter_mut().for_each(prune),
                (Cardinality::Map, Value::Object(entries)) => entries.values_mut().for_each(prune),
                _ => {}
            }
        }
        true
    });
}

fn check_field(
    message: &str,
    before: &str,
    name: &str,
    value: &Value,
    unknown: &mut Vec<String>,
) -> Result<(), String> {
    let path = match before {
        "" => name.to_owned(),
        before => format!("{before}.{name}"),
    };
    // An object within another one, such as a volume claim template, may say what it is.
    let says_type =
        ["apiVersion", "kind"].contains(&name) && kinds::find_by_kind(message).is_some();
    match schema::find_field(message, name) {
        None if says_type => {}
        None if unknown.len() < REPORTED_MAX => unknown.push(path),
        None => {}
        Some(_) if value.is_null() => {}
        Some(field) => match (field.shape, value) {
            (Cardinality::One, value) => check_value(field, &path, value, unknown)?,
            (Cardinality::List, Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    check_value(field, &format!("{path}[{index}]"), item, unknown)?;
                }
            }
            (Cardinality::Map, Value::Object(entries)) => {
                for (key, entry) in entries {
                    check_value(field, &format!("{path}[{key}]"), entry, unknown)?;
                }
            }
            (Cardinality::List, value) => {
                return Err(type_mismatch_message(&path, "a list", value));
            }
            (Cardinality::Map, value) => {
                return Err(type_mismatch_message(&path, "an object", value));
            }
        },
    }
    Ok(())
}

fn check_value(
    field: &Field,
    path: &str,
    value: &Value,
    unknown: &mut Vec<String>,
) -> Result<(), String> {
    let wanted = match (field.of, value) {
        (Type::Any, _) | (_, Value::Null) => return Ok(()),
        (Type::Message(inner), Value::Object(fields)) => {
            for (name, value) in fields {
                check_field(inner, path, name, value, unknown)?;
            }
            return Ok(());
        }
        (Type::Bool, Value::Bool(_))
        | (Type::Text | Type::Bytes | Type::Time, Value::String(_))
        | (Type::Quantity | Type::IntOrText, Value::String(_)) => return Ok(()),
        (Type::Int | Type::IntOrText, Value::Number(number)) if number.is_i64() => return Ok(()),
        (Type::Quantity, Value::Number(_)) => return Ok(()),
        (Type::Message(_), _) => "an object",
        (Type::Bool, _) => "a boolean",
        (Type::Int, _) => "an integer",
        (Type::IntOrText, _) => "an integer or a string",
        (Type::Quantity, _) => "a quantity",
        (Type::Text | Type::Bytes | Type::Time, _) => "a string",
    };
    Err(type_mismatch_message(path, wanted, value))
}

fn type_mismatch_message(path: &str, wanted: &str, value: &Value) -> String {
    format!("{path}: expected {wanted}, got {}", json_type_name(value))
}

fn json_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_fields_are_named_by_their_path() {
        let object = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a", "labels": null},
            "spec": {"replicas": 2, "bogus": 1, "template": {"spec": {"containers": [
                {"name": "a", "img": "x", "resources": {"limits": {"cpu": 1, "memory": "1Gi"}}},
            ]}}},
        });
        let mut object = object;
        let unknown = find_unknown_fields("Deployment", &object).unwrap();
        assert_eq!(
            unknown,
            ["spec.bogus", "spec.template.spec.containers[0].img"]
        );
        prune_unknown_fields("Deployment", &mut object);
        assert_eq!(find_unknown_fields("Deployment", &object), Ok(Vec::new()));
        assert_eq!(object["spec"]["replicas"], 2);
    }

    #[test]
    fn nested_object_may_declare_its_kind() {
        let claim = |kind: &str| json!({"apiVersion": "v1", kind: "PersistentVolumeClaim"});
        let set = |claim: Value| json!({"spec": {"volumeClaimTemplates": [claim]}});
        assert_eq!(
            find_unknown_fields("StatefulSet", &set(claim("kind"))),
            Ok(Vec::new())
        );
        let unknown = find_unknown_fields("StatefulSet", &set(claim("sort"))).unwrap();
        assert_eq!(unknown, ["spec.volumeClaimTemplates[0].sort"]);
        let container = json!({"spec": {"containers": [{"kind": "x"}]}});
        assert_eq!(
            find_unknown_fields("Pod", &container).unwrap(),
            ["spec.containers[0].kind"]
        );
    }

    #[test]
    fn type_mismatch_is_an_error() {
        for (spec, said) in [
            (
                json!({"replicas": "2"}),
                "spec.replicas: expected an integer, got a string",
            ),
            (
                json!({"replicas": 1.5}),
                "spec.replicas: expected an integer, got a number",
            ),
            (
                json!({"template": []}),
                "spec.template: expected an object, got a list",
            ),
            (
                json!({"selector": {"matchLabels": {"a": 1}}}),
                "spec.selector.matchLabels[a]: expected a string, got a number",
            ),
        ] {
            assert_eq!(
                find_unknown_fields("Deployment", &json!({ "spec": spec })),
                Err(said.to_owned())
            );
        }
        assert!(find_unknown_fields("Deployment", &json!([])).is_err());
    }
}
