//! Exit status and errors of commands.

use std::io;

use skep_proto::{Code, Error};

use crate::ui::Ui;

/// The process's exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Ok,
    /// Refused, invalid, not found or unreachable.
    Failed,
    /// Invalid command line.
    Usage,
    /// Accepted, but some tasks have no node to run on.
    NotPlaced,
    /// Accepted, but not all tasks run: timed out, or the update was paused.
    NotConverged,
    /// Dry run of a change that would be refused. Not 1 or 2: these are results of a dry run.
    NotPlanned,
    /// Exit status of a command that was run in a container.
    As(u8),
}

impl Exit {
    /// Returns the numeric exit status.
    pub fn status(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotPlaced => 3,
            Self::NotConverged => 4,
            Self::NotPlanned => 255,
            Self::As(status) => status,
        }
    }
}

/// Error of a command, with the exit status that it causes.
#[derive(Debug)]
pub struct CommandError {
    /// The process's exit status.
    pub exit: Exit,
    /// Error to print; `None` if it has been reported already.
    pub error: Option<Error>,
}

/// Result of every command.
pub type CommandResult = Result<(), CommandError>;

/// Ends a command whose failures, if there are any, have been reported already.
pub(crate) fn exit_if_failed(failed: bool) -> CommandResult {
    if failed {
        Err(CommandError::already_reported(Exit::Failed))
    } else {
        Ok(())
    }
}

/// Turns the error for an object that does not exist into `None`.
pub(crate) fn none_if_not_found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code() == Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl CommandError {
    /// Creates an error with an exit status.
    pub fn new(exit: Exit, error: Error) -> Self {
        Self {
            exit,
            error: Some(error),
        }
    }

    /// Creates the error for an invalid combination of flags or arguments.
    pub fn usage(error: Error) -> Self {
        Self::new(Exit::Usage, error)
    }

    /// Creates the error for a failure that has been reported already.
    pub fn already_reported(exit: Exit) -> Self {
        Self { exit, error: None }
    }

    /// Prints the error, unless it has been reported already. Returns it as reported.
    pub(crate) fn report(self, ui: &mut Ui) -> Self {
        if let Some(error) = &self.error {
            ui.error(error);
        }
        Self::already_reported(self.exit)
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        Self::new(Exit::Failed, error)
    }
}

impl From<io::Error> for CommandError {
    /// Treats a closed pipe as success, because its reader needs no more output.
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::already_reported(Exit::Ok);
        }
        Self::from(Error::internal(format!("cannot write the output: {error}")))
    }
}
