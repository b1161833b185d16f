use skep_proto::Code;

use super::*;
use crate::state::cluster::LABELLED_TOKENS_MAX;

fn create(labels: &[(&str, &str)], rotate: bool, secret: char) -> Verb {
    let labels = labels
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Verb::CreateJoinToken(CreateJoinToken {
        role: Role::Worker.into(),
        labels: labels.collect(),
        rotate,
        secret: secret.to_string().repeat(25),
    })
}

fn remove(token: &str) -> Verb {
    Verb::RemoveJoinToken(RemoveJoinToken {
        token: token.to_owned(),
    })
}

fn ends_with(token: &LabelledToken, secret: char) -> bool {
    token.token.ends_with(&secret.to_string().repeat(25))
}

#[test]
fn one_token_per_role_and_label_set() {
    let mut swarm = Swarm::founded();
    let eu = [("zone", "eu")];
    let id = swarm.ok(create(&eu, false, 'a')).related;
    assert_eq!(swarm.ok(create(&eu, false, 'b')).related, id);
    assert!(ends_with(&swarm.cluster().labelled_tokens[0], 'a'));
    assert_eq!(swarm.ok(create(&eu, true, 'c')).related, id);
    assert!(ends_with(&swarm.cluster().labelled_tokens[0], 'c'));
    swarm.ok(create(&[("zone", "us")], false, 'd'));
    assert_eq!(swarm.cluster().labelled_tokens.len(), 2);

    swarm.ok(remove(&id[0][..10]));
    let left = swarm.cluster().labelled_tokens;
    assert_eq!(left.len(), 1);
    assert!(ends_with(&left[0], 'd'));
    assert_eq!(swarm.err(remove(&id[0])).code(), Code::NotFound);
    assert_eq!(swarm.err(remove("")).code(), Code::NotFound);
}

#[test]
fn incomplete_or_excess_tokens_are_rejected() {
    let mut swarm = Swarm::founded();
    assert_eq!(swarm.err(create(&[], false, 'a')).field, "labels");
    assert_eq!(swarm.err(create(&[("", "x")], false, 'a')).field, "labels");
    assert_eq!(swarm.err(create(&[("a", "x")], false, '-')).field, "secret");
    for n in 0..LABELLED_TOKENS_MAX {
        swarm.ok(create(&[("n", &n.to_string())], false, 'a'));
    }
    let refused = swarm.err(create(&[("n", "more")], false, 'a'));
    assert_eq!(refused.code(), Code::Exhausted);
}

#[test]
fn root_rotation_changes_token_secrets() {
    let mut swarm = Swarm::founded();
    for zone in ["eu", "us"] {
        swarm.ok(create(&[("zone", zone)], false, 'a'));
    }
    let one = swarm.cluster().root_ca.unwrap();
    let two = RootCa {
        previous_pem: one.cert_pem,
        cross_pem: b"-----BEGIN CERTIFICATE-----".to_vec(),
        ..root("two")
    };
    swarm.ok(Verb::RotateRootCa(RotateRootCa {
        join_tokens: Some(tokens(&two)),
        root_ca: Some(two.clone()),
        labelled_secrets: vec!["b".repeat(25), "c".repeat(25), "d".repeat(25)],
        ..RotateRootCa::default()
    }));
    let tokens = swarm.cluster().labelled_tokens;
    assert!(tokens.iter().all(|token| token.token.contains(&two.digest)));
    assert!(ends_with(&tokens[0], 'b') && ends_with(&tokens[1], 'c'));
}
