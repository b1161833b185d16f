//! `exit-codes.md`, from `Exit`.

use std::collections::BTreeSet;

use skep::cli::Exit;

use super::commands::build_cli;
use super::page::{check_section, format_table};

const EXITS: [Exit; 6] = [
    Exit::Ok,
    Exit::Failed,
    Exit::Usage,
    Exit::NotPlaced,
    Exit::NotConverged,
    Exit::NotPlanned,
];

/// Returns the meaning of an exit for an ordinary command, and for a dry run.
fn describe_exit(exit: Exit) -> [&'static str; 2] {
    match exit {
        Exit::Ok => ["Success", "Nothing would change"],
        Exit::Failed => [
            "Refused, invalid, not found, or no manager could be reached. Nothing was changed \
             unless the message says so",
            "Something would change",
        ],
        Exit::Usage => [
            "Invalid command line",
            "Some tasks would find no node; also an invalid command line",
        ],
        Exit::NotPlaced => [
            "Accepted, but some tasks have no node to run on; `skep explain` says why",
            "–",
        ],
        Exit::NotConverged => [
            "Accepted, but not finished: the wait timed out or was interrupted, or the update \
             was paused or rolled back",
            "–",
        ],
        Exit::NotPlanned => [
            "–",
            "The change would be refused, or no manager could be reached",
        ],
        Exit::As(_) => panic!("the status of a command in a container has no fixed meaning"),
    }
}

#[test]
fn documented_codes_match_the_command_line() {
    let row = |exit: Exit| {
        let [ordinary, dry_run] = describe_exit(exit);
        vec![exit.status().to_string(), ordinary.into(), dry_run.into()]
    };
    let head = ["Code", "Meaning", "In a dry run"];
    check_section("exit-codes.md", &format_table(&head, &EXITS.map(row)));
}

#[test]
fn the_help_lists_the_same_codes() {
    let help = build_cli().get_after_help().unwrap().to_string();
    let first_number = |line: &str| line.split_whitespace().next()?.parse().ok();
    let listed: BTreeSet<u8> = help.lines().filter_map(first_number).collect();
    assert_eq!(listed, BTreeSet::from(EXITS.map(Exit::status)));
}
