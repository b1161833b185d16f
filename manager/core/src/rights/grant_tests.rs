//! Tests owners, grants and quotas on single cases, with the words of their refusals.

use skep_proto::grants::StackOwned;
use skep_proto::names::{KUBE_OBJECT_LABEL, STACK_LABEL};
use skep_proto::objects::Identified;
use skep_proto::v1::*;

use super::tests::{of_stack, rights, secret};
use super::*;
use crate::state::Seed;
use crate::testing::{Swarm, create, node, spec};
use crate::verbs;

fn service(name: &str, stack: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = of_stack(spec(name), name, stack);
    edit(&mut spec);
    spec
}

fn task(spec: &mut ServiceSpec) -> &mut TaskSpec {
    spec.task.get_or_insert_default()
}

fn mount(spec: &mut ServiceSpec, kind: MountType, source: &str) {
    let container = task(spec).container.get_or_insert_default();
    container.mounts.push(Mount {
        r#type: kind.into(),
        source: source.to_owned(),
        target: "/data".to_owned(),
        ..Mount::default()
    });
}

fn publish(spec: &mut ServiceSpec, published_port: u32) {
    spec.endpoint
        .get_or_insert_default()
        .ports
        .push(PortConfig {
            published_port,
            target_port: 80,
            ..PortConfig::default()
        });
}

fn join(spec: &mut ServiceSpec, network: &str, alias: &str) {
    task(spec).networks.push(NetworkAttachment {
        network: network.to_owned(),
        aliases: vec![alias.to_owned()],
        ..NetworkAttachment::default()
    });
}

fn network(name: &str, stack: &str, subnet: Option<&str>) -> Verb {
    let subnet = subnet.map(|subnet| Subnet {
        subnet: subnet.to_owned(),
        ..Subnet::default()
    });
    let spec = NetworkSpec {
        name: name.to_owned(),
        labels: [(STACK_LABEL.to_owned(), stack.to_owned())].into(),
        subnets: subnet.into_iter().collect(),
        ..NetworkSpec::default()
    };
    Verb::CreateNetwork(CreateNetwork { spec: Some(spec) })
}

fn update(
    swarm: &Swarm,
    name: &str,
    edit: impl FnOnce(&mut UpdateService, &mut ServiceSpec),
) -> Verb {
    let found = swarm.service(name);
    let mut verb = UpdateService {
        service: name.to_owned(),
        version: found.meta().version,
        ..UpdateService::default()
    };
    let mut spec = found.spec.unwrap();
    edit(&mut verb, &mut spec);
    verb.spec = Some(spec);
    Verb::UpdateService(verb)
}

fn scale(service: &str, replicas: u64) -> Verb {
    let service = service.to_owned();
    Verb::ScaleService(ScaleService { service, replicas })
}

fn grant(swarm: &mut Swarm, edit: impl FnOnce(&mut StackGrant)) -> Vec<String> {
    let mut grant = swarm.world.stack_grant("shop");
    edit(&mut grant);
    let verb = SetGrant {
        grant: Some(grant),
        replaces: None,
    };
    swarm.ok(Verb::SetGrant(verb)).warnings
}

/// Makes a write as the deployer of `shop`.
#[track_caller]
fn allowed(swarm: &mut Swarm, verb: Verb) {
    let deployer = rights(ContextRole::Deployer, &["shop"], &[]);
    assert_eq!(deployer.check_write(&swarm.world, &verb), Ok(()));
    swarm.ok(verb);
}

/// Asserts that the deployer of `shop` is refused with these words in the message or the hint.
#[track_caller]
fn refused(swarm: &Swarm, verb: &Verb, words: &str) {
    let deployer = rights(ContextRole::Deployer, &["shop"], &[]);
    let error = deployer.check_write(&swarm.world, verb).unwrap_err();
    assert_eq!(error.code(), skep_proto::Code::Permission);
    assert!(
        format!("{}; {}", error.message, error.hint).contains(words),
        "{error:?}"
    );
}

