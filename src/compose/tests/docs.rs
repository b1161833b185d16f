//! Tests that the table of keys in `docs/stacks.md` matches the schema.

use std::path::Path;

use crate::schema::{FILE, Shape};

const BEGIN: &str = "<!-- keys: begin -->\n";
const END: &str = "<!-- keys: end -->";

fn rows(shape: &Shape, path: &str, out: &mut String) {
    match shape {
        Shape::Keys(keys) => {
            for key in *keys {
                let path = match path {
                    "" => key.name.to_owned(),
                    path => format!("{path}.{}", key.name),
                };
                match key.ignored {
                    Some(why) => out.push_str(&format!("| `{path}` | ignored: {why} |\n")),
                    None => {
                        let before = out.len();
                        rows(key.shape, &path, out);
                        // A mapping with known keys has a row for each key, none of its own.
                        if out.len() == before {
                            out.push_str(&format!("| `{path}` | used |\n"));
                        }
                    }
                }
            }
        }
        Shape::Names(inner) | Shape::NamesOrList(inner) => {
            rows(inner, &format!("{path}.*"), out);
        }
        Shape::List(inner, _) | Shape::OneOrList(inner, _) => {
            rows(inner, &format!("{path}[]"), out);
        }
        Shape::Whole(inner) | Shape::Short(_, inner) => rows(inner, path, out),
        Shape::Either(a, b) => {
            rows(a, path, out);
            rows(b, path, out);
        }
        _ => {}
    }
}

#[test]
fn documented_key_table_is_accurate() {
    let mut table = "| key | what becomes of it |\n| --- | --- |\n".to_owned();
    rows(&FILE, "", &mut table);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/stacks.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = text.split_once(BEGIN).expect("it has a table of keys");
    let (written, after) = rest.split_once(END).expect("the table ends");
    if std::env::var_os("SKEP_REWRITE").is_some() {
        std::fs::write(&path, format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
    } else {
        assert_eq!(written, table, "SKEP_REWRITE=1 writes it again");
    }
}
