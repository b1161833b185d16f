//! Flags for a service's dependencies, which define the start order.

use skep_compose::parse;
use skep_proto::names::NamedEnum;
use skep_proto::v1::{Condition, Dependency, ServiceSpec};
use skep_proto::{Error, Result};

use super::alone;

/// Dependency flags of `create`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Start order")]
pub struct CreateFlags {
    /// Wait for a service, such as db:healthy, to be started, healthy or completed [default:
    /// started] (can be repeated)
    #[arg(long, value_name = "SERVICE[:CONDITION]", value_parser = parse_dependency)]
    depends_on: Vec<Dependency>,
    /// Fail a task that has waited this long for a service; 0 waits forever
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    depends_on_timeout: Option<i64>,
}

/// Dependency flags of `update`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Start order")]
pub struct UpdateFlags {
    /// Add or update a service to wait for at the next start (can be repeated)
    #[arg(long, value_name = "SERVICE[:CONDITION]", value_parser = parse_dependency)]
    depends_on_add: Vec<Dependency>,
    /// Remove a service to wait for (can be repeated)
    #[arg(long, value_name = "SERVICE")]
    depends_on_rm: Vec<String>,
    /// Fail a task that has waited this long for a service; 0 waits forever
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    depends_on_timeout: Option<i64>,
}

fn parse_dependency(text: &str) -> Result<Dependency, String> {
    let (service, word) = text.split_once(':').unwrap_or((text, "started"));
    let condition = Condition::from_word(word).ok_or_else(|| {
        format!(
            "expected one of {} after the colon, as in db:healthy",
            Condition::all_words()
        )
    })?;
    if service.is_empty() {
        return Err("expected a service name, as in db:healthy".into());
    }
    Ok(Dependency {
        service: service.to_owned(),
        condition: condition.into(),
        timeout_ns: 0,
    })
}

impl CreateFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        spec.depends_on.clone_from(&self.depends_on);
        set_dependency_timeout(spec, self.depends_on_timeout)
    }
}

impl UpdateFlags {
    /// Returns each removal flag on its own, with its text on the command line.
    pub fn split_removal_flags(&self) -> Vec<(String, Self)> {
        alone!(self: depends_on_rm)
    }

    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let is = |d: &Dependency, name: &str| d.service.eq_ignore_ascii_case(name);
        spec.depends_on
            .retain(|d| !self.depends_on_rm.iter().any(|name| is(d, name)));
        for new in &self.depends_on_add {
            match spec.depends_on.iter_mut().find(|d| is(d, &new.service)) {
                Some(old) => old.condition = new.condition,
                None => spec.depends_on.push(new.clone()),
            }
        }
        set_dependency_timeout(spec, self.depends_on_timeout)
    }
}

fn set_dependency_timeout(spec: &mut ServiceSpec, timeout_ns: Option<i64>) -> Result<()> {
    let Some(timeout_ns) = timeout_ns else {
        return Ok(());
    };
    if spec.depends_on.is_empty() {
        return Err(Error::invalid(
            "--depends-on-timeout",
            "the service has no dependencies to wait for",
        )
        .hint("add one: --depends-on db:healthy"));
    }
    for dependency in &mut spec.depends_on {
        dependency.timeout_ns = timeout_ns;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read_and_changed() {
        let mut spec = ServiceSpec::default();
        let create = CreateFlags {
            depends_on: vec![
                parse_dependency("db:healthy").unwrap(),
                parse_dependency("cache").unwrap(),
            ],
            depends_on_timeout: Some(5),
        };
        create.apply(&mut spec).unwrap();
        assert_eq!(spec.depends_on[0].condition(), Condition::Healthy);
        assert_eq!(spec.depends_on[1].condition(), Condition::Started);
        assert!(spec.depends_on.iter().all(|d| d.timeout_ns == 5));
        let update = UpdateFlags {
            depends_on_add: vec![parse_dependency("DB:completed").unwrap()],
            depends_on_rm: vec!["cache".into()],
            depends_on_timeout: None,
        };
        update.apply(&mut spec).unwrap();
        assert_eq!(spec.depends_on.len(), 1);
        assert_eq!(spec.depends_on[0].condition(), Condition::Completed);
        assert!(parse_dependency("db:well").unwrap_err().contains("healthy"));
        assert!(parse_dependency(":healthy").is_err());
        assert!(set_dependency_timeout(&mut ServiceSpec::default(), Some(1)).is_err());
    }
}