#[test]
fn rollbacks_and_revisions_are_authorised_by_result() {
    let mut swarm = Swarm::founded();
    swarm.ok(secret("shop_key", "shop"));
    swarm.ok(create(service("shop_web", "shop", |spec| {
        mount(spec, MountType::Bind, "/etc");
        task(spec)
            .container
            .as_mut()
            .unwrap()
            .secrets
            .push(FileReference {
                name: "shop_key".to_owned(),
                target: "key".to_owned(),
                ..FileReference::default()
            });
    })));
    let stored = swarm.world.secret_named("shop_key").unwrap();
    let mut content = UpdateFile {
        kind: Kind::Secret.into(),
        reference: "shop_key".to_owned(),
        version: stored.meta().version,
        spec: Some(FileSpec {
            data: b"other".to_vec(),
            ..stored.file().clone()
        }),
        keep_services: false,
    };
    refused(
        &swarm,
        &Verb::UpdateFile(content.clone()),
        "mounts the host path /etc",
    );
    content.keep_services = true;
    refused(
        &swarm,
        &Verb::UpdateFile(content.clone()),
        "mounts the host path /etc",
    );
    allowed(&mut swarm, scale("shop_web", 2));

    swarm.ok(update(&swarm, "shop_web", |_, spec| {
        task(spec).container.as_mut().unwrap().mounts.clear()
    }));
    let rollback = update(&swarm, "shop_web", |verb, _| verb.rollback = true);
    refused(&swarm, &rollback, "this needs the role operator");

    // Not even an administrator overwrites it on behalf of another stack.
    let mut for_pay = content.clone();
    let labels = &mut for_pay.spec.as_mut().unwrap().labels;
    labels.insert(STACK_LABEL.to_owned(), "pay".to_owned());
    assert!(
        swarm
            .err(Verb::UpdateFile(for_pay))
            .hint
            .ends_with("skep stack adopt pay secret shop_key")
    );
    allowed(&mut swarm, Verb::UpdateFile(content));
}

#[test]
fn labels_and_names_cannot_reach_another_stack() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(service("pay_web", "pay", |_| ())));
    refused(
        &swarm,
        &secret("pay_db-password", "shop"),
        "is reserved for the stack pay",
    );
    let by_prefix = rights(ContextRole::Deployer, &[], &["tmp-"]);
    let may = |spec| by_prefix.check_write(&swarm.world, &create(spec)).is_ok();
    assert!(may(service("tmp-1_web", "tmp-1", |_| ())));
    assert!(!may(service("tmp-reader", "pay", |_| ())));
    for (secret, is_allowed) in [("tmp-key", true), ("db", false)] {
        let mut spec = spec("tmp-reader");
        let kept = serde_json::json!({"object": {"envFrom": [{"secretRef": {"name": secret}}]}});
        spec.labels
            .insert(KUBE_OBJECT_LABEL.to_owned(), kept.to_string());
        assert_eq!(may(spec), is_allowed, "{secret}");
    }
    let viewer = rights(ContextRole::Viewer, &[], &[]);
    let bound = create(service("web", "shop", |spec| {
        mount(spec, MountType::Bind, "/")
    }));
    for (verb, role) in [
        (bound, "role operator"),
        (create(spec("web")), "role deployer"),
    ] {
        assert!(
            viewer
                .check_write(&swarm.world, &verb)
                .unwrap_err()
                .hint
                .contains(role)
        );
    }
}

