//! Checks the links and anchors of all Markdown files, and the pages that other files mention.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::{assert_none, files, is_written, read, root};

/// Returns a page without its fenced code blocks.
fn strip_fenced_code(page: &str) -> String {
    let mut is_code = false;
    let prose = page.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    });
    Vec::from_iter(prose).join("\n")
}

/// Returns the anchors that GitHub gives to the headings of a page.
fn find_anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in strip_fenced_code(page).lines() {
        let title = line
            .strip_prefix('#')
            .map(|rest| rest.trim_start_matches('#'));
        let Some(title) = title.and_then(|title| title.strip_prefix(' ')) else {
            continue;
        };
        let mut slug = title.trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// Returns the targets of a page's links and images, except those on other sites.
fn find_links(page: &str) -> Vec<String> {
    // Code spans come first, so that they hide what they contain.
    let pattern = r#"(?m)`[^`\n]*`|(?:\]\(|^\[[^\]^]+\]: +|\b(?:src|href)=")([^\s)"]+)"#;
    let (pattern, prose) = (Regex::new(pattern).unwrap(), strip_fenced_code(page));
    let targets = pattern
        .captures_iter(&prose)
        .filter_map(|found| found.get(1));
    let local = targets.filter(|target| !target.as_str().contains(':'));
    local.map(|target| target.as_str().to_owned()).collect()
}

/// Returns whether `target`, relative to the file `from`, exists and has its anchor.
fn resolves(from: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = match file {
        "" => from.to_owned(),
        file => from.parent().unwrap().join(file),
    };
    if anchor.is_empty() || path.extension().is_none_or(|extension| extension != "md") {
        return path.exists();
    }
    fs::read_to_string(path).is_ok_and(|page| find_anchors(&page).contains(anchor))
}

#[test]
fn documentation_links_resolve() {
    let mut broken = Vec::new();
    for path in files().iter().filter(|path| path.ends_with(".md")) {
        for target in find_links(&read(path)) {
            if !resolves(&root().join(path), &target) {
                broken.push(format!("{path}: {target}"));
            }
        }
    }
    assert_none("a link leads nowhere", &broken);
}

#[test]
fn mentioned_pages_exist() {
    let mention = Regex::new(r"(?m)(?:^|[^\w/])(docs/[\w/-]+\.md(?:#[\w-]+)?)").unwrap();
    let mut broken = Vec::new();
    for path in files().iter().filter(|path| is_written(path)) {
        for (_, [page]) in mention
            .captures_iter(&read(path))
            .map(|found| found.extract())
        {
            if !resolves(&root().join("README.md"), page) {
                broken.push(format!("{path}: {page}"));
            }
        }
    }
    assert_none("a page has moved", &broken);
}

#[test]
fn links_and_anchors_are_read_as_on_github() {
    let page = "# Docker's `API`\n## Use\n## Use\n    # comment\n```\n# code\n[a](code.md)\n```\n\
                [`b`](b.md#x) `[c](span.md)` ![d](d.png \"D\") [e](https://example.com)\n\
                <img src=\"f.svg\">\n[g]: g.md\n";
    assert_eq!(
        Vec::from_iter(find_anchors(page)),
        ["dockers-api", "use", "use-1"]
    );
    assert_eq!(find_links(page), ["b.md#x", "d.png", "f.svg", "g.md"]);
    let changelog = root().join("CHANGELOG.md");
    assert!(resolves(&changelog, "#unreleased"));
    assert!(!resolves(&changelog, "#no-such-heading"));
    assert!(!resolves(&changelog, "no-such-page.md"));
}
