//! Limit of what a workload becomes: a manifest of a few lines can repeat a variable, a label or the
//! files of a ConfigMap thousands of times, and variables that name each other grow with every step.

use std::cell::Cell;

use skep_proto::{Error, Result};

/// Maximum size of the variables, arguments and labels of all containers of a workload, and of what
/// they mount, in bytes. All of that is in the spec of one service, which holds less.
const BYTES_MAX: usize = 1 << 20;

/// Bytes that are left to a workload.
#[derive(Debug)]
pub struct ByteBudget<'a> {
    who: &'a str,
    left: Cell<usize>,
}

impl<'a> ByteBudget<'a> {
    /// Creates the allowance of one workload, which errors name as `who`.
    pub fn new(who: &'a str) -> Self {
        Self {
            who,
            left: Cell::new(BYTES_MAX),
        }
    }

    /// Takes the bytes of what is about to be added.
    pub fn consume(&self, bytes: usize) -> Result<()> {
        let left = self.left.get().checked_sub(bytes).ok_or_else(|| {
            let message = format!(
                "the variables, arguments, labels and mounts exceed {BYTES_MAX} bytes after \
                 expanding $(NAME) and ConfigMap names"
            );
            Error::invalid(self.who, message).hint(
                "look for variables that reference each other repeatedly, and for values repeated \
                 across many containers",
            )
        })?;
        self.left.set(left);
        Ok(())
    }
}
