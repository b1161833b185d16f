//! Snapshots of the specs of typical compose files.

use super::*;

/// Returns the specs as text, without unset fields.
fn shown(text: &str) -> String {
    let paper = paper(
        &[
            ("compose.yaml", text),
            ("prometheus.yml", "scrape_configs: []\n"),
            ("password", "s3cret"),
        ],
        &[("HOME", "/root")],
    );
    let loaded = crate::load(&paper, &options(&["compose.yaml"])).unwrap();
    let stack = crate::convert("app", &loaded, &paper).unwrap();
    let mut out = String::new();
    for warning in &stack.warnings {
        out.push_str(&format!("warning: {warning}\n"));
    }
    for file in &stack.files {
        let data = String::from_utf8_lossy(&file.spec.data);
        out.push_str(&format!("{:?} {} {data:?}\n", file.kind, file.spec.name));
    }
    for (kind, name) in &stack.external {
        out.push_str(&format!("external {kind:?} {name}\n"));
    }
    for service in &stack.services {
        let all = format!("{:#?}", service.spec);
        let said = all.lines().filter(|line| {
            let nothing = [
                "None,", "\"\",", "[],", "{},", " false,", " 0,", " 0.0,", "Any,",
            ];
            !nothing.iter().any(|n| {
                line.ends_with(&format!(":{n}"))
                    || line.ends_with(&format!(": {n}"))
                    || line.ends_with(&format!(":{}", n))
            })
        });
        out.push_str(&said.collect::<Vec<_>>().join("\n"));
        out.push('\n');
    }
    out
}

#[test]
fn a_blog_with_its_database() {
    insta::assert_snapshot!(shown(include_str!("fixtures/blog.yaml")));
}

#[test]
fn a_stack_that_watches_every_node() {
    insta::assert_snapshot!(shown(include_str!("fixtures/monitoring.yaml")));
}

#[test]
fn a_shop_with_workers_and_a_migration() {
    insta::assert_snapshot!(shown(include_str!("fixtures/shop.yaml")));
}
