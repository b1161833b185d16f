//! Runs a step on many hosts at once, shows their progress, and keeps their errors.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use skep_proto::{Error, Result};

use crate::ui::Progress;

/// Maximum concurrent connections; a jump host's sshd starts to drop them at 10.
const CONNECTIONS_MAX: usize = 8;

/// The hosts of the command line, known by their position.
pub(super) struct HostTracker<'a> {
    names: &'a [String],
    board: Mutex<HostProgress<'a>>,
}

struct HostProgress<'a> {
    progress: Progress<'a>,
    rows: BTreeMap<String, String>,
    errors: BTreeMap<usize, Error>,
}

impl<'a> HostTracker<'a> {
    pub(super) fn new(names: &'a [String], progress: Progress<'a>) -> Self {
        let board = Mutex::new(HostProgress {
            progress,
            rows: BTreeMap::new(),
            errors: BTreeMap::new(),
        });
        Self { names, board }
    }

    pub(super) fn host_name(&self, host: usize) -> &'a str {
        self.names.get(host).map_or("", String::as_str)
    }

    /// Returns the hosts that have not failed.
    pub(super) fn usable_hosts(&self) -> Vec<usize> {
        let board = self.board.lock();
        let all = 0..self.names.len();
        all.filter(|host| !board.errors.contains_key(host))
            .collect()
    }

    /// Sets the text of a host's row.
    pub(super) fn set_status(&self, host: usize, text: &str) {
        let width = self.names.iter().map(String::len).max().unwrap_or(0);
        let row = format!("{:width$}  {text}", self.host_name(host));
        let HostProgress { progress, rows, .. } = &mut *self.board.lock();
        rows.insert(format!("{host:08}"), row);
        progress.set_rows(rows);
    }

    /// Returns the value of a step, or marks its host as failed.
    pub(super) fn record_result<T>(&self, host: usize, result: Result<T>) -> Option<T> {
        let failed = |mut error: Error| {
            self.set_status(host, "failed");
            error.message = format!("{}: {}", self.host_name(host), error.message);
            self.board.lock().errors.insert(host, error);
        };
        result.map_err(failed).ok()
    }

    /// Runs a step on the hosts, and returns the values of those where it succeeded.
    pub(super) async fn run_on_hosts<T>(
        &self,
        hosts: impl IntoIterator<Item = usize>,
        step: impl AsyncFn(usize) -> Result<T>,
    ) -> BTreeMap<usize, T> {
        let step = &step;
        let run = |host| async move { Some((host, self.record_result(host, step(host).await)?)) };
        let steps = stream::iter(hosts).map(run);
        let done: Vec<_> = steps.buffer_unordered(CONNECTIONS_MAX).collect().await;
        done.into_iter().flatten().collect()
    }

    /// Ends the display, and returns the errors in the order of the hosts.
    pub(super) fn finish(self) -> Vec<Error> {
        let board = self.board.into_inner();
        board.progress.finish();
        board.errors.into_values().collect()
    }
}
