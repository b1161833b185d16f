//! Flags for a container's privileges and isolation on its host.

use skep_compose::parse::{self, SecurityOption};
use skep_proto::v1::ContainerSpec;

use super::set_if_some;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Host")]
pub struct Flags {
    /// Give extended privileges to the container; nodes have to allow it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    privileged: Option<bool>,
    /// Security option: no-new-privileges, seccomp=unconfined or a profile's file,
    /// apparmor=unconfined, label=level:s0 (can be repeated)
    #[arg(long, value_name = "OPTION", value_parser = parse::security_option)]
    security_opt: Vec<SecurityOption>,
    /// OOM score adjustment, -1000 to 1000; higher is killed sooner when memory is short
    #[arg(long, value_name = "N", allow_negative_numbers = true,
          value_parser = clap::value_parser!(i64).range(-1000..=1000))]
    oom_score_adj: Option<i64>,
    /// Size of /dev/shm; 0 for the engine's default
    #[arg(long, value_name = "BYTES", value_parser = parse::size)]
    shm_size: Option<i64>,
    /// Container isolation mode; on Linux there is only default
    #[arg(long, value_name = "WORD")]
    isolation: Option<String>,
}

impl Flags {
    pub(super) fn apply(&self, container: &mut ContainerSpec) {
        set_if_some(&mut container.privileged, self.privileged.as_ref());
        set_if_some(&mut container.oom_score_adj, self.oom_score_adj.as_ref());
        set_if_some(&mut container.isolation, self.isolation.as_ref());
        container.shm_size_bytes = self.shm_size.or(container.shm_size_bytes);
        if !self.security_opt.is_empty() {
            let privileges = container.privileges.get_or_insert_default();
            for option in &self.security_opt {
                option.apply(privileges);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        flags: Flags,
    }

    fn applied(container: &mut ContainerSpec, line: &[&str]) {
        let line = Line::try_parse_from([&["x"], line].concat()).unwrap();
        line.flags.apply(container);
    }

    #[test]
    fn what_is_not_given_stays() {
        let mut container = ContainerSpec::default();
        applied(
            &mut container,
            &[
                "--privileged",
                "--security-opt",
                "no-new-privileges",
                "--oom-score-adj",
                "-500",
                "--shm-size",
                "64m",
                "--isolation",
                "default",
            ],
        );
        assert!(container.privileged);
        assert!(container.privileges.as_ref().unwrap().no_new_privileges);
        assert_eq!(container.oom_score_adj, -500);
        assert_eq!(container.shm_size_bytes, Some(64 << 20));
        assert_eq!(container.isolation, "default");
        let before = container.clone();
        applied(&mut container, &[]);
        assert_eq!(container, before);
        applied(&mut container, &["--privileged=false", "--shm-size=0"]);
        assert!(!container.privileged);
        assert_eq!(container.shm_size_bytes, Some(0));
    }
}
