//! Tests of `skep volume` against the fake manager.

use skep_proto::v1::volume_copy::State;
use skep_proto::v1::{
    NodeVolumes, SwarmVolume, Volume, VolumeCopy, VolumeKind, VolumeOwner, VolumeUse,
};

use super::fake::Host;
use crate::cli::Exit;

fn volume(name: &str, size: i64, uses: &[(&str, u64)]) -> Volume {
    let used = |(service, slot): &(&str, u64)| VolumeUse {
        container_name: "by-hand".into(),
        service_name: (*service).to_owned(),
        slot: *slot,
        ..VolumeUse::default()
    };
    Volume {
        name: name.into(),
        driver: "local".into(),
        size_bytes: Some(size),
        uses: uses.iter().map(used).collect(),
        ..Volume::default()
    }
}

async fn host() -> Host {
    let host = Host::start().await;
    let node = |name: &str, volumes: Vec<Volume>, error: &str| NodeVolumes {
        node_id: format!("{name}-id"),
        hostname: name.into(),
        volumes,
        error: error.into(),
    };
    host.state().volumes = vec![
        node("beta", vec![volume("data", 1 << 20, &[("web", 0)])], ""),
        node("gone", Vec::new(), "the node is not connected"),
        node(
            "alpha",
            vec![
                volume("db-1", 5 << 20, &[("db", 1), ("db", 1), ("", 0)]),
                volume("data", 3 << 20, &[]),
            ],
            "",
        ),
    ];
    host
}

#[tokio::test]
async fn volumes_are_listed_with_their_users_and_silent_nodes_are_named() {
    let host = host().await;
    let said = host.skep("volume ls --size").await;
    assert_eq!(said.exit, Exit::Ok, "{}", said.err);
    insta::assert_snapshot!(said.out, @r"
    DRIVER    VOLUME NAME   NODE      USED BY         SIZE
    local     data          alpha                     3MiB
    local     data          beta      web             1MiB
    local     db-1          alpha     by-hand, db.1   5MiB
    ");
    assert!(said.err.contains("gone") && said.err.contains("not connected"));
    let said = host.skep("volume ls -q").await;
    assert_eq!(said.out, "alpha/data\nbeta/data\ndb-1\n");
}

#[tokio::test]
async fn volume_is_found_by_name_if_unambiguous() {
    let host = host().await;
    let said = host
        .skep("volume inspect --format {{.Node.Hostname}} db-1")
        .await;
    assert_eq!(said.out, "alpha\n");
    let said = host.skep("volume inspect data").await;
    assert_eq!(said.exit, Exit::Failed);
    assert!(said.err.contains("beta/data"), "{}", said.err);
    let said = host.skep("volume rm nothing").await;
    assert!(said.err.contains("no such volume: nothing"), "{}", said.err);
    assert!(said.err.contains("gone"), "it may be there: {}", said.err);
    let said = host.skep("volume rm --force nothing").await;
    assert_eq!((said.exit, said.out.as_str()), (Exit::Ok, ""));
}

#[tokio::test]
async fn a_backup_needs_a_volume_and_a_restore_a_backup() {
    let host = host().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("x.backup").display().to_string();
    let said = host
        .skep(&format!("volume backup --no-encryption nothing {file}"))
        .await;
    assert!(said.err.contains("no such volume"), "{}", said.err);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    std::fs::write(&file, "something else").unwrap();
    let said = host.skep(&format!("volume restore db-1 {file}")).await;
    assert!(
        said.err.contains("x.backup is not a backup of a volume"),
        "{}",
        said.err
    );
}

/// Returns a host whose stopped service has its volume on a node that is down, and an outdated copy.
async fn host_with_a_lost_copy() -> Host {
    let host = Host::start().await;
    let copies = [
        ("alpha", State::Outdated, ""),
        ("beta", State::Current, "it is down"),
    ];
    let record = SwarmVolume {
        name: "shop_data".into(),
        kind: VolumeKind::Single.into(),
        stack: "shop".into(),
        service_name: "shop_db".into(),
        copies: Vec::from(copies.map(|(node, state, _)| VolumeCopy {
            node_id: format!("{node}-id"),
            hostname: node.into(),
            state: state.into(),
            ..VolumeCopy::default()
        })),
        ..SwarmVolume::default()
    };
    host.state().volumes = Vec::from(copies.map(|(node, _, error)| NodeVolumes {
        node_id: format!("{node}-id"),
        hostname: node.into(),
        volumes: vec![Volume {
            record: Some(record.clone()),
            owner: VolumeOwner::Stopped.into(),
            ..volume("shop_data", 1, &[])
        }],
        error: error.into(),
    }));
    host
}

#[tokio::test]
async fn a_bare_name_never_means_an_outdated_copy() {
    let host = host_with_a_lost_copy().await;
    insta::assert_snapshot!(host.skep("volume ls").await.out, @r"
    DRIVER    VOLUME NAME   NODE      USED BY   KIND      STATE                  STACK     OWNER
    local     shop_data     alpha               single    outdated               shop      shop_db (stopped)
    local     shop_data     beta                single    current, unreachable   shop      shop_db (stopped)
    ");
    let format = "{{.Node.Hostname}},{{.State}},{{.Unreachable}},{{.Owner.State}}";
    let said = host
        .skep(&format!("volume inspect -f {format} shop_data"))
        .await;
    assert_eq!(said.out, "beta,current,true,stopped\n", "{}", said.err);
    let said = host.skep("volume move shop_data gamma").await;
    assert!(
        said.err.contains("on beta cannot be reached: it is down"),
        "{}",
        said.err
    );
    let said = host.skep("volume rm shop_data").await;
    assert_eq!(said.exit, Exit::Failed);
    assert!(
        said.err.contains("alpha/shop_data, beta/shop_data"),
        "{}",
        said.err
    );
}

#[tokio::test]
async fn prune_keeps_recorded_copies_and_names_their_owners() {
    let host = host_with_a_lost_copy().await;
    let said = host.skep("volume prune --all --force").await;
    assert_eq!(
        (said.exit, said.out.as_str()),
        (Exit::Ok, ""),
        "{}",
        said.err
    );
    for words in [
        "Keeping alpha/shop_data, an outdated copy",
        "belongs to the stopped service shop_db; to remove it: skep volume rm beta/shop_data",
    ] {
        assert!(said.err.contains(words), "{}", said.err);
    }
}
