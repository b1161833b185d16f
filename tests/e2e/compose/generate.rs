//! Generates compose projects. Each service sets a few keys of `values.txt`, and sets them again in
//! every layer: an extended file, an included one, the main one and two documents of an override.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

/// Files that are named on the command line, in order.
pub const FILES: [&str; 3] = ["objects.yaml", "compose.yaml", "override.yaml"];
/// Number of keys that each service sets.
const KEYS: usize = 3;

/// Variables from the shell, from `.env` and from nowhere.
const VARIABLES: [&str; 7] = [
    "SET",
    "EMPTY",
    "ODD",
    "DOT_1",
    "DOT_2",
    "UNSET",
    "COMPOSE_PROJECT_NAME",
];
const LITERALS: [&str; 14] = [
    "a", "b c", "-", ":", "?", "+", "=", "/", "ü", "$$", "$$SET", "$(id)", "$1 ", "^$|",
];

/// Line of `values.txt`.
struct Form<'a> {
    kind: &'a str,
    values: Vec<&'a str>,
}

/// YAML mapping whose leaves are text in flow style.
#[derive(Default)]
struct Tree {
    tag: &'static str,
    leaf: Option<String>,
    children: BTreeMap<String, Tree>,
}

impl Tree {
    fn at(&mut self, path: &str) -> &mut Self {
        let keys = path.split('.');
        keys.fold(self, |tree, key| {
            tree.children.entry(key.to_owned()).or_default()
        })
    }

    fn print(&self, depth: usize) -> String {
        let entries = self.children.iter().map(|(key, child)| {
            let leaf = child.leaf.as_deref().unwrap_or_default();
            let (indent, inner) = ("  ".repeat(depth), child.print(depth + 1));
            format!("{indent}{key}: {}{leaf}\n{inner}", child.tag)
        });
        entries.collect()
    }
}

struct Generator {
    rng: StdRng,
    /// Entries that a layer has set, by the path of their key.
    used: BTreeSet<(String, String)>,
}

impl Generator {
    fn pick<'a>(&mut self, values: &[&'a str]) -> &'a str {
        values.choose(&mut self.rng).unwrap()
    }

    /// Returns a text with variables, whose operands nest up to `depth` times.
    fn text(&mut self, depth: u32) -> String {
        let pieces: u32 = self.rng.random_range(0..4);
        (0..pieces).map(|_| self.piece(depth)).collect()
    }

    fn piece(&mut self, depth: u32) -> String {
        let name = self.pick(&VARIABLES);
        match self.rng.random_range(0..if depth == 0 { 4 } else { 9 }) {
            0 | 1 => self.pick(&LITERALS).to_owned(),
            2 => format!("${name}"),
            3 => format!("${{{name}}}"),
            4 => format!("{{\"k\":{}}}", self.text(depth - 1)),
            5 => format!(
                "${{SET{}{}}}",
                self.pick(&[":?", "?"]),
                self.text(depth - 1)
            ),
            _ => {
                let operator = self.pick(&[":-", "-", ":+", "+"]);
                format!("${{{name}{operator}{}}}", self.text(depth - 1))
            }
        }
    }

    /// Returns a text for the inside of double quotes.
    fn quoted_text(&mut self) -> String {
        self.text(3).replace('"', "\\\"")
    }

    fn value(&mut self, path: &str, form: &Form<'_>) -> String {
        let groups = form.values.iter();
        let mut values: Vec<&str> = groups
            .map(|group| self.pick(&Vec::from_iter(group.split(" ~ "))))
            .collect();
        values.shuffle(&mut self.rng);
        values.truncate(self.rng.random_range(1..4));
        // Docker Compose may ignore an entry that returns to an earlier value, so none does.
        let is_keyed = form.kind == "map" || form.values.iter().any(|v| v.contains(" ~ "));
        values.retain(|value| {
            let entry = (path.to_owned(), (*value).to_owned());
            !is_keyed || self.used.insert(entry)
        });
        let mark = if is_keyed {
            format!("/{}", self.used.len())
        } else {
            String::new()
        };
        let value = match form.kind {
            "one" => values[0].to_owned(),
            "list" => format!("[{}]", values.join(", ")),
            "map" => {
                let mut keys = BTreeSet::new();
                values.retain(|entry| keys.insert(entry.split(':').next().unwrap().to_owned()));
                format!("{{{}}}", values.join(", "))
            }
            kind => panic!("values.txt has the unknown kind {kind}"),
        };
        let mut parts = value.split("TEXT");
        let first = parts.next().unwrap().to_owned();
        parts.fold(first, |text, part| {
            text + &self.quoted_text() + &mark + part
        })
    }

    fn env_file(&mut self, names: [&str; 2]) -> String {
        let lines = names.map(|name| {
            let value = match self.rng.random_range(0..3) {
                0 => self.text(2),
                1 => format!("'{}'", self.text(2)),
                _ => format!("\"{}\\n\\$\"", self.quoted_text()),
            };
            let (before, between) = (
                self.pick(&["", "export ", "  "]),
                self.pick(&["=", " = ", ": "]),
            );
            let after = self.pick(&["", "\r", " # comment", "\n\n# comment"]);
            format!("{before}{name}{between}{value}{after}\n")
        });
        lines.concat()
    }

    /// Sets the key at `path` in a layer, sometimes with a tag on it or on a mapping above it.
    fn set(&mut self, layer: &mut Tree, path: &str, form: &Form<'_>) {
        let value = self.value(path, form);
        // Docker Compose refuses the merge of two empty lists of labels.
        if form.kind != "one" && matches!(value.as_str(), "[]" | "{}") {
            return;
        }
        let may_have_tag = value != "null";
        layer.at(path).leaf = Some(value);
        if may_have_tag && self.rng.random_bool(0.15) {
            let keys: Vec<&str> = path.split('.').collect();
            let tagged = keys[..self.rng.random_range(3..=keys.len())].join(".");
            layer.at(&tagged).tag = self.pick(&["!reset ", "!override "]);
        }
    }
}

