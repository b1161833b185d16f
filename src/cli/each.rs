//! Batch operations: reports each failure and continues with the next item.

use skep_proto::Result;

use super::{CommandError, CommandResult, Exit};
use crate::ui::Ui;

/// Whether any item has failed.
#[derive(Debug, Default)]
pub struct Each {
    failed: bool,
}

impl Each {
    /// Returns the value, or reports the error and returns `None`.
    pub fn went<T>(&mut self, ui: &mut Ui, result: Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.failed = true;
                ui.error(&error);
                None
            }
        }
    }

    /// Returns an error if any item failed.
    pub fn end(self) -> CommandResult {
        if self.failed {
Err(CommandError::said(Exit::Failed))
} else {
Ok(())
}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skep_proto::Error;

    #[test]
    fn one_that_fails_is_said_and_stops_no_other() {
        let (mut ui, seen) = Ui::captured(None, 0);
        let mut each = Each::default();
        let refused: Result<u8> = Err(Error::not_found("node", "beta"));
        assert_eq!(each.went(&mut ui, refused), None);
        assert_eq!(each.went(&mut ui, Ok(7)), Some(7));
        assert!(seen.err().contains("node beta not found"));
        assert_eq!(each.end().unwrap_err().exit, Exit::Failed);
        assert!(Each::default().end().is_ok());
    }
}
