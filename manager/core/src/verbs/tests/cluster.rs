use skep_proto::Code;

use super::*;

fn update(swarm: &Swarm, edit: impl FnOnce(&mut UpdateCluster)) -> Verb {
    let mut verb = UpdateCluster {
        version: swarm.cluster().meta().version,
        ..UpdateCluster::default()
    };
    edit(&mut verb);
    Verb::UpdateCluster(verb)
}

#[test]
fn swarm_is_initialised_once_with_its_first_manager() {
    let mut swarm = Swarm::founded();
    let node = swarm.node(NODE);
    assert_eq!(node.role(), Role::Manager);
    assert_eq!(node.spec.unwrap().role(), Role::Manager);
    assert_eq!(swarm.cluster().spec.unwrap().name, "default");
    assert_eq!(
        swarm.err(Verb::InitCluster(init_cluster())).code(),
        Code::Exists
    );
}

#[test]
fn swarm_init_requires_root_ca_tokens_and_valid_ids() {
    type Break = fn(&mut InitCluster);
    let broken: [(&str, Break); 6] = [
        ("cluster", |v| v.cluster = None),
        ("node", |v| v.node = None),
        ("root_ca", |v| v.cluster.as_mut().unwrap().root_ca = None),
        ("join_tokens.worker", |v| {
            v.cluster
                .as_mut()
                .unwrap()
                .join_tokens
                .as_mut()
                .unwrap()
                .worker
                .clear()
        }),
        ("cluster.meta.id", |v| {
            v.cluster.as_mut().unwrap().meta = None
        }),
        ("node.meta.id", |v| {
            v.node.as_mut().unwrap().meta.as_mut().unwrap().id = "A/b".to_owned()
        }),
    ];
    for (field, breaks) in broken {
        let mut verb = init_cluster();
        breaks(&mut verb);
        let mut swarm = Swarm::default();
        assert_eq!(swarm.err(Verb::InitCluster(verb)).field, field);
    }
}

#[test]
fn root_ca_key_is_never_in_a_response() {
    let mut swarm = Swarm::default();
    let shown = swarm.ok(Verb::InitCluster(init_cluster()));
    let Some(object::Object::Cluster(cluster)) = shown.object.unwrap().object else {
        panic!()
    };
    assert!(cluster.root_ca.unwrap().key_pem.is_empty());
    assert!(!swarm.cluster().root_ca.unwrap().key_pem.is_empty());
}

#[test]
fn token_rotation_uses_the_prepared_secret() {
    let mut swarm = Swarm::founded();
    let before = swarm.cluster().join_tokens.unwrap();
    let error = swarm.err(update(&swarm, |v| v.rotate_worker_token = true));
    assert_eq!(error.field, "worker_token_secret");
    swarm.ok(update(&swarm, |v| {
        v.rotate_worker_token = true;
        v.worker_token_secret = "z".repeat(25);
        v.manager_token_secret = "ignored".to_owned();
    }));
    let after = swarm.cluster().join_tokens.unwrap();
    assert_eq!(
        after.worker,
        format!(
            "SWMTKN-1-{}-{}",
            swarm.cluster().root_ca.unwrap().digest,
            "z".repeat(25)
        )
    );
    assert_eq!(after.manager, before.manager);
}

#[test]
fn spec_update_checks_the_version() {
    let mut swarm = Swarm::founded();
    let change = update(&swarm, |v| {
        v.spec = Some(ClusterSpec {
            task_history_limit: Some(2),
            ..ClusterSpec::default()
        });
    });
    swarm.ok(change.clone());
    assert_eq!(swarm.cluster().spec.unwrap().task_history_limit, Some(2));
    assert_eq!(swarm.err(change).code(), Code::OutOfSequence);
    let bad = update(&swarm, |v| {
        v.spec = Some(ClusterSpec {
            name: "other".to_owned(),
            ..ClusterSpec::default()
        });
    });
    assert_eq!(swarm.err(bad).field, "name");
}

