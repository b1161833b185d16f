//! Flags of the health check.

use skep_compose::parse;
use skep_proto::v1::HealthCheck;
use skep_proto::{Error, Result};

use super::set_if_some;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Health")]
pub struct Flags {
    /// Command to run to check health; a shell runs it
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Port and path that the node requests to check health, such as 8080/ready; an error status
    /// fails
    #[arg(long, value_name = "PORT[/PATH]", conflicts_with = "health_cmd")]
    health_http: Option<String>,
    /// Port that the node connects to to check health
    #[arg(long, value_name = "PORT", conflicts_with_all = ["health_cmd", "health_http"])]
    health_tcp: Option<u16>,
    /// Time between health checks
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    health_interval: Option<i64>,
    /// Maximum time that one health check may take
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    health_timeout: Option<i64>,
    /// Consecutive failures needed to report the container as unhealthy
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    health_retries: Option<i64>,
    /// Start period in which failed checks do not count
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    health_start_period: Option<i64>,
    /// Time between health checks during the start period
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    health_start_interval: Option<i64>,
    /// Disable the image's own HEALTHCHECK
    #[arg(long)]
    no_healthcheck: bool,
}

impl Flags {
    pub(super) fn apply(&self, health: &mut Option<HealthCheck>) -> Result<()> {
        let any = self.health_cmd.is_some()
            || self.health_http.is_some()
            || self.health_tcp.is_some()
            || self.health_interval.is_some()
            || self.health_timeout.is_some()
            || self.health_retries.is_some()
            || self.health_start_period.is_some()
            || self.health_start_interval.is_some();
        if self.no_healthcheck {
            if any {
                let message = "conflicts with --health-* options";
                return Err(Error::invalid("--no-healthcheck", message));
            }
            *health = Some(HealthCheck {
                test: vec!["NONE".into()],
                ..HealthCheck::default()
            });
            return Ok(());
        }
        if !any {
            return Ok(());
        }
        let health = health.get_or_insert_default();
        if let Some(command) = &self.health_cmd {
            // An empty command restores the image's own check.
            health.test = if command.is_empty() {
                Vec::new()
            } else {
                vec!["CMD-SHELL".into(), command.clone()]
            };
        } else if let Some(target) = &self.health_http {
            let (port, path) = target.split_once('/').unwrap_or((target, ""));
            health.test = vec!["HTTP".into(), port.to_owned(), format!("/{path}")];
        } else if let Some(port) = self.health_tcp {
            health.test = vec!["TCP".into(), port.to_string()];
        } else if health.test.first().is_some_and(|t| t == "NONE") {
            health.test.clear();
        }
        set_if_some(&mut health.interval_ns, self.health_interval);
        set_if_some(&mut health.timeout_ns, self.health_timeout);
        set_if_some(&mut health.retries, self.health_retries);
        set_if_some(&mut health.start_period_ns, self.health_start_period);
        set_if_some(&mut health.start_interval_ns, self.health_start_interval);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_checks_a_port() {
        let test = |flags: Flags| {
            let mut health = None;
            flags.apply(&mut health).unwrap();
            health.unwrap().test.join(" ")
        };
        let http = |target: &str| Flags {
            health_http: Some(target.to_owned()),
            ..Flags::default()
        };
        assert_eq!(test(http("80")), "HTTP 80 /");
        assert_eq!(test(http("8080/ready/all")), "HTTP 8080 /ready/all");
        let tcp = Flags {
            health_tcp: Some(5432),
            ..Flags::default()
        };
        assert_eq!(test(tcp), "TCP 5432");
    }

    #[test]
    fn no_healthcheck_conflicts_with_other_health_flags() {
        let mut health = None;
        let off = Flags {
            no_healthcheck: true,
            ..Flags::default()
        };
        off.apply(&mut health).unwrap();
        assert_eq!(health.as_ref().unwrap().test, ["NONE"]);
        let both = Flags {
            health_retries: Some(3),
            ..off
        };
        assert_eq!(
            both.apply(&mut health).unwrap_err().field,
            "--no-healthcheck"
        );
        // Any other flag enables the check again.
        let on = Flags {
            health_retries: Some(3),
            ..Flags::default()
        };
        on.apply(&mut health).unwrap();
        let health = health.unwrap();
        assert_eq!((health.test.len(), health.retries), (0, 3));
    }
}
