//! `configuration.md`: those flags of `skep daemon` that the parser of `skep.toml` accepts as keys.

use super::commands::build_cli;
use super::page::{check_section, escape, format_table};

/// Returns the TOML types that the configuration file accepts for a key.
fn accepted_types(key: &str) -> Vec<&'static str> {
    let samples = [
        ("integer", "1"),
        ("boolean", "true"),
        ("string", "'1'"),
        ("array of strings", "['1']"),
    ];
    let accepts = |value| toml::from_str::<skep::daemon::Args>(&format!("{key} = {value}")).is_ok();
    let accepted = samples.into_iter().filter(|(_, value)| accepts(*value));
    accepted.map(|(name, _)| name).collect()
}

#[test]
fn documented_keys_match_the_parser() {
    let cli = build_cli();
    let mut rows = Vec::new();
    for flag in cli.find_subcommand("daemon").unwrap().get_arguments() {
        let key = flag.get_long().unwrap();
        let types = accepted_types(key);
        if types.is_empty() {
            continue;
        }
        let help = escape(&flag.get_help().unwrap().to_string());
        let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, "–"));
        rows.push(vec![
            format!("`{key}`"),
            types.join(" or "),
            meaning.trim_end_matches(" (can be repeated)").to_owned(),
            default.trim_end_matches(']').to_owned(),
            format!("`{}`", flag.get_env().unwrap().display()),
        ]);
    }
    let head = ["Key", "Type", "Meaning", "Default", "Variable"];
    check_section("configuration.md", &format_table(&head, &rows));
}