/// Parses `values.txt` into the forms of each key.
fn forms(table: &str) -> BTreeMap<&str, Vec<Form<'_>>> {
    let mut forms: BTreeMap<&str, Vec<Form<'_>>> = BTreeMap::new();
    for line in table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (paths, rest) = line.split_once(' ').unwrap();
        let (kind, values) = rest.split_once(' ').unwrap();
        for path in paths.split(',') {
            let values = values.split(" | ").collect();
            forms.entry(path).or_default().push(Form { kind, values });
        }
    }
    forms
}

/// Declares a network, volume, secret and config called `name`, and a service that uses them.
fn declare(objects: &mut Tree, name: &str) {
    for (section, value) in [
        ("networks", "{}"),
        ("volumes", "{}"),
        ("secrets", "{file: a.env}"),
        ("configs", "{file: a.env}"),
    ] {
        objects.at(&format!("{section}.{name}")).leaf = Some(value.to_owned());
    }
    objects.at(&format!("services.{name}-user")).leaf = Some(format!(
        "{{image: a, networks: [{name}], volumes: ['{name}:/data'], secrets: [{name}], configs: [{name}]}}"
    ));
}

/// Returns the files of a project, in which every key of `table` is set.
pub fn project(seed: u64, table: &str) -> Vec<(String, String)> {
    let mut generator = Generator {
        rng: StdRng::seed_from_u64(seed),
        used: BTreeSet::new(),
    };
    let forms = forms(table);
    let mut paths: Vec<&str> = forms.keys().copied().collect();
    paths.shuffle(&mut generator.rng);

    let mut objects = Tree::default();
    objects.at("name").leaf = Some("shop".to_owned());
    for name in ["one", "two"] {
        declare(&mut objects, name);
    }
    let mut layers: [Tree; 5] = Default::default();
    for (number, paths) in paths.chunks(KEYS).enumerate() {
        let name = format!("s{number}");
        let service = format!("services.{name}");
        declare(&mut objects, &name);
        for layer in &mut layers {
            layer.at(&service).at("image").leaf = Some("a".to_owned());
            for path in paths {
                if generator.rng.random_bool(0.4) {
                    continue;
                }
                let form = forms[path].choose(&mut generator.rng).unwrap();
                let path = match path.split_once(':') {
                    Some((section, key)) => {
                        // Docker Compose validates an included file by itself.
                        if matches!(section, "secrets" | "configs") {
                            let file = format!("{section}.{name}.file");
                            layer.at(&file).leaf = Some("a.env".to_owned());
                        }
                        format!("{section}.{name}.{key}")
                    }
                    None => format!("{service}.{path}"),
                };
                generator.set(layer, &path, form);
            }
        }
        if generator.rng.random_bool(0.5) {
            let extends = format!("{{file: base/base.yaml, service: {name}}}");
            let layer = &mut layers[generator.rng.random_range(2..5_usize)];
            layer.at(&service).at("extends").leaf = Some(extends);
        }
    }

    let [base, part, main, first, second] = layers.map(|layer| layer.print(0));
    let mut files = vec![
        ("objects.yaml".to_owned(), objects.print(0)),
        ("base/base.yaml".to_owned(), base),
        ("part/part.yaml".to_owned(), part),
        (
            "compose.yaml".to_owned(),
            format!("include: [part/part.yaml]\n{main}"),
        ),
        ("override.yaml".to_owned(), format!("{first}---\n{second}")),
    ];
    for folder in ["", "base/", "part/"] {
        for (file, names) in [
            (".env", ["DOT_1", "DOT_2"]),
            ("a.env", ["A", "B"]),
            ("b.env", ["B", "C"]),
        ] {
            files.push((format!("{folder}{file}"), generator.env_file(names)));
        }
        for file in ["a", "b"] {
            let text = format!("{file}={folder}\nc='{}'\n", generator.text(2));
            files.push((format!("{folder}{file}.labels"), text));
        }
    }
    files
}