fn rotate(root_ca: RootCa, join_tokens: Option<JoinTokens>) -> Verb {
    Verb::RotateRootCa(RotateRootCa {
        root_ca: Some(root_ca),
        join_tokens,
        ..RotateRootCa::default()
    })
}

#[test]
fn two_phase_root_rotation_disconnects_no_node() {
    let mut swarm = Swarm::founded();
    let one = swarm.cluster().root_ca.unwrap();
    let two = RootCa {
        previous_pem: one.cert_pem.clone(),
        cross_pem: b"-----BEGIN CERTIFICATE-----".to_vec(),
        ..root("two")
    };
    let error = swarm.err(rotate(two.clone(), None));
    assert_eq!(
        error.field, "join_tokens.worker",
        "the old tokens name the old root"
    );
    let abrupt = swarm.err(rotate(root("two"), Some(tokens(&two))));
    assert_eq!(abrupt.code(), Code::Precondition);
    swarm.ok(rotate(two.clone(), Some(tokens(&two))));
    assert_eq!(swarm.cluster().join_tokens, Some(tokens(&two)));
    let three = RootCa {
        previous_pem: two.cert_pem.clone(),
        ..root("three")
    };
    let again = swarm.err(rotate(three.clone(), Some(tokens(&three))));
    assert_eq!(again.code(), Code::Precondition, "one exchange at a time");

    let last = RootCa {
        previous_pem: vec![],
        cross_pem: vec![],
        ..two
    };
    let early = swarm.err(rotate(last.clone(), None));
    assert!(early.message.starts_with("1 nodes do not trust"), "{early}");
    swarm.ok(Verb::CertificateIssued(CertificateIssued {
        node_id: NODE.to_owned(),
        not_after_ns: NOW,
        role: Role::Manager.into(),
        trust: trusted_roots_digest(&swarm.cluster()),
    }));
    swarm.ok(rotate(last.clone(), None));
    assert_eq!(swarm.cluster().root_ca, Some(last.clone()));
    let before = swarm.cluster();
    swarm.ok(rotate(last, None));
    assert_eq!(
        swarm.cluster(),
        before,
        "the same root again changes nothing"
    );
}

fn spec_with(autolock: bool) -> ClusterSpec {
    ClusterSpec {
        autolock,
        ..ClusterSpec::default()
    }
}

#[test]
fn unlock_key_follows_autolock_and_rotates_on_request() {
    let mut swarm = Swarm::founded();
    let key = |byte: u8| vec![byte; 32];
    let refused = swarm.err(update(&swarm, |v| v.rotate_unlock_key = true));
    assert!(
        refused.message.contains("autolock is not turned on"),
        "{refused}"
    );
    let refused = swarm.err(update(&swarm, |v| v.spec = Some(spec_with(true))));
    assert_eq!(refused.field, "unlock_key_secret");

    let on = |byte| {
        move |v: &mut UpdateCluster| {
            v.spec = Some(spec_with(true));
            v.unlock_key_secret = vec![byte; 32];
        }
    };
    let shown = swarm.ok(update(&swarm, on(1)));
    let Some(object::Object::Cluster(shown)) = shown.object.unwrap().object else {
        panic!()
    };
    assert!(shown.unlock_key.is_empty(), "it is in no answer");
    assert_eq!(swarm.cluster().unlock_key, key(1));
    // Autolock is on already, so the key is kept.
    swarm.ok(update(&swarm, on(2)));
    assert_eq!(swarm.cluster().unlock_key, key(1));
    swarm.ok(update(&swarm, |v| {
        v.rotate_unlock_key = true;
        v.unlock_key_secret = vec![3; 32];
    }));
    assert_eq!(swarm.cluster().unlock_key, key(3));
    swarm.ok(update(&swarm, |v| v.spec = Some(spec_with(false))));
    assert!(swarm.cluster().unlock_key.is_empty());
}
