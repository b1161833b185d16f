//! Contexts that the first version of Skep created: on a swarm of that time, which this version runs
//! on, they are an administrator's. The swarm is a backup that the first version made.

use std::path::Path;

use rcgen::{
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose,
    date_time_ymd,
};
use skep_proto::backup::{Decoder, Item};

use super::*;
use crate::identity::{FirstManagerOptions, restore};

const BACKUP: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../tests/format-1/swarm.backup"
);

/// Restores the backup on one host, and serves it.
async fn restored() -> Lab {
    let mut decoder = Decoder::default();
    decoder.push(&std::fs::read(Path::new(BACKUP)).unwrap());
    let (mut head, mut world) = (BackupHead::default(), World::default());
    while let Some(item) = decoder.next_item().unwrap() {
        match item {
            Item::Head(found) => head = found,
            Item::Object(object) => world.load(Record {
                record: Some(skep_proto::v1::record::Record::Object(*object)),
            }),
        }
    }
    let made = restore(&head, world, FirstManagerOptions::default()).unwrap();
    let founding = BootstrappedSwarm {
        cluster_id: head.cluster_id,
        node_id: made.node_id,
        cert_pem: made.cert_pem,
        key_pem: made.key_pem,
        root_pem: made.root_pem,
        request: WriteRequest::default(),
    };
    lab_of(founding, made.world).await
}

/// Issues a certificate as the first version did: nothing in the state knows of it. The texts in it are
/// written out here, so that they stay those of that time.
fn context(lab: &Lab, name: &str) -> Credentials {
    let world = lab.memory.world();
    let root = world.cluster().unwrap().root_ca.clone().unwrap();
    let text = |pem: &[u8]| String::from_utf8(pem.to_vec()).unwrap();
    let key = KeyPair::from_pem(&text(&root.key_pem)).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&text(&root.cert_pem), key).unwrap();

    let mut params = CertificateParams::default();
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, lab.founding.cluster_id.as_str());
    subject.push(DnType::OrganizationalUnitName, "swarm-operator");
    subject.push(DnType::CommonName, name);
    params.distinguished_name = subject;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.not_before = date_time_ymd(2026, 1, 1);
    params.not_after = date_time_ymd(2046, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap().pem();
    let key = key.serialize_pem();
    let root = &lab.founding.root_pem;
    Credentials::from_pem(certificate.as_bytes(), key.as_bytes(), root).unwrap()
}

#[tokio::test]
async fn legacy_context_keeps_all_rights_until_revoked() {
    let lab = restored().await;
    assert!(lab.memory.world().cluster().unwrap().contexts.is_empty());
    let mut ann = lab.connected(context(&lab, "ann")).await;
    let mut bob = lab.connected(context(&lab, "bob")).await;

    // An administrator alone may do each of these.
    ann.get_unlock_key(UnlockKeyRequest {}).await.unwrap();
    ann.audit(AuditRequest::default()).await.unwrap();
    let cluster = GetRequest {
        kind: Kind::Cluster.into(),
        reference: "default".to_owned(),
        ..GetRequest::default()
    };
    let shown = ann.get(cluster.clone()).await.unwrap().into_inner();
    let Some(object::Object::Cluster(shown)) = shown.object else {
        panic!("another object");
    };
    assert!(shown.join_tokens.is_some());
    ann.write(create("made-by-ann")).await.unwrap();

    lab.revoke("ann").await;
    let refused = Error::from(ann.get(cluster.clone()).await.unwrap_err());
    assert_eq!(refused.message, "the context ann was revoked");
    bob.get(cluster).await.unwrap();
}
