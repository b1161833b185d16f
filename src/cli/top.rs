//! `skep top`

use clap_complete::ArgValueCandidates;
use skep_proto::Error;

use super::{CommandResult, Session, completion};
use crate::top::{self, Options};
use crate::ui::Ui;

/// Show hosts, services and tasks live in the terminal
///
/// Sorts and filters by key, opens a service's tasks, a task's details and log, and scales. `?`
/// lists the keys, `q` quits. For scripts there is `skep stats --no-stream`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Service whose tasks to show first: id or name
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    service: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if !ui.is_stdout_terminal() {
        return Err(Error::precondition("skep top requires a terminal")
            .hint("use skep stats --no-stream to print resource usage once")
            .into());
    }
    if set("TERM").is_none_or(|term| term == "dumb") {
        return Err(Error::precondition(
            "this terminal does not support cursor movement (check TERM)",
        )
        .hint("use skep stats --no-stream to print resource usage once")
        .into());
    }
    let client = session.client().await?;
    // Fails here if there is no swarm or no permission, before the screen is taken over.
    client.cluster().await?;
    let service = match &args.service {
        Some(service) => Some(client.service(service).await?.name().to_owned()),
        None => None,
    };
    // Locale variables in the order in which the C library reads them.
    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(set);
    let options = Options {
        service,
        colour: ui.is_coloured(),
        unicode: is_utf8_locale(locale.as_deref()),
    };
    Ok(top::run(client, options, ui).await?)
}

/// Whether a locale uses UTF-8. Assumed if none is set, because modern terminals do.
fn is_utf8_locale(locale: Option<&str>) -> bool {
    let Some(locale) = locale else { return true };
    let set = locale.rsplit('.').next().unwrap_or_default();
    set.to_ascii_lowercase()
        .replace('-', "")
        .starts_with("utf8")
}

#[cfg(test)]
mod tests {
    use super::is_utf8_locale;

    #[test]
    fn locale_determines_the_character_set() {
        let cases = [
            (None, true),
            (Some("de_DE.UTF-8"), true),
            (Some("C.utf8"), true),
            (Some("sr_RS.utf8@latin"), true),
            (Some("C"), false),
            (Some("de_DE.ISO-8859-1"), false),
        ];
        for (locale, has) in cases {
            assert_eq!(is_utf8_locale(locale), has, "{locale:?}");
        }
    }
}
