//! Decoders of this crate as functions of untrusted bytes, for the fuzzer. No part of the API.
//!
//! Each panics if a guarantee of its decoder does not hold.

use std::path::Path;
use std::sync::LazyLock;

use bytes::Bytes;
use simple_dns::Packet;
use skep_proto::v1::{Backends, BackendsKey, Endpoint, HostNetwork, NetworkTables, Subnet};

use crate::images::digest::{Digest, Hasher};
use crate::images::manifest::{self, ImageDescription};
use crate::network::names::index::{NameIndex, QuerySource};
use crate::network::names::response::{Reply, handle_query};
use crate::network::tables::Tables;
use crate::volumes::unpack::{self, UnpackDirs};

/// Two networks with a service on each; the second one is internal.
static INDEX: LazyLock<NameIndex> = LazyLock::new(|| {
    let networks = ["back", "inner"].map(|name| HostNetwork {
        id: name.into(),
        name: name.into(),
        subnets: vec![Subnet {
            subnet: "10.0.2.0/24".into(),
            gateway: "10.0.2.1".into(),
            ..Subnet::default()
        }],
        internal: name == "inner",
        ..HostNetwork::default()
    });
    let tasks = (3..200_u8).map(|place| Endpoint {
        task_id: format!("id{place}"),
        name: format!("web.{place}"),
        addrs: vec![format!("10.0.2.{place}"), format!("fd00::{place}")],
        ready: true,
        ..Endpoint::default()
    });
    let backends = ["back", "inner"].map(|network| Backends {
        key: Some(BackendsKey {
            network_id: network.into(),
            service_id: "s".into(),
        }),
        service_name: "web".into(),
        virtual_addrs: vec!["10.0.2.2".into()],
        endpoints: tasks.clone().collect(),
        ..Backends::default()
    });
    let mut tables = Tables::default();
    let told = tables.apply_change(NetworkTables {
        full: true,
        networks: networks.into(),
        backends: backends.into(),
        ..NetworkTables::default()
    });
    assert_eq!(told, Ok(()));
    let mut index = NameIndex::default();
    index.update(tables);
    index
});

/// Answers a DNS message. The answer has to fit the protocol's sizes, and gets no answer itself.
pub fn dns(data: &[u8]) {
    for (network, is_udp) in [("back", true), ("back", false), ("inner", true)] {
        let asker = QuerySource {
            network,
            addr: [10, 0, 2, 3].into(),
        };
        if let Reply::Answer(answer) = handle_query(&INDEX, asker, data, is_udp) {
            let bytes_max = if is_udp { 4096 } else { 65_535 };
            assert!(answer.len() <= bytes_max, "{} bytes", answer.len());
            assert_eq!(answer.get(..2), data.get(..2), "the id is the query's");
            let parsed = Packet::parse(&answer);
            assert!(parsed.is_ok(), "{:?}", parsed.err());
            assert_eq!(handle_query(&INDEX, asker, &answer, is_udp), Reply::Nothing);
        }
    }
}

/// Parses the JSON documents of an image, which a zero byte separates.
pub fn image(data: &[u8]) {
    let mut image = ImageDescription::default();
    for document in data.split(|byte| *byte == 0) {
        let mut hasher = Hasher::default();
        hasher.update(document);
        let digest = hasher.finish();
        assert_eq!(Digest::parse(&digest.to_string()).as_ref(), Some(&digest));
        let listed = manifest::build_index(&digest, document);
        assert!(serde_json::from_str::<serde_json::Value>(&listed).is_ok());
        let document = Bytes::copy_from_slice(document);
        match image.add_manifest_or_config(digest, document, "x86_64") {
            Ok(Some(_)) => {}
            Ok(None) => {
                let _ = image.supports_architecture("x86_64");
                break;
            }
            Err(_) => break,
        }
    }
    assert!(image.manifests.len() <= 3);
}

/// Bytes of a tar header, and where its checksum is in them.
const TAR_HEADER: usize = 512;
const TAR_CHECKSUM: std::ops::Range<usize> = 148..156;

/// Returns a tar archive with the right checksums, without which each change is refused.
pub fn checksummed(data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    for header in data.chunks_exact_mut(TAR_HEADER) {
        if header.get(257..262) != Some(b"ustar") {
            continue;
        }
        if let Some(sum) = header.get_mut(TAR_CHECKSUM) {
            sum.fill(b' ');
        }
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        if let Some(field) = header.get_mut(TAR_CHECKSUM) {
            field.copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        }
    }
    data
}

/// Unpacks the archive of a volume into the folder `new`, after an earlier pass in `earlier`.
pub fn unpack(data: &[u8], new: &Path, earlier: &Path) {
    let Ok(archive) = zstd::encode_all(checksummed(data).as_slice(), 1) else {
        return;
    };
    let _ = unpack::unpack(archive.as_slice(), |_| {
        Ok(UnpackDirs {
            into: new.to_owned(),
            base: Some(earlier.to_owned()),
        })
    });
}
