//! Adds a context to kubectl's own configuration file, and keeps all other settings in it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{env, fs};

use serde_json::{Map, Value, json};
use skep_client::replace_private_file;
use skep_proto::transport::HTTP_SERVER_NAME;
use skep_proto::{Error, Result};

/// Returns the file whose settings take precedence for kubectl.
pub(super) fn default_path() -> Result<PathBuf> {
    let listed = env::var_os("KUBECONFIG").unwrap_or_default();
    let first = env::split_paths(&listed).find(|path| !path.as_os_str().is_empty());
    first
        .or_else(|| Some(env::home_dir()?.join(".kube").join("config")))
        .ok_or_else(|| {
            Error::precondition("neither HOME nor KUBECONFIG is set")
                .hint("specify a file: skep swarm kubeconfig FILE")
        })
}

pub(super) fn to_yaml(config: &Value) -> Result<String> {
    serde_saphyr::to_string(config)
        .map_err(|e| Error::internal(format!("failed to encode the kubeconfig: {e}")))
}

/// Adds the entries of `addition`, which are all called `name`, and makes that context current. Returns
/// the one that was current before, if it is another.
pub(super) fn merge_into_file(path: &Path, name: &str, addition: &Value) -> Result<Option<String>> {
    let refuse = |why: String| {
        Error::precondition(format!("cannot update {}: {why}", path.display()))
            .hint("the file is unchanged; skep swarm kubeconfig FILE writes a new file")
    };
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|e| refuse(e.to_string()))?,
    };
    let mut config = parse_kubeconfig(&text).map_err(refuse)?;
    let previous = config.get("current-context").and_then(Value::as_str);
    let previous = previous.filter(|previous| !["", name].contains(previous));
    let previous = previous.map(str::to_owned);
    merge_entries(&mut config, name, addition).map_err(refuse)?;
    replace_private_file(path, to_yaml(&config.into())?.as_bytes())?;
    Ok(previous)
}

fn parse_kubeconfig(text: &str) -> Result<Map<String, Value>, String> {
    // The parser's own message would quote the file, which has keys in it.
    let parsed = serde_saphyr::from_str(text.trim_start_matches('\u{feff}'));
    match parsed {
        Ok(Value::Object(config)) => Ok(config),
        Ok(Value::Null) => Ok(Map::new()),
        Ok(_) => Err("the file is not a kubeconfig".to_owned()),
        Err(error) => Err(match error.location() {
            Some(at) => format!("line {} is not valid YAML", at.line()),
            None => "the file is not valid YAML".to_owned(),
        }),
    }
}

/// Replaces only entries that an earlier run has written. Their context keeps its namespace.
fn merge_entries(
    config: &mut Map<String, Value>,
    name: &str,
    addition: &Value,
) -> Result<(), String> {
    let is_named = |entry: &Value| entry.get("name").and_then(Value::as_str) == Some(name);
    let clusters = config.get("clusters").and_then(Value::as_array);
    let cluster = clusters.and_then(|all| all.iter().find(|entry| is_named(entry)));
    let server_name = cluster.and_then(|entry| entry.pointer("/cluster/tls-server-name"));
    let is_ours = server_name.is_some_and(|name| name == HTTP_SERVER_NAME);
    for (key, added) in addition.as_object().into_iter().flatten() {
        let value = config.entry(key).or_insert(Value::Null);
        let Some(entry) = added.get(0) else {
            if key == "kind" && !value.is_null() && value != added {
                return Err("the file is not a kubeconfig".to_owned());
            }
            value.clone_from(added);
            continue;
        };
        if value.is_null() {
            *value = json!([]);
        }
        let entries = value.as_array_mut();
        let entries = entries.ok_or_else(|| format!("{key} is not a list"))?;
        let mut entry = entry.clone();
        if let Some(old) = entries.iter().find(|entry| is_named(entry)) {
            if !is_ours {
                return Err(format!(
                    "{key} already has an entry named {name:?}; choose another name with --name"
                ));
            }
            if let Some(namespace) = old.pointer("/context/namespace")
                && let Some(Value::Object(context)) = entry.get_mut("context")
            {
                context.insert("namespace".to_owned(), namespace.clone());
            }
        }
        entries.retain(|entry| !is_named(entry));
        entries.push(entry);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: &str = "\u{feff}kind: Config\r\ncurrent-context: work\r\nclusters: null\r\n\
        users:\r\n- name: work\r\n  user: {token: '0123', args: ['yes', 'on', '1e3', '', '~']}\r\n";

    fn add(path: &Path, name: &str, server: &str) -> Result<Option<String>> {
        let cluster = json!({"server": server, "tls-server-name": HTTP_SERVER_NAME});
        let addition = json!({
            "kind": "Config",
            "clusters": [{"name": name, "cluster": cluster}],
            "users": [{"name": name, "user": {}}],
            "contexts": [{"name": name, "context": {"cluster": name}}],
            "current-context": name,
        });
        merge_into_file(path, name, &addition)
    }

    fn read(path: &Path) -> Value {
        parse_kubeconfig(&fs::read_to_string(path).unwrap())
            .unwrap()
            .into()
    }

    #[test]
    fn other_entries_and_the_namespace_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        fs::write(&path, OTHER).unwrap();
        assert_eq!(add(&path, "skep", "a").unwrap().unwrap(), "work");
        let mut config = read(&path);
        assert_eq!(
            config["users"][0],
            parse_kubeconfig(OTHER).unwrap()["users"][0]
        );
        config["contexts"][0]["context"]["namespace"] = "shop".into();
        fs::write(&path, config.to_string()).unwrap();
        assert_eq!(add(&path, "skep", "b").unwrap(), None);
        config["clusters"][0]["cluster"]["server"] = "b".into();
        assert_eq!(read(&path), config);
    }

    #[test]
    fn missing_or_empty_file_is_filled() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".kube/config");
        for text in ["", "# nothing yet\n", ""] {
            assert_eq!(add(&path, "skep", "a").unwrap(), None);
            assert_eq!(read(&path)["current-context"], "skep");
            fs::write(&path, text).unwrap();
        }
    }

    #[test]
    fn unusable_file_stays_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        for (text, why) in [
            (OTHER, "--name"),
            ("token: [hunter2", "not valid YAML"),
            ("- a", "not a kubeconfig"),
            ("kind: Pod", "not a kubeconfig"),
            ("users: 1", "users is not a list"),
        ] {
            fs::write(&path, text).unwrap();
            let message = add(&path, "work", "a").unwrap_err().message.clone();
            assert!(
                message.contains(why) && !message.contains("hunter2"),
                "{message}"
            );
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }
}
