//! Flags for a container's privileges and isolation on its host.

use skep_compose::fields::HelpSection;
use skep_compose::parse::{self, SecurityOption};
use skep_proto::v1::ContainerSpec;

use super::plain;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Host")]
pub struct Flags {
    #[command(flatten)]
    privileges: plain::Flags<{ HelpSection::Privileges as u8 }>,
    /// Security option: no-new-privileges, seccomp=unconfined or a profile's file,
    /// apparmor=unconfined, label=level:s0 (can be repeated)
    #[arg(long, value_name = "OPTION", value_parser = parse::parse_security_option)]
    security_opt: Vec<SecurityOption>,
    #[command(flatten)]
    plain: plain::Flags<{ HelpSection::Host as u8 }>,
}

impl Flags {
    pub(super) fn apply(&self, container: &mut ContainerSpec) {
        self.privileges.apply(container);
        self.plain.apply(container);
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
    fn omitted_flags_keep_existing_values() {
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
