//! Finds import cycles between the folders of a crate.
//!
//! An import counts for the two sibling modules below the closest common ancestor of its ends. Files
//! of one folder may import each other, and a module may use its parent's items.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use crate::{code, read, root};

type Module = Vec<String>;

/// Declaration of a module in a file of its own, with its attributes.
static DECLARATION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)^((?:#\[.*\n)*)(?:pub(?:\(\w+\))? )?mod (\w+);").unwrap());
/// Start of a path within the crate.
static PATH: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b(?:crate|super)::").unwrap());

/// Returns each group of sibling modules that import each other, if two or more are folders.
pub fn find(crate_root: &str) -> Vec<String> {
    let mut sources = BTreeMap::new();
    load(crate_root, Vec::new(), &mut sources);
    assert!(sources.len() > 5, "no modules found in {crate_root}");
    let mut imports: BTreeMap<&[String], BTreeSet<&[String]>> = BTreeMap::new();
    for (from, text) in &sources {
        for path in paths(text) {
            let target = resolve(from, &path);
            let known = (0..=target.len())
                .rev()
                .find_map(|end| sources.get_key_value(target.get(..end)?));
            let (to, _) = known.unwrap();
            let shared = from.iter().zip(to).take_while(|(a, b)| a == b).count();
            if let (Some(from), Some(to)) = (from.get(..=shared), to.get(..=shared)) {
                imports.entry(from).or_default().insert(to);
            }
        }
    }
    let reachable = |start| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![start]);
        while let Some(module) = next.pop() {
            let targets = imports.get(module).into_iter().flatten().copied();
            next.extend(targets.filter(|target| seen.insert(*target)));
        }
        seen
    };
    let is_folder = |module: &[String]| {
        sources
            .keys()
            .any(|m| m.len() > module.len() && m.starts_with(module))
    };
    let mut cycles = BTreeSet::new();
    for &module in imports.keys() {
        let mut group = reachable(module);
        group.retain(|other| reachable(*other).contains(module));
        if group.iter().filter(|member| is_folder(member)).count() > 1 {
            let members: Vec<String> = group.iter().map(|member| member.join("/")).collect();
            cycles.insert(format!("{crate_root}: {}", members.join(", ")));
        }
    }
    cycles.into_iter().collect()
}

/// Reads a module and those below it, without comments, tests and deprecated paths.
fn load(crate_root: &str, module: Module, into: &mut BTreeMap<Module, String>) {
    let stem = format!("{crate_root}/{}", module.join("/"));
    let ends = [".rs", "/mod.rs", "lib.rs", "main.rs"];
    let mut files = ends.iter().map(|end| format!("{stem}{end}"));
    // The simulator borrows a module from the tests of another crate.
    let Some(file) = files.find(|file| root().join(file).is_file()) else {
        return;
    };
    let text = read(&file);
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    for found in DECLARATION.captures_iter(product) {
        let (_, [attributes, name]) = found.extract();
        if !attributes.contains("test") && name != "compat" {
            load(
                crate_root,
                [module.clone(), vec![name.to_owned()]].concat(),
                into,
            );
        }
    }
    into.insert(
        module,
        product.lines().map(code).collect::<Vec<_>>().join(" "),
    );
}

/// Returns the paths that begin with `crate` or `super`, with braces expanded.
fn paths(text: &str) -> Vec<Module> {
    let mut paths = Vec::new();
    let mut at = 0;
    while let Some(start) = PATH.find_at(text, at) {
        at = text.len() - expand(&text[start.start()..], Vec::new(), &mut paths).len();
    }
    paths
}

/// Adds the paths of the tree that `text` begins with. Returns the text behind it.
fn expand<'a>(text: &'a str, mut prefix: Module, into: &mut Vec<Module>) -> &'a str {
    let mut text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = expand(rest, prefix.clone(), into);
            let (end, after) = rest[rest.find([',', '}']).unwrap()..].split_at(1);
            if end == "}" {
                return after;
            }
            rest = after;
        }
    }
    let length = text
        .find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap_or(text.len());
    prefix.push(text[..length].to_owned());
    text = &text[length..];
    if let Some(rest) = text.strip_prefix("::") {
        return expand(rest, prefix, into);
    }
    into.push(prefix);
    text
}

/// Returns the path from the crate's root.
fn resolve(from: &Module, path: &Module) -> Module {
    let mut target = from.clone();
    for segment in path {
        match segment.as_str() {
            "crate" => target.clear(),
            "super" => drop(target.pop()),
            _ => target.push(segment.clone()),
        }
    }
    target
}
