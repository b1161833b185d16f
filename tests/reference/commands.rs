//! `commands.md`, and a page in `commands` for each command that has subcommands, from clap.

use std::collections::BTreeMap;
use std::fs;

use clap::{Arg, ArgAction, Command, CommandFactory};
use skep::cli::Cli;

use super::page::{check_page, check_section, escape, format_table, is_rewriting, project_path};

/// Longest table that is repeated on a page; a longer one becomes a link to its first occurrence.
const REPEATED_ROWS_MAX: usize = 5;

/// Returns the whole command line, with its usage lines computed.
pub fn build_cli() -> Command {
    let mut cli = Cli::command();
    cli.build();
    cli
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    let subcommands = command.get_subcommands();
    subcommands.filter(|sub| !sub.is_hide_set() && sub.get_name() != "help")
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn anchor(command: &Command) -> String {
    format!("#{}", full_name(command).replace(' ', "-"))
}

/// Formats the help of an argument, with the values and default that clap would add.
fn describe_argument(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = help.map(ToString::to_string).unwrap_or_default();
    if let Some(variable) = argument.get_env() {
        text += &format!(" [env: {}]", variable.display());
    }
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<&str> = values.map(|value| value.get_name()).collect();
        let is_obvious = values.iter().all(|value| text.contains(value));
        if !is_obvious && values != ["true", "false"] && !argument.is_hide_possible_values_set() {
            text += &format!(" [values: {}]", values.join(", "));
        }
        if let [default] = argument.get_default_values()
            && !argument.is_hide_default_value_set()
        {
            text += &format!(" [default: {}]", default.display());
        }
    }
    escape(&text)
}

/// Returns the rows of a command's arguments under their headings, in the order of its help.
fn group_arguments(command: &Command) -> Vec<(&str, Vec<Vec<String>>)> {
    let mut groups = vec![("Arguments", Vec::new()), ("Options", Vec::new())];
    for argument in command.get_arguments() {
        if argument.is_hide_set() || matches!(argument.get_action(), ArgAction::Help) {
            continue;
        }
        let default = if argument.is_positional() {
            "Arguments"
        } else {
            "Options"
        };
        let heading = argument.get_help_heading().unwrap_or(default);
        let name = match (argument.get_short(), argument.get_long()) {
            (Some(short), Some(_)) => format!("`-{short}`, `{argument}`"),
            _ => format!("`{argument}`"),
        };
        let row = vec![name, describe_argument(argument)];
        match groups.iter_mut().find(|(name, _)| *name == heading) {
            Some((_, rows)) => rows.push(row),
            None => groups.push((heading, vec![row])),
        }
    }
    groups.retain(|(_, rows)| !rows.is_empty());
    groups
}

fn list_subcommands(command: &Command, target: impl Fn(&Command) -> String) -> String {
    let row = |sub: &Command| {
        let link = format!("[`{}`]({})", full_name(sub), target(sub));
        vec![link, escape(&sub.get_about().unwrap().to_string())]
    };
    let rows: Vec<_> = visible_subcommands(command).map(row).collect();
    format_table(&["Command", "Purpose"], &rows)
}

fn format_code_block(text: &str) -> String {
    format!("\n```text\n{text}\n```\n")
}

#[derive(Default)]
struct Page {
    text: String,
    /// Link to the first command with each long table.
    first_uses: BTreeMap<String, String>,
}

impl Page {
    /// Adds a command and all commands below it.
    fn add_command(&mut self, command: &Command, heading: &str) {
        self.text += &format!("\n{heading} {}\n", full_name(command));
        let about = command.get_long_about().or(command.get_about());
        for paragraph in about.unwrap().to_string().split("\n\n") {
            self.text += &format!("\n{}.\n", escape(paragraph).trim_end_matches('.'));
        }
        let usage = command.clone().render_usage().to_string();
        let usage = usage.trim_start_matches("Usage:").lines().map(str::trim);
        self.text += &format_code_block(&Vec::from_iter(usage).join("\n"));
        let aliases: Vec<&str> = command.get_visible_aliases().collect();
        if !aliases.is_empty() {
            self.text += &format!("\nAlso called `{}`.\n", aliases.join("`, `"));
        }
        self.add_arguments(command);
        if let Some(examples) = command.get_after_help() {
            self.text += &format_code_block(&examples.to_string());
        }
        if command.has_subcommands() {
            self.text += &list_subcommands(command, anchor);
        }
        for sub in visible_subcommands(command) {
            self.add_command(sub, "##");
        }
    }

    fn add_arguments(&mut self, command: &Command) {
        let link = format!("[`{}`]({})", full_name(command), anchor(command));
        for (heading, rows) in group_arguments(command) {
            let table = format_table(&[heading, "Meaning"], &rows);
            let first = self.first_uses.entry(table.clone()).or_insert(link.clone());
            if *first == link || rows.len() <= REPEATED_ROWS_MAX {
                self.text += &table;
            } else {
                self.text += &format!("\n**{heading}**: as for {first}.\n");
            }
        }
    }
}

#[test]
fn the_overview_matches_the_command_line() {
    let cli = build_cli();
    let target = |command: &Command| match command.get_name() {
        name if command.has_subcommands() => format!("commands/{name}.md"),
        _ => anchor(command),
    };
    let mut page = Page {
        text: list_subcommands(&cli, target) + "\n## Global options\n",
        ..Page::default()
    };
    page.add_arguments(&cli);
    for command in visible_subcommands(&cli).filter(|command| !command.has_subcommands()) {
        page.add_command(command, "##");
    }
    check_section("commands.md", &page.text);
}

#[test]
fn each_group_of_commands_has_its_page() {
    let cli = build_cli();
    let mut names = Vec::new();
    for group in visible_subcommands(&cli).filter(|command| command.has_subcommands()) {
        let mut page = Page {
            text: "<!-- Generated from the help texts by tests/reference.rs. -->\n".into(),
            ..Page::default()
        };
        page.add_command(group, "#");
        page.text += "\nSee also [all commands and the global options](../commands.md).\n";
        let name = format!("{}.md", group.get_name());
        check_page(&format!("commands/{name}"), &page.text);
        names.push(name);
    }
    for entry in fs::read_dir(project_path("docs/reference/commands")).unwrap() {
        let path = entry.unwrap().path();
        if !names.iter().any(|name| path.ends_with(name)) {
            assert!(is_rewriting(), "{} has no command", path.display());
            fs::remove_file(path).unwrap();
        }
    }
}
