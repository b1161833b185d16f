//! Markdown, and its comparison with the pages on disk.

use std::fs;
use std::path::{Path, PathBuf};

const BEGIN: &str = "<!-- generated: begin -->\n";
const END: &str = "<!-- generated: end -->";

/// Returns the absolute path of a file of the project.
pub fn project_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

pub fn is_rewriting() -> bool {
    std::env::var_os("SKEP_REWRITE").is_some()
}

/// Checks the whole of a page in `docs/reference`.
pub fn check_page(name: &str, expected: &str) {
    let path = project_path("docs/reference").join(name);
    if is_rewriting() {
        fs::write(&path, expected).unwrap();
    }
    let actual = fs::read_to_string(&path).unwrap_or_default();
    let mut pairs = actual.lines().zip(expected.lines());
    assert!(
        actual == expected,
        "docs/reference/{name} is outdated; SKEP_REWRITE=1 updates it. First difference: {:#?}",
        pairs.find(|(actual, expected)| actual != expected)
    );
}

/// Checks the part of a page between the markers.
pub fn check_section(name: &str, expected: &str) {
    let text = fs::read_to_string(project_path("docs/reference").join(name)).unwrap();
    let (before, rest) = text.split_once(BEGIN).expect(BEGIN);
    let (_, after) = rest.split_once(END).expect(END);
    check_page(name, &format!("{before}{BEGIN}{expected}\n{END}{after}"));
}

/// Formats a table, after an empty line.
pub fn format_table(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut text = format!(
        "\n| {} |\n|{}\n",
        head.join(" | "),
        " --- |".repeat(head.len())
    );
    for row in rows {
        let cells: Vec<String> = row.iter().map(|cell| cell.replace('|', "\\|")).collect();
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// Joins the lines of a help text, and escapes what Markdown would take for markup. Backquotes
/// keep their meaning.
pub fn escape(help: &str) -> String {
    let mut text = String::new();
    let mut is_code = false;
    for c in Vec::from_iter(help.split_whitespace()).join(" ").chars() {
        is_code ^= c == '`';
        if !is_code && "*<~\\".contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
    text
}
