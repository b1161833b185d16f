//! DNS on networks: services resolve each other on all hosts, other networks are isolated,
//! and stacks create their networks.

use std::collections::BTreeSet;

use crate::lab::{IMAGE, Lab};
use crate::view::{CONVERGE, Container};
use crate::wait::eventually;

impl Lab {
    /// Resolves a name within a container; empty: unknown name.
    pub fn resolved(&self, container: &Container, name: &str) -> BTreeSet<String> {
        let ask = format!("nslookup -type=a {name} 2>&1; true");
        let said = self.docker(container.host, &["exec", &container.id, "sh", "-c", &ask]);
        // The first address in the output is the DNS server's.
        let answers = said.lines().skip_while(|line| !line.starts_with("Name:"));
        let addresses = answers.filter_map(|line| line.strip_prefix("Address:"));
        addresses.map(|address| address.trim().to_owned()).collect()
    }

    /// Waits until a name resolves to `count` addresses within a container.
    #[track_caller]
    pub fn until_resolved(&self, from: &Container, name: &str, count: usize) -> BTreeSet<String> {
        let what = format!("{name} has {count} addresses");
        eventually(CONVERGE, &what, || {
            let found = self.resolved(from, name);
            if found.len() == count {
                Ok(found)
            } else {
                Err(format!("{found:?}"))
            }
        })
    }

    /// Requests a web page by name from within a container. Resolves the name by nslookup,
    /// because the image's other programs are linked statically and have no resolver.
    fn page(&self, from: &Container, name: &str) -> Result<String, String> {
        let addresses = self.resolved(from, name);
        let address = addresses.first().ok_or("the name has no address")?;
        let ask = format!(
            "printf 'GET /cgi-bin/index.cgi HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {address} 80 2>&1; true"
        );
        let said = self.docker(from.host, &["exec", &from.id, "sh", "-c", &ask]);
        if said.contains("Hello from") {
            Ok(said)
        } else {
            Err(said)
        }
    }
}

#[test]
fn dns_resolves_services_in_networks_and_stacks() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    services_find_each_other_by_name_and_only_on_their_networks(&lab);
    a_stack_brings_its_networks_along_and_takes_them_away(&lab);
    plain_names_resolve_with_ndots(&lab);
}

fn services_find_each_other_by_name_and_only_on_their_networks(lab: &Lab) {
    lab.ok(1, &["network", "create", "back"]);
    lab.ok(1, &["network", "create", "front"]);
    let back = ["--network", "name=back,alias=store"];
    let dnsrr = [&back[..], &["--endpoint-mode", "dnsrr"]].concat();
    lab.create("db", 2, &dnsrr);
    lab.create("web", 2, &["--network", "back", "--network", "front"]);
    lab.create("edge", 1, &["--network", "front"]);
    let webs = lab.until_containers(&[1, 2], "web", 2);
    let edge = &lab.until_containers(&[1, 2], "edge", 1)[0];

    for web in &webs {
        // Without a virtual address, every name resolves to the tasks.
        let tasks = lab.until_resolved(web, "db", 2);
        for name in ["tasks.db", "store", "DB", "db.back"] {
            assert_eq!(lab.until_resolved(web, name, 2), tasks, "{name}");
        }
        let first = lab.until_resolved(web, "db.1", 1);
        assert!(first.is_subset(&tasks));
        // With a virtual address, the service's name resolves to that, and `tasks.NAME` to the
        // addresses of the tasks.
        let own = lab.until_resolved(web, "web", 1);
        assert!(own.is_disjoint(&lab.until_resolved(web, "tasks.web", 2)));
        eventually(CONVERGE, "it answers by its name", || lab.page(web, "web"));
    }
    eventually(CONVERGE, "another service does", || lab.page(edge, "web"));
    assert_eq!(lab.resolved(edge, "db"), BTreeSet::new());
    assert_eq!(lab.resolved(edge, "store"), BTreeSet::new());

    // DNS follows changes of the swarm.
    lab.ok(1, &["service", "scale", "db=1"]);
    lab.until_resolved(&webs[0], "tasks.db", 1);
    lab.ok(1, &["service", "update", "--network-rm", "back", "db"]);
    let web = &lab.until_containers(&[1, 2], "web", 2)[0];
    lab.until_resolved(web, "db", 0);

    // A network in use cannot be removed; the error names the services.
    let refused = lab.skep(1, &["network", "rm", "back"]);
    refused.expect_refusal(1, &["in use", "web", "--network-rm"]);
    lab.ok(1, &["service", "rm", "web", "db", "edge"]);
    let pruned = lab.ok(1, &["network", "prune", "--force"]);
    assert_eq!(
        pruned.lines().collect::<BTreeSet<_>>(),
        ["back", "front"].into()
    );
    assert_eq!(
        lab.ok(1, &["network", "ls", "--format", "{{.Name}}"]),
        "ingress\n"
    );
}

