//! Questions to the user, and output that must not go to their terminal.

use std::io::{self, BufRead, Read};

use skep_proto::{Error, Result};

use crate::ui::Ui;

/// Maximum length of an answer, bytes.
const ANSWER_BYTES_MAX: u64 = 64;

/// Runs `read`, which waits for the user, on a blocking thread. `what` names the input in errors.
pub async fn read_input(
    what: &str,
    read: impl FnOnce() -> io::Result<String> + Send + 'static,
) -> Result<String> {
    let input = async { tokio::task::spawn_blocking(read).await? }.await;
    input.map_err(|e: io::Error| Error::internal(format!("failed to read the {what}: {e}")))
}

/// Reads the answer to a question from standard input.
pub async fn read_confirmation() -> Result<bool> {
    let answer = read_input("confirmation", || {
        let mut answer = String::new();
        let stdin = io::stdin().lock();
        stdin.take(ANSWER_BYTES_MAX).read_line(&mut answer)?;
        Ok(answer)
    });
    Ok(matches!(
        answer.await?.trim().to_lowercase().as_str(),
        "y" | "yes"
    ))
}

/// Asks whether to continue; fails with `refusal` unless the user agrees.
pub async fn confirm(ui: &mut Ui, refusal: String) -> Result<()> {
    ui.status("Are you sure you want to continue? [y/N]");
    if read_confirmation().await? {
        return Ok(());
    }
    Err(Error::precondition(refusal).hint("answer y, or add --force"))
}

/// Fails if `what`, which is about to be written to stdout, would go to a terminal.
pub fn ensure_stdout_not_terminal(ui: &Ui, what: &str) -> Result<()> {
    if !ui.is_stdout_terminal() {
        return Ok(());
    }
    let error = Error::invalid("FILE", format!("refusing to write {what} to a terminal"));
    Err(error.hint("specify a file, or redirect stdout"))
}
