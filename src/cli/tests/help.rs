//! Snapshot of the help texts of all commands.

use clap::{Command, CommandFactory};

use crate::cli::Cli;

/// Appends the help of a command and of all its subcommands, for a terminal of 100 columns.
fn help(command: &mut Command, path: &str, text: &mut String) {
    let path = format!("{path} {}", command.get_name()).trim().to_owned();
    if command.get_name() == "help" {
        return;
    }
    text.push_str(&format!("=== {path}\n{}\n", command.render_long_help()));
    for sub in command.get_subcommands_mut() {
        help(sub, &path, text);
    }
}

#[test]
fn the_whole_help() {
    let mut command = Cli::command().term_width(100);
    command.build();
    let mut text = String::new();
    help(&mut command, "", &mut text);
    insta::assert_snapshot!(text);
}

#[test]
fn command_definitions_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn every_argument_has_help() {
    fn check(command: &Command, path: &str) {
        for argument in command.get_arguments() {
            assert!(
                argument.get_help().is_some() || argument.is_hide_set(),
                "{path} {} has no help",
                argument.get_id()
            );
        }
        for sub in command.get_subcommands() {
            check(sub, &format!("{path} {}", sub.get_name()));
        }
    }
    check(&Cli::command(), "skep");
}