fn a_stack_brings_its_networks_along_and_takes_them_away(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("compose.yaml");
    let text = "
services:
  web: {image: IMAGE, deploy: {replicas: 2}}
  api: {image: IMAGE, networks: {default: {}, data: {aliases: [rest]}}}
  db: {image: IMAGE, networks: [data, shared], deploy: {endpoint_mode: dnsrr}}
networks:
  data: {internal: true}
  shared: {external: true}
  unused: {}
";
    std::fs::write(&path, text.replace("IMAGE", IMAGE)).unwrap();
    let file = path.to_str().unwrap();
    let deploy = ["stack", "deploy", "-c", file, "shop"];
    let missing = lab.skep(1, &deploy);
    missing.expect_refusal(
        1,
        &["network shared not found", "skep network create shared"],
    );
    lab.ok(1, &["network", "create", "shared"]);
    lab.ok(1, &deploy);
    let networks = || lab.ok(1, &["network", "ls", "--format", "{{.Name}}"]);
    assert_eq!(networks(), "ingress\nshared\nshop_data\nshop_default\n");

    let of = |service: &str, count| lab.until_containers(&[1, 2], service, count)[0].clone();
    let (web, api, db) = (of("shop_web", 2), of("shop_api", 1), of("shop_db", 1));
    lab.until_resolved(&web, "api", 1);
    assert_eq!(lab.resolved(&web, "db"), BTreeSet::new());
    lab.until_resolved(&api, "db", 1);
    lab.until_resolved(&db, "rest", 1);
    eventually(CONVERGE, "web answers api", || lab.page(&api, "web"));

    // An unchanged stack is left alone.
    let again = lab.skep(1, &["stack", "diff", "-c", file, "shop"]);
    assert_eq!(again.code, 0, "{again}");
    lab.ok(1, &["stack", "rm", "shop"]);
    assert_eq!(networks(), "ingress\nshared\n");
}

fn plain_names_resolve_with_ndots(lab: &Lab) {
    lab.ok(1, &["network", "create", "dots"]);
    let second = format!("node.hostname=={}", lab.name(2));
    let there = ["--network", "dots", "--constraint", &second];
    let own = ["--dns-option", "ndots:1", "--dns-search", "own.test"];
    let of_host = "printf 'search host.test\\noptions ndots:5\\n' >>/etc/resolv.conf";
    lab.inside(2, &["sh", "-c", of_host]);
    lab.create("own", 1, &[&there[..], &own].concat());
    lab.create("inherited", 1, &there);
    for (service, settings) in [
        ("own", "search own.test\noptions ndots:1\n"),
        ("inherited", "search host.test\noptions ndots:5\n"),
    ] {
        let container = &lab.until_containers(&[2], service, 1)[0];
        // Resolvers ask this after the search domains; busybox's nslookup has to be told to.
        lab.until_resolved(container, "own.", 1);
        let file = lab.docker(2, &["exec", &container.id, "cat", "/etc/resolv.conf"]);
        assert!(file.ends_with(settings), "{file}");
    }
}
