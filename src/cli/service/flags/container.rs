//! Flags for the container itself.

use skep_compose::fields::HelpSection;
use skep_compose::parse::{self, KeyValuePair};
use skep_proto::v1::TaskSpec;

use super::plain;

/// Command, split into words. The alias keeps clap from taking each word for a value of the flag.
pub type CommandArgv = Vec<String>;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Container")]
pub struct Flags {
    /// Overwrite the image's ENTRYPOINT; split into words as a shell does
    #[arg(long, value_name = "COMMAND", value_parser = parse::split_shell_words)]
    entrypoint: Option<CommandArgv>,
    #[command(flatten)]
    plain: plain::Flags<{ HelpSection::Container as u8 }>,
    /// Logging driver; empty for the swarm's default
    #[arg(long, value_name = "NAME")]
    log_driver: Option<String>,
    /// Logging driver option (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::parse_key_value)]
    log_opt: Vec<KeyValuePair>,
    #[command(flatten)]
    draining: plain::Flags<{ HelpSection::Draining as u8 }>,
}

impl Flags {
    pub(super) fn apply(&self, task: &mut TaskSpec) {
        if self.log_driver.is_some() || !self.log_opt.is_empty() {
            let driver = task.log_driver.get_or_insert_default();
            parse::update_log_driver(driver, self.log_driver.as_ref(), &self.log_opt);
        }
        let container = task.container.get_or_insert_default();
        if let Some(words) = &self.entrypoint {
            container.command.clone_from(words);
        }
        self.plain.apply(container);
        self.draining.apply(container);
    }
}
