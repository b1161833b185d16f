//! Tests of the migration from a Docker Swarm's API objects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::import::plan::{DockerObjects, ExistingNames, ImportPlan, plan_import};

fn there() -> DockerObjects {
    let service = |name: &str, secrets: Value| {
        json!({
            "ID": "s1", "Version": {"Index": 11}, "CreatedAt": "2026-01-01T00:00:00Z",
            "Spec": {
                "Name": name,
                "Labels": {"com.docker.stack.namespace": "shop"},
                "TaskTemplate": {
                    "ContainerSpec": {
                        "Image": "nginx:1", "Isolation": "default", "Init": false,
                        "Privileges": {"CredentialSpec": null, "SELinuxContext": null},
                        "Secrets": secrets,
                        "Configs": [{"File": {"Name": "/a", "UID": "0", "GID": "0", "Mode": 292},
                                     "ConfigID": "c1", "ConfigName": "site"}],
                        "Flavour": "new"
                    },
                    "Networks": [{"Target": "n1", "Aliases": ["web"]}],
                    "Runtime": "container", "ForceUpdate": 3
                },
                "Mode": {"Replicated": {"Replicas": 2}}
            },
            "Endpoint": {"Spec": {}}
        })
    };
    let file = |name: &str, data: Value| json!({"ID": "f1", "Spec": {"Name": name, "Labels": {"a b": "c"}, "Data": data}});
    let key = json!([{"File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292},
                      "SecretID": "x1", "SecretName": "shop_key"}]);
    DockerObjects {
        services: vec![
            service("shop_web", key),
            service("old", json!([])),
            service("Plain", json!([])),
        ],
        configs: vec![
            file("site", json!("aGk=")),
            file("bad", json!("%")),
            file("kept", json!("aGk=")),
        ],
        secrets: vec![
            file("shop_key", Value::Null),
            file("unused", Value::Null),
            file("there", Value::Null),
        ],
        networks: vec![
            json!({"Id": "n1", "Name": "shop_back", "Scope": "swarm", "Driver": "overlay", "Labels": null,
                   "IPAM": {"Driver": "default", "Config": [{"Subnet": "172.30.0.0/16", "Gateway": "172.30.0.1"}]},
                   "Options": {"com.docker.network.driver.overlay.vxlanid_list": "4097", "encrypted": ""}}),
            json!({"Id": "n2", "Name": "ingress", "Scope": "swarm", "Driver": "overlay", "Ingress": true}),
            json!({"Id": "n3", "Name": "bridge", "Scope": "local", "Driver": "bridge"}),
        ],
        nodes: vec![
            json!({"Spec": {"Role": "manager", "Availability": "drain", "Labels": {"zone": "eu", "disk": "ssd", "rack": "1"}},
                   "Description": {"Hostname": "A"}, "Status": {"State": "ready"}}),
            json!({"Spec": {"Labels": {"zone": "us"}}, "Description": {"Hostname": "gone"}}),
        ],
    }
}

fn planned() -> ImportPlan {
    let names =
        |names: &[&str]| -> BTreeSet<String> { names.iter().map(|n| (*n).into()).collect() };
    let labels = [("zone", "eu"), ("rack", "2")];
    let labels = labels.map(|(k, v)| (k.to_owned(), v.to_owned()));
    let here = ExistingNames {
        services: names(&["old"]),
        configs: names(&["kept"]),
        secrets: names(&["there"]),
        networks: BTreeSet::new(),
        nodes: BTreeMap::from([("a".to_owned(), labels.into())]),
    };
    plan_import(&there(), &here)
}

#[test]
fn only_missing_objects_are_created() {
    let plan = planned();
    let services: Vec<&str> = plan.services.iter().map(|s| s.name.as_str()).collect();
    assert_eq!(services, ["shop_web", "Plain"]);
    let configs: Vec<&str> = plan.configs.iter().map(|c| c.name.as_str()).collect();
    assert_eq!(
        (configs, &plan.configs[0].data[..]),
        (vec!["site"], &b"hi"[..])
    );
    assert_eq!(
        plan.present,
        [
            "config kept",
            "node A zone=eu",
            "service old",
            "secret there"
        ]
    );
    assert_eq!(
        plan.labels["A"],
        BTreeMap::from([("disk".into(), "ssd".into())])
    );
    let refused: Vec<&str> = plan.refused.iter().map(|e| e.field.as_str()).collect();
    assert_eq!(refused, ["config bad"]);
    let web = &plan.services[0];
    assert_eq!(plan.missing_secrets(web), ["shop_key"]);
    assert!(plan.missing_secrets(&plan.services[1]).is_empty());
    let container = web.container().unwrap();
    let file = &container.secrets[0];
    assert_eq!(
        (&*file.id, &*file.name),
        ("", "shop_key"),
        "ids are the other swarm's"
    );
    assert_eq!(&*container.configs[0].id, "");
    assert_eq!(web.replicas(), 2);
    let network = &plan.networks[0];
    assert_eq!((plan.networks.len(), &*network.name), (1, "shop_back"));
    assert_eq!(&*network.subnets[0].subnet, "172.30.0.0/16");
    assert_eq!(network.options.len(), 1, "its number was the other swarm's");
    let on = &web.task.as_ref().unwrap().networks[0];
    assert_eq!((&*on.network, &*on.aliases[0]), ("shop_back", "web"));
}

#[test]
fn differences_are_reported() {
    let remarks = planned().remarks.into_lines();
    for words in [
        "node A: has availability drain in the Docker Swarm",
        "node A: keeps its label rack=2; the value in the Docker Swarm is 1",
        "node gone: has not joined this swarm",
        "service shop_web, service Plain: Spec.TaskTemplate.ContainerSpec.Flavour is left out",
    ] {
        assert!(
            remarks.iter().any(|r| r.starts_with(words)),
            "{words}: {remarks:#?}"
        );
    }
    assert_eq!(remarks.len(), 4, "{remarks:#?}");
}

#[test]
fn secret_is_read_where_it_is_mounted() {
    let secrets = planned().secrets;
    assert_eq!(
        secrets[0].command,
        "docker exec $(docker ps -q -f label=com.docker.swarm.service.name=shop_web | head -n 1) \
         cat /run/secrets/key | skep secret create --label 'a b=c' shop_key -"
    );
    assert_eq!(
        secrets[1].command,
        "skep secret create --label 'a b=c' unused FILE"
    );
}

#[test]
fn malformed_listings_do_not_panic() {
    for odd in [
        json!(null),
        json!(1),
        json!([]),
        json!({"Spec": 1}),
        json!({"Spec": {"TaskTemplate": []}}),
    ] {
        let all = || vec![odd.clone()];
        let there = DockerObjects {
            services: all(),
            configs: all(),
            secrets: all(),
            networks: all(),
            nodes: all(),
        };
        let _ = plan_import(&there, &ExistingNames::default());
    }
}
