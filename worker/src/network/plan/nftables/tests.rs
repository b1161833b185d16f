use serde_json::json;

use super::*;

fn some() -> Ruleset {
    let mut rules = Ruleset::default();
    rules.add_to_set(Table::Ip, "subnets", "10.0.1.0/24");
    rules.add_to_map(Table::Ip, "services", "10.0.1.2", "goto service_10.0.1.2");
    rules.add_to_map(Table::Ip, "published", "6 . 8080", "goto port_6_8080");
    let hook = "type filter hook forward priority 0;";
    rules.add_chain(
        Table::Ip,
        "passing",
        Chain::with_hook(hook, vec!["accept".into()]),
    );
    for name in ["service_10.0.1.2", "port_6_8080"] {
        rules.add_chain(
            Table::Ip,
            name,
            Chain::new(vec!["return".into(), "drop".into()]),
        );
    }
    rules
}

#[test]
fn equal_rulesets_need_no_script() {
    assert_eq!(some().diff_script(&some()), "");
    assert_eq!(some().count_differences(&some()), 0);
}

#[test]
fn adding_or_removing_a_chain_touches_nothing_else() {
    let mut more = some();
    more.add_to_map(Table::Ip, "published", "17 . 53", "goto port_17_53");
    more.add_chain(Table::Ip, "port_17_53", Chain::new(vec!["accept".into()]));
    let print = more.chains[&(Table::Ip, "port_17_53".to_owned())]
        .print
        .clone();
    assert_eq!(
        some().diff_script(&more),
        format!(
            "add chain ip skep port_17_53\n\
             add rule ip skep port_17_53 accept comment \"{print}\"\n\
             add element ip skep published {{ 17 . 53 : goto port_17_53 }}\n"
        )
    );
    assert_eq!(
        more.diff_script(&some()),
        "delete element ip skep published { 17 . 53 }\n\
         flush chain ip skep port_17_53\n\
         delete chain ip skep port_17_53\n"
    );
    assert_eq!(more.count_differences(&some()), 2);
}

#[test]
fn changed_chain_is_replaced_whole() {
    let mut other = some();
    other.add_chain(Table::Ip, "port_6_8080", Chain::new(vec!["drop".into()]));
    let script = some().diff_script(&other);
    let lines: Vec<&str> = script.lines().collect();
    assert_eq!(lines[0], "flush chain ip skep port_6_8080");
    assert!(lines[1].starts_with("add rule ip skep port_6_8080 drop comment"));
    assert_eq!(lines.len(), 2);
}

/// Returns what `nft` would list for [`some`], with these comments on the rules of one chain.
fn listed(comments: &[&str]) -> Value {
    let chain = |name: &str| json!({"chain": {"family": "ip", "table": "skep", "name": name}});
    let rule = |name: &str, comment: &str| json!({"rule": {"family": "ip", "chain": name, "comment": comment, "expr": []}});
    let print = |name: &str| some().chains[&(Table::Ip, name.to_owned())].print.clone();
    let mut objects = vec![
        json!({"metainfo": {"version": "1.0.6"}}),
        json!({"table": {"family": "ip", "name": "skep"}}),
        json!({"set": {"name": "subnets", "elem": [{"prefix": {"addr": "10.0.1.0", "len": 24}}]}}),
        json!({"set": {"name": "hosts"}}),
        json!({"map": {"name": "services",
            "elem": [["10.0.1.2", {"goto": {"target": "service_10.0.1.2"}}]]}}),
        json!({"map": {"name": "published",
            "elem": [[{"concat": [6, 8080]}, {"goto": {"target": "port_6_8080"}}]]}}),
        chain(LAYOUT),
        chain("passing"),
        chain("service_10.0.1.2"),
        chain("port_6_8080"),
        rule("passing", &print("passing")),
        rule("service_10.0.1.2", &print("service_10.0.1.2")),
        rule("service_10.0.1.2", &print("service_10.0.1.2")),
    ];
    objects.extend(comments.iter().map(|comment| rule("port_6_8080", comment)));
    json!({ "nftables": objects })
}

#[test]
fn listed_ruleset_matches_the_written_one() {
    let print = &some().chains[&(Table::Ip, "port_6_8080".to_owned())].print;
    let found = Ruleset::parse(Table::Ip, &listed(&[print, print])).unwrap();
    assert_eq!(some().diff_script(&found), "");
    assert_eq!(found.diff_script(&some()), "");
}

#[test]
fn externally_modified_chain_is_recreated() {
    let print = some().chains[&(Table::Ip, "port_6_8080".to_owned())]
        .print
        .clone();
    let print = print.as_str();
    for comments in [
        &[][..],
        &[print],
        &[print, print, print],
        &[print, ""],
        &["", print],
    ] {
        let found = Ruleset::parse(Table::Ip, &listed(comments)).unwrap();
        let script = found.diff_script(&some());
        let lines: Vec<&str> = script.lines().collect();
        assert_eq!(lines[0], "flush chain ip skep port_6_8080", "{comments:?}");
        assert_eq!(lines.len(), 3, "{comments:?}");
    }
}

#[test]
fn tables_from_another_version_are_ignored() {
    let mut listed = listed(&[]);
    let objects = listed["nftables"].as_array_mut().unwrap();
    objects.retain(|object| object.pointer("/chain/name") != Some(&json!(LAYOUT)));
    assert_eq!(Ruleset::parse(Table::Ip, &listed), None);
    objects_push(&mut listed, json!({"set": {"name": "unheard_of"}}));
    assert_eq!(Ruleset::parse(Table::Ip, &listed), None);
}

fn objects_push(listed: &mut Value, object: Value) {
    listed["nftables"].as_array_mut().unwrap().push(object);
}
