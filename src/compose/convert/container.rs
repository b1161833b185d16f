//! Container spec of a service.

use std::collections::BTreeMap;
use std::path::Path;

use skep_proto::Result;
use skep_proto::v1::{ContainerSpec, Device, DnsConfig, HealthCheck, Ulimit};

use super::StackConverter;
use crate::parse::capabilities;
use crate::variables::{EnvFileDialect, EnvFileParser};
use crate::view::NodeView;
use crate::{fields, parse, text};

/// Converts the container spec, without mounts, secrets and configs.
pub fn convert_container(
    project: &StackConverter<'_>,
    view: &NodeView<'_>,
) -> Result<ContainerSpec> {
    let (cap_add, cap_drop) = capabilities::normalize_capabilities(
        &view.get("cap_add").string_list(),
        &view.get("cap_drop").string_list(),
    );
    let mut container = ContainerSpec {
        command: view.get("entrypoint").string_list(),
        args: view.get("command").string_list(),
        env: convert_environment(project, view)?,
        groups: view.get("group_add").string_list(),
        labels: convert_labels(project, view)?,
        health: view.get("healthcheck").convert(convert_health_check)?,
        dns: convert_dns(view),
        cap_add,
        cap_drop,
        sysctls: view.get("sysctls").string_pairs(),
        ..ContainerSpec::default()
    };
    fields::read_fields_into_spec(&mut container, view, "")?;
    for item in view.get("extra_hosts").items() {
        let entry = item.parse_with(parse::parse_host_entry)?;
        container.hosts.extend(entry.map(|e| e.0));
    }
    for item in view.get("security_opt").items() {
        if let Some(option) = item.parse_with(parse::parse_security_option)? {
            option.apply(container.privileges.get_or_insert_default());
        }
    }
    for item in view.get("devices").items() {
        container.devices.push(Device {
            source: item.get("source").text(),
            target: item.get("target").text(),
            permissions: item.get("permissions").text(),
        });
    }
    for (name, limit) in view.get("ulimits").entries() {
        container.ulimits.push(convert_ulimit(name, &limit)?);
    }
    Ok(container)
}

/// Merges environment files, then the service's own variables over them. A name without a value
/// takes the caller's value; if there is none, the name is passed on alone.
fn convert_environment(project: &StackConverter<'_>, view: &NodeView<'_>) -> Result<Vec<String>> {
    let mut variables: BTreeMap<String, Option<String>> = BTreeMap::new();
    for file in view.get("env_file").items() {
        let is_optional = file.get("required").as_str() == Some("false");
        let own = view.get("environment");
        let outside = |name: &str| {
            let here = || own.get(name).as_str().map(str::to_owned);
            let before = || variables.get(name).cloned().flatten();
            project.lookup_variable(name).or_else(here).or_else(before)
        };
        let path = file.get("path");
        let found = read_env_file(project, &path, &file.get("format"), is_optional, &outside)?;
        variables.extend(found.into_iter().map(|(name, value)| (name, Some(value))));
    }
    for (name, value) in view.get("environment").entries() {
        let value = value.as_str().map(str::to_owned);
        let value = value.or_else(|| project.lookup_variable(name));
        variables.insert(name.to_owned(), value);
    }
    let lines = variables.into_iter().map(|(name, value)| match value {
        Some(value) => format!("{name}={value}"),
        None => name,
    });
    Ok(lines.collect())
}

fn convert_labels(
    project: &StackConverter<'_>,
    view: &NodeView<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut labels = BTreeMap::new();
    for file in view.get("label_file").items() {
        let before = |name: &str| labels.get(name).cloned();
        let outside = |name: &str| project.lookup_variable(name).or_else(|| before(name));
        let found = read_env_file(project, &file, &NodeView::new(None, ""), false, &outside)?;
        labels.extend(found);
    }
    labels.extend(view.get("labels").string_pairs::<Vec<_>>());
    Ok(labels)
}

fn read_env_file(
    project: &StackConverter<'_>,
    path: &NodeView<'_>,
    format: &NodeView<'_>,
    is_optional: bool,
    outside: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<(String, String)>> {
    let name = path.text();
    let data = match project.files.read(Path::new(&name)) {
        Ok(data) => data,
        Err(error) if is_optional && error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(Vec::new());
        }
        Err(error) => return Err(path.error(format!("{name}: {error}"))),
    };
    let text = text::decode(data).map_err(|e| path.error(format!("{name}: {e}")))?;
    let rules = format.parse_with(|word| match word {
        "raw" => Ok(EnvFileDialect::Plain),
        _ => Err(format!("unknown format {word:?}; only raw is supported")),
    })?;
    let source = EnvFileParser {
        file: &name,
        rules: rules.unwrap_or(EnvFileDialect::Compose),
        outside,
        warnings: &mut project.warnings.borrow_mut(),
    };
    source.read(&text)
}

fn convert_health_check(view: &NodeView<'_>) -> Result<HealthCheck> {
    let test = view.get("test");
    let test = match test.as_str() {
        Some(line) => vec!["CMD-SHELL".to_owned(), line.to_owned()],
        None => test.string_list(),
    };
    if view.get("disable").is_true() || test.first().is_some_and(|t| t == "NONE") {
        return Ok(HealthCheck {
            test: vec!["NONE".into()],
            ..HealthCheck::default()
        });
    }
    let kinds = ["CMD", "CMD-SHELL", "HTTP", "TCP"];
    if test.first().is_some_and(|t| !kinds.contains(&t.as_str())) {
        return Err(view
            .get("test")
            .error("the list must start with NONE, CMD, CMD-SHELL, HTTP or TCP")
            .hint("to run the command in a shell, write it as a string"));
    }
    let time = |key| view.get(key).parse_or_default(parse::parse_duration_ns);
    Ok(HealthCheck {
        test,
        interval_ns: time("interval")?,
        timeout_ns: time("timeout")?,
        retries: view.get("retries").parse_number()?.unwrap_or_default(),
        start_period_ns: time("start_period")?,
        start_interval_ns: time("start_interval")?,
    })
}

fn convert_dns(view: &NodeView<'_>) -> Option<DnsConfig> {
    let dns = DnsConfig {
        nameservers: view.get("dns").string_list(),
        search: view.get("dns_search").string_list(),
        options: view.get("dns_opt").string_list(),
    };
    (dns != DnsConfig::default()).then_some(dns)
}

fn convert_ulimit(name: &str, view: &NodeView<'_>) -> Result<Ulimit> {
    let text = match view.as_str() {
        Some(both) => format!("{name}={both}"),
        None => match (view.get("soft").as_str(), view.get("hard").as_str()) {
            (Some(soft), Some(hard)) => format!("{name}={soft}:{hard}"),
            _ => return Err(view.error("expected a number, or soft and hard limits")),
        },
    };
    parse::parse_ulimit(&text).map_err(|e| view.error(e))
}
