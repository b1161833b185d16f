//! Batch operations: reports each failure and continues with the next item.

use skep_proto::Result;

use super::{CommandResult, exit_if_failed, none_if_not_found};
use crate::ui::Ui;

/// Whether any item has failed.
#[derive(Debug, Default)]
pub struct BatchOutcome {
    failed: bool,
}

impl BatchOutcome {
    /// Returns the value, or reports the error and returns `None`.
    pub fn record<T>(&mut self, ui: &mut Ui, result: Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.failed = true;
                ui.error(&error);
                None
            }
        }
    }

    /// Like [`Self::record`], but an object that does not exist is no failure.
    pub fn record_ignoring_not_found<T>(&mut self, ui: &mut Ui, result: Result<T>) -> Option<T> {
        self.record(ui, none_if_not_found(result)).flatten()
    }

    /// Returns an error if any item failed.
    pub fn finish(self) -> CommandResult {
        exit_if_failed(self.failed)
    }
}

/// Fetches an object for each reference. Returns those that were found, and the command's result.
pub async fn fetch_each<'a, T, F: Future<Output = Result<T>>>(
    ui: &mut Ui,
    references: &'a [String],
    fetch: impl Fn(&'a str) -> F,
) -> (Vec<T>, CommandResult) {
    let mut found = Vec::new();
    let mut each = BatchOutcome::default();
    for reference in references {
        found.extend(each.record(ui, fetch(reference).await));
    }
    (found, each.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Exit;
    use skep_proto::Error;

    #[test]
    fn one_failure_is_reported_and_the_rest_continue() {
        let (mut ui, seen) = Ui::captured(None, 0);
        let mut each = BatchOutcome::default();
        let refused: Result<u8> = Err(Error::not_found("node", "beta"));
        assert_eq!(each.record(&mut ui, refused), None);
        assert_eq!(each.record(&mut ui, Ok(7)), Some(7));
        assert!(seen.stderr().contains("node beta not found"));
        assert_eq!(each.finish().unwrap_err().exit, Exit::Failed);
        assert!(BatchOutcome::default().finish().is_ok());
    }
}
