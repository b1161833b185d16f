//! Flags for the container itself.

use skep_compose::parse::{self, Pair};
use skep_proto::v1::TaskSpec;

use super::set_if_some;

/// Command, split into words.
#[derive(Debug, Clone)]
pub struct CommandWords(pub Vec<String>);

/// Splits a command into words as a shell does.
pub fn parse_command(text: &str) -> Result<CommandWords, String> {
    parse::shell_words(text).map(CommandWords)
}

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Container")]
pub struct Flags {
    /// Overwrite the image's ENTRYPOINT; split into words as a shell does
    #[arg(long, value_name = "COMMAND", value_parser = parse_command)]
    entrypoint: Option<CommandWords>,
    /// Container hostname
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Username or UID, with group or GID after a colon
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "DIR")]
    workdir: Option<String>,
    /// Allocate a pseudo-TTY
    #[arg(long, short, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    tty: Option<bool>,
    /// Keep stdin open
    #[arg(long, short, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    interactive: Option<bool>,
    /// Mount the container's root filesystem read-only
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    read_only: Option<bool>,
    /// Run an init process that forwards signals and reaps processes
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    init: Option<bool>,
    /// Signal to stop the container
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Time to wait before force killing the container [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    stop_grace_period: Option<i64>,
    /// Logging driver; empty for the swarm's default
    #[arg(long, value_name = "NAME")]
    log_driver: Option<String>,
    /// Logging driver option (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::key_value)]
    log_opt: Vec<Pair>,
}

impl Flags {
    pub(super) fn apply(&self, task: &mut TaskSpec) {
        if self.log_driver.is_some() || !self.log_opt.is_empty() {
            let driver = task.log_driver.get_or_insert_default();
            parse::update_log_driver(driver, self.log_driver.as_ref(), &self.log_opt);
        }
        let container = task.container.get_or_insert_default();
        set_if_some(
            &mut container.command,
            self.entrypoint.as_ref().map(|c| &c.0),
        );
        set_if_some(&mut container.hostname, self.hostname.as_ref());
        set_if_some(&mut container.user, self.user.as_ref());
        set_if_some(&mut container.dir, self.workdir.as_ref());
        set_if_some(&mut container.tty, self.tty.as_ref());
        set_if_some(&mut container.open_stdin, self.interactive.as_ref());
        set_if_some(&mut container.read_only, self.read_only.as_ref());
        container.init = self.init.or(container.init);
        set_if_some(&mut container.stop_signal, self.stop_signal.as_ref());
        container.stop_grace_period_ns = self.stop_grace_period.or(container.stop_grace_period_ns);
    }
}
