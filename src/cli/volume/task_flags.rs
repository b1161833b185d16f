//! Flags for what is done to the tasks that use a volume while it is copied.

use skep_client::CopyHooks;

use crate::ui::Ui;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Run this shell command in the task that uses the volume before the copy
    ///
    /// For example a database's own dump, or its freeze. Nothing is copied if it fails.
    #[arg(long, value_name = "COMMAND")]
    before: Option<String>,
    /// Run this shell command in the task after the copy, also if that failed
    #[arg(long, value_name = "COMMAND")]
    after: Option<String>,
    /// Stop the tasks that use the volume, and start them again afterwards
    #[arg(long)]
    stop: bool,
}

impl From<Flags> for CopyHooks {
    fn from(flags: Flags) -> Self {
        Self {
            before: flags.before,
            after: flags.after,
            stop: flags.stop,
            service_id: String::new(),
        }
    }
}

/// Shows a command's output on stderr, because stdout may be the backup.
pub fn stderr_writer(ui: &mut Ui) -> impl FnMut(&[u8]) {
    move |text: &[u8]| {
        let _ = ui.write_stderr_bytes(text);
    }
}