#[test]
fn a_volume_stays_with_its_stack_until_an_operator_transfers_it() {
    let mut swarm = Swarm::founded();
    swarm.put(node("n1"));
    let mounting = |name, stack, source| {
        create(service(name, stack, |s| {
            mount(s, MountType::Volume, source)
        }))
    };
    allowed(&mut swarm, mounting("shop_db", "shop", "shop_eu_data"));
    swarm.decide();
    let error = swarm.err(mounting("shop_eu_db", "shop_eu", "shop_eu_data"));
    assert_eq!(
        error.message,
        "volume shop_eu_data belongs to the stack shop"
    );
    swarm.ok(Verb::SetOwner(SetOwner {
        kind: Kind::Volume.into(),
        reference: "shop_eu_data".to_owned(),
        stack: "shop_eu".to_owned(),
    }));
    swarm.ok(mounting("shop_eu_db", "shop_eu", "shop_eu_data"));
    swarm.decide();
    assert_eq!(
        swarm.world.volume("shop_eu_data").unwrap().owner_stack(),
        "shop_eu"
    );
    for source in ["shop_eu_data", "shop_eu_new", "shop_{{.Service.Name}}"] {
        refused(
            &swarm,
            &mounting("shop_reader", "shop", source),
            "is not in the scope",
        );
    }
    allowed(
        &mut swarm,
        mounting("shop_reader", "shop", "shop_data-{{.Task.Slot}}"),
    );
}

#[test]
fn host_ports_and_subnets_are_denied() {
    let mut swarm = Swarm::founded();
    let mut host = node("n1");
    host.description.get_or_insert_default().host_use = Some(HostUse {
        tcp_ports: vec![5432, 30_000],
        udp_ports: Vec::new(),
        routes: vec!["192.168.7.1/32".to_owned()],
    });
    swarm.put(host);
    let publishing = |port| create(service("shop_web", "shop", |spec| publish(spec, port)));
    for (port, why) in [
        (22, "used for SSH"),
        (7946, "Skep uses it"),
        (5432, "is listening on it"),
    ] {
        refused(&swarm, &publishing(port), why);
    }
    allowed(&mut swarm, publishing(0));
    swarm.decide();
    assert_eq!(swarm.service("shop_web").ports[0].published_port, 30_001);
    refused(
        &swarm,
        &network("shop_a", "shop", Some("192.168.7.0/29")),
        "has a route to 192.168.7.1/32",
    );
    refused(
        &swarm,
        &network("shop_a", "shop", Some("203.0.113.0/24")),
        "is not a private range",
    );
    allowed(&mut swarm, network("shop_a", "shop", Some("172.28.0.0/16")));
}

#[test]
fn grant_restricts_only_new_settings() {
    let mut swarm = Swarm::founded();
    swarm.ok(network("pay_default", "pay", None));
    swarm.ok(network("proxy", "edge", None));
    swarm.ok(create(service("pay_db", "pay", |spec| {
        join(spec, "pay_default", "db")
    })));
    for (alias, why) in [
        ("db", "belongs to service pay_db"),
        ("api.example.test", "contains a dot"),
    ] {
        refused(
            &swarm,
            &create(service("shop_x", "shop", |s| join(s, "pay_default", alias))),
            why,
        );
    }
    let web = service("shop_web", "shop", |spec| {
        publish(spec, 80);
        join(spec, "pay_default", "web");
    });
    allowed(&mut swarm, create(web));
    grant(&mut swarm, |grant| {
        (grant.ports, grant.networks) = (Some(PortList::default()), Some(NameList::default()))
    });
    type Edit = fn(&mut ServiceSpec);
    let edits: [(Edit, &str); 4] = [
        (
            |spec| publish(spec, 81),
            "skep stack grant shop --port-add 81",
        ),
        (
            |spec| join(spec, "proxy", "web"),
            "skep stack grant shop --network-add proxy",
        ),
        (
            |spec| task(spec).placement.get_or_insert_default().priority = 5,
            "skep stack grant shop --priority 5",
        ),
        (
            |spec| {
                let prometheus = PrometheusMeasure {
                    url: "http://127.0.0.1:9090".to_owned(),
                    query: "up".to_owned(),
                    per_task: 1.0,
                    ..PrometheusMeasure::default()
                };
                let scaling = spec.scaling.get_or_insert_default();
                (scaling.min, scaling.max, scaling.prometheus) = (1, 2, Some(prometheus));
            },
            "skep stack grant shop --prometheus-add http://127.0.0.1:9090",
        ),
    ];
    for (edit, command) in edits {
        refused(
            &swarm,
            &update(&swarm, "shop_web", |_, spec| edit(spec)),
            command,
        );
    }
    grant(&mut swarm, |grant| {
        grant.ports = Some(PortList {
            ranges: vec![PortRange {
                first: 81,
                last: 82,
            }],
        });
        grant.networks = Some(NameList {
            names: vec!["proxy".to_owned()],
        });
        (grant.priority, grant.prometheus) = (5, vec!["http://127.0.0.1:9090/".to_owned()]);
    });
    for (edit, _) in edits {
        let verb = update(&swarm, "shop_web", |_, spec| edit(spec));
        allowed(&mut swarm, verb);
    }
}

