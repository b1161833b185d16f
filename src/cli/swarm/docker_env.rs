//! `skep swarm docker-env`

use skep_client::Contexts;
use skep_proto::{Error, shell};

use super::api_access::{ExpectedTlsName, ManagerEndpoint};
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Print the variables with which Docker's clients reach this swarm
///
/// Use it as eval "$(skep swarm docker-env)". The clients get the certificate and role of the context in
/// use; on a manager without one, an administrator's context is created. Only administrators can use
/// the manager's own containers, images and volumes.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Manager for the clients to connect to [default: the first that responds]
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// Syntax of the output
    #[arg(long, value_name = "SHELL", default_value = "sh")]
    shell: Shell,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Shell {
    Sh,
    Powershell,
}

impl Shell {
    fn format_assignment(self, name: &str, value: &str) -> String {
        match self {
            Self::Sh => format!("export {name}={}", shell::quote(value)),
            Self::Powershell => {
                // PowerShell takes typographic quotes for quotes, too.
                let quotes = ['\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}'];
                let double =
                    |text: String, quote: char| text.replace(quote, &format!("{quote}{quote}"));
                let value = quotes.into_iter().fold(value.to_owned(), double);
                format!("$Env:{name} = '{value}'")
            }
        }
    }
}

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let access =
        ManagerEndpoint::discover(args.server.as_deref(), ExpectedTlsName::Host, ui, session)
            .await?;
    let dir = Contexts::for_user()?.write_docker_tls_files(&access.bundle)?;
    let dir = std::path::absolute(&dir).unwrap_or(dir);
    let dir = dir.to_str().ok_or_else(|| {
        Error::precondition(format!("the path {} is not valid UTF-8", dir.display()))
            .hint("set SKEP_CONFIG_DIR to another directory")
    })?;
    for (name, value) in [
        ("DOCKER_HOST", format!("tcp://{}", access.addr).as_str()),
        ("DOCKER_TLS_VERIFY", "1"),
        ("DOCKER_CERT_PATH", dir),
    ] {
        ui.write_line(&args.shell.format_assignment(name, value))?;
    }
    if ui.is_stdout_terminal() {
        ui.hint(match args.shell {
            Shell::Sh => "to set the variables, wrap this command in eval \"$(...)\"",
            Shell::Powershell => "to set the variables, pipe this command to Invoke-Expression",
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_text_in_a_shell() {
        let line = |shell: Shell| shell.format_assignment("A", "it's $x");
        assert_eq!(line(Shell::Sh), r"export A='it'\''s $x'");
        assert_eq!(line(Shell::Powershell), "$Env:A = 'it''s $x'");
    }
}
