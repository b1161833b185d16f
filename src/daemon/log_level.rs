//! Translates `--log-level` into a log filter.

use skep_proto::suggest;
use skep_proto::{Error, Result};

/// Default filter. Raft logs every step, which only helps to debug Raft. `openraft::raft` logs an
/// error for each call after its core has ended; that happens at every stop and change of role, and
/// the caller reports the failure itself.
const DEFAULT_FILTER: &str = "info,openraft=warn,openraft::raft=off";
const QUIET: &str = "openraft::raft=off";
const LEVELS: &[&str] = &["error", "warn", "info", "debug", "trace", "off"];
/// Log targets that may be given without a level; all their lines are then logged.
const TARGETS: &[&str] = &[
    "skep",
    "skep_manager",
    "skep_worker",
    "skep_proto",
    "openraft",
    "tonic",
    "tower",
    "h2",
    "hyper",
    "hyper_util",
    "rustls",
    "tokio",
];

/// Converts a level, or a list such as `info,skep_manager=debug`, to a log filter.
///
/// Refuses unknown levels, because `EnvFilter` would take a misspelled level for a target and
/// silence all others.
pub fn build_log_filter(setting: Option<&str>) -> Result<String> {
    let setting = setting.unwrap_or_default().trim();
    if setting.contains('{') {
        return Ok(setting.to_owned());
    }
    let words = setting.split(',').map(str::trim).filter(|w| !w.is_empty());
    let filter = words
        .map(parse_directive)
        .collect::<Result<Vec<_>>>()?
        .join(",");
    Ok(match filter.as_str() {
        "" | "info" => DEFAULT_FILTER.to_owned(),
        "warn" | "error" => format!("{filter},{QUIET}"),
        _ => filter,
    })
}

fn parse_directive(word: &str) -> Result<String> {
    if let Some((part, word)) = word.rsplit_once('=') {
        return Ok(format!("{part}={}", parse_level(word)?));
    }
    let is_target = TARGETS.contains(&word) || word.contains("::") || word.starts_with('[');
    if is_target {
        Ok(word.to_owned())
    } else {
        parse_level(word)
    }
}

/// Parses a level; accepts other daemons' names for levels too.
fn parse_level(word: &str) -> Result<String> {
    let word = word.to_ascii_lowercase();
    let meant = match word.as_str() {
        "warning" => "warn",
        "fatal" | "panic" | "critical" => "error",
        "" | "0" | "1" | "2" | "3" | "4" | "5" => word.as_str(),
        known if LEVELS.contains(&known) => known,
        unknown => {
            let what = suggest::unknown_name_message("level", unknown, LEVELS);
            return Err(Error::invalid("log-level", what)
                .hint("or use a per-module filter, such as info,skep_manager=debug"));
        }
    };
    Ok(meant.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_level_is_parsed_or_rejected() {
        for (setting, meant) in [
            (None, DEFAULT_FILTER),
            (Some(""), DEFAULT_FILTER),
            (Some(" info"), DEFAULT_FILTER),
            (Some("warning"), "warn,openraft::raft=off"),
            (Some("DEBUG"), "debug"),
            (Some("info, skep_manager=Warning"), "info,skep_manager=warn"),
            (
                Some("skep_worker::task,openraft"),
                "skep_worker::task,openraft",
            ),
            (Some("[call{a,b}]=debug"), "[call{a,b}]=debug"),
        ] {
            assert_eq!(build_log_filter(setting).unwrap(), meant, "{setting:?}");
        }
        for setting in ["debg", "info,skep=loud", "verbose"] {
            let error = build_log_filter(Some(setting)).unwrap_err();
            assert_eq!(error.field, "log-level");
            assert!(
                error.message.contains("valid values: error, warn"),
                "{error}"
            );
        }
        let error = build_log_filter(Some("debg")).unwrap_err();
        assert!(error.message.contains("did you mean debug?"), "{error}");
    }
}