#[test]
fn quota_blocks_growth_but_stops_no_tasks() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(service("shop_web", "shop", |_| ())));
    swarm.ok(scale("shop_web", 5));
    let warnings = grant(&mut swarm, |grant| grant.replicas = Some(3));
    assert!(warnings[0].starts_with("stack shop already uses 5 of its quota replicas=3"));
    refused(
        &swarm,
        &scale("shop_web", 6),
        "skep stack grant shop --replicas 6",
    );
    allowed(&mut swarm, scale("shop_web", 4));
    let notes = crate::explain::explain(&swarm.world, "shop", swarm.now)
        .unwrap()
        .notes;
    assert!(
        notes[0].ends_with("skep stack grant shop --replicas MORE"),
        "{notes:?}"
    );

    grant(&mut swarm, |grant| {
        (grant.replicas, grant.limit_memory_bytes) = (None, Some(1 << 30))
    });
    refused(
        &swarm,
        &scale("shop_web", 5),
        "requires that every container sets --limit-memory",
    );
    let limited = |memory_bytes| {
        create(service("shop_db", "shop", |spec| {
            let resources = task(spec).resources.get_or_insert_default();
            resources.limits.get_or_insert_default().memory_bytes = memory_bytes;
        }))
    };
    refused(
        &swarm,
        &limited(2 << 30),
        "limit-memory=1GiB of stack shop: total usage would be 2GiB",
    );
    allowed(&mut swarm, limited(1 << 30));
}

#[test]
fn ownerless_legacy_object_belongs_to_labelled_stack() {
    let mut swarm = Swarm::founded();
    swarm.put(crate::testing::service(
        "s1",
        service("shop_web", "shop", |_| ()),
        1,
    ));
    assert_eq!(swarm.service("shop_web").meta().owner, None);
    allowed(&mut swarm, scale("shop_web", 2));
    assert_eq!(
        swarm.service("shop_web").meta().owner.as_deref(),
        Some("shop")
    );
    let relabel = update(&swarm, "shop_web", |_, spec| {
        *spec = of_stack(spec.clone(), "shop_web", "pay")
    });
    refused(&swarm, &relabel, "skep stack adopt");
    swarm.ok(relabel);
    refused(&swarm, &scale("shop_web", 3), "--role deployer --stack pay");
}

#[test]
fn leader_reauthorises_writes_against_its_own_state() {
    let mut swarm = Swarm::founded();
    let context = ContextGrant {
        name: "ci".to_owned(),
        role: ContextRole::Deployer.into(),
        stacks: vec!["shop".to_owned()],
        not_after_ns: i64::MAX,
        ..ContextGrant::default()
    };
    let asker = Asker {
        name: context.name.clone(),
        role: context.role,
        not_after_ns: context.not_after_ns,
        ..Asker::default()
    };
    swarm.ok(Verb::RecordContext(RecordContext {
        grant: Some(context),
    }));
    grant(&mut swarm, |grant| grant.replicas = Some(1));
    let request = WriteRequest {
        asker: Some(asker),
        verb: Some(create(service("shop_b", "shop", |_| ()))),
        ..WriteRequest::default()
    };
    let execute = |swarm: &Swarm| verbs::execute(&swarm.world, &request, swarm.now, Seed(99));
    assert!(execute(&swarm).is_ok());
    // Another write gets in between.
    allowed(&mut swarm, create(service("shop_a", "shop", |_| ())));
    assert!(
        execute(&swarm)
            .unwrap_err()
            .message
            .contains("exceeds the quota replicas=1")
    );
}
