//! Documents that describe an image. An index names a manifest for each platform, a manifest the
//! configuration and the layers as they are stored, and the configuration the same layers
//! uncompressed. Engines with the containerd image store identify an image by the digest of its
//! index or manifest, others by that of its configuration.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;

use super::digest::{Digest, Hasher};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// Maximum documents of one image: index, manifest and configuration.
const DOCUMENTS_MAX: usize = 3;

#[derive(Deserialize)]
struct ManifestDocument {
    manifests: Option<Vec<Descriptor>>,
    layers: Option<Vec<Descriptor>>,
    rootfs: Option<RootFs>,
    #[serde(default)]
    architecture: String,
}

/// Field of a manifest that names the configuration. It is read separately, because a configuration
/// has a field of this name too, of any content and size.
#[derive(Deserialize)]
struct Manifest {
    config: Config,
}

#[derive(Deserialize)]
struct Config {
    digest: String,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: Option<u64>,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    architecture: String,
    #[serde(default)]
    variant: String,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Vec<String>,
}

/// An image as its documents describe it.
#[derive(Debug, Default)]
pub struct ImageDescription {
    /// The index and the manifest, if the image was named by one of them.
    pub manifests: Vec<(Digest, Bytes)>,
    /// The configuration, once it has been read.
    pub config: Option<(Digest, Bytes)>,
    /// Architecture of the image's programs; empty if it names none.
    pub architecture: String,
    /// Digests of the uncompressed layers.
    pub layers: Vec<Digest>,
    /// Digests of the layers as they are stored, usually compressed.
    pub stored: Vec<Digest>,
    /// Sizes of the stored layers, bytes, as far as the manifest names them.
    pub sizes: BTreeMap<Digest, u64>,
}

impl ImageDescription {
    /// Reads the next document. Returns the digest of the one that follows; `None` after the last.
    /// `machine` is the kernel's name (`uname -m`) for the architecture that runs the image.
    pub fn add_manifest_or_config(
        &mut self,
        digest: Digest,
        data: Bytes,
        machine: &str,
    ) -> Result<Option<Digest>, String> {
        if self.manifests.len() >= DOCUMENTS_MAX {
            return Err("the image's manifests form a cycle".to_owned());
        }
        let read: ManifestDocument = serde_json::from_slice(&data)
            .map_err(|e| format!("cannot parse manifest or config {digest}: {e}"))?;
        let unnamed =
            || format!("manifest or config {digest} references a blob without a sha256 digest");
        if let Some(rootfs) = read.rootfs {
            let layers = rootfs.diff_ids.iter().map(|layer| Digest::parse(layer));
            self.layers = layers.collect::<Option<_>>().ok_or_else(unnamed)?;
            if !self.manifests.is_empty() && self.layers.len() != self.stored.len() {
                return Err("the image's manifest and config list different layers".to_owned());
            }
            self.config = Some((digest, data));
            self.architecture = read.architecture;
            return Ok(None);
        }
        let next = match (&read.manifests, &read.layers) {
            (Some(manifests), _) => select_manifest(manifests, machine).map(|m| m.digest.clone()),
            (None, Some(layers)) => {
                let stored = layers.iter().map(|layer| Digest::parse(&layer.digest));
                self.stored = stored.collect::<Option<_>>().ok_or_else(unnamed)?;
                let sizes = self.stored.iter().cloned().zip(layers);
                let sizes = sizes.filter_map(|(digest, layer)| Some((digest, layer.size?)));
                self.sizes = sizes.collect();
                let manifest = serde_json::from_slice::<Manifest>(&data).ok();
                manifest.map(|manifest| manifest.config.digest)
            }
            (None, None) => None,
        };
        let next =
            next.ok_or_else(|| format!("the image has no variant for architecture {machine}"))?;
        let next = Digest::parse(&next).ok_or_else(unnamed)?;
        self.manifests.push((digest, data));
        Ok(Some(next))
    }

    /// Whether a kernel of architecture `machine` runs the image's programs natively.
    pub fn supports_architecture(&self, machine: &str) -> bool {
        let (own, _) = oci_architecture(machine);
        let wanted = self.architecture.as_str();
        wanted.is_empty() || wanted == own || (own, wanted) == ("amd64", "386")
    }
}

/// Maps the kernel's architecture name to the one in images, and its newest variant.
fn oci_architecture(machine: &str) -> (&str, u32) {
    match machine {
        "x86_64" => ("amd64", 1),
        "aarch64" => ("arm64", 8),
        "armv7l" | "armv8l" => ("arm", 7),
        "armv6l" => ("arm", 6),
        "i386" | "i686" => ("386", 0),
        other => (other, 0),
    }
}

/// Chooses the manifest for this architecture, with the newest variant that it runs.
fn select_manifest<'a>(manifests: &'a [Descriptor], machine: &str) -> Option<&'a Descriptor> {
    let (architecture, newest) = oci_architecture(machine);
    let variant = |platform: &Platform| -> u32 {
        let digits = platform.variant.trim_start_matches('v');
        digits.parse().unwrap_or_default()
    };
    manifests
        .iter()
        .filter_map(|manifest| Some((manifest, manifest.platform.as_ref()?)))
        .filter(|(_, platform)| platform.architecture == architecture)
        .filter(|(_, platform)| variant(platform) <= newest)
        .max_by_key(|(_, platform)| variant(platform))
        .map(|(manifest, _)| manifest)
}

/// Generates a manifest for an image that was fetched by its configuration, from the digests and
/// sizes of its `layers`. Deterministic: the same on every host.
pub fn build_manifest(
    config: &Digest,
    config_size: usize,
    layers: &[(Digest, u64)],
) -> (Digest, Bytes) {
    let describe = |(digest, size): &(Digest, u64)| {
        json!({
            "mediaType": "application/vnd.oci.image.layer.v1.tar",
            "digest": digest.to_string(),
            "size": size,
        })
    };
    let layers: Vec<_> = layers.iter().map(describe).collect();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": {
            "mediaType": "application/vnd.oci.image.config.v1+json",
            "digest": config.to_string(),
            "size": config_size,
        },
        "layers": layers,
    });
    let data = Bytes::from(manifest.to_string());
    let mut hasher = Hasher::default();
    hasher.update(&data);
    (hasher.finish(), data)
}

/// Generates an archive's `index.json` with one image, by its index or manifest.
pub fn build_index(digest: &Digest, data: &[u8]) -> String {
    #[derive(Deserialize)]
    struct MediaTypeField {
        #[serde(rename = "mediaType")]
        media_type: Option<String>,
        manifests: Option<serde::de::IgnoredAny>,
    }
    let typed = serde_json::from_slice::<MediaTypeField>(data).ok();
    let is_index = typed.as_ref().is_some_and(|t| t.manifests.is_some());
    let by_kind = if is_index { INDEX } else { MANIFEST };
    let media_type = typed.and_then(|t| t.media_type);
    json!({
        "schemaVersion": 2,
        "mediaType": INDEX,
        "manifests": [{
            "mediaType": media_type.as_deref().unwrap_or(by_kind),
            "digest": digest.to_string(),
            "size": data.len(),
        }],
    })
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(data: &str) -> (Digest, Bytes) {
        let mut hasher = Hasher::default();
        hasher.update(data.as_bytes());
        (hasher.finish(), Bytes::copy_from_slice(data.as_bytes()))
    }

    /// Reads the documents of an image, from the one with digest `id` on.
    fn describe(
        all: &[(Digest, Bytes)],
        id: &Digest,
        machine: &str,
    ) -> Result<ImageDescription, String> {
        let mut image = ImageDescription::default();
        let mut next = Some(id.clone());
        while let Some(digest) = next {
            let (_, data) = all.iter().find(|(d, _)| *d == digest).unwrap();
            next = image.add_manifest_or_config(digest, data.clone(), machine)?;
        }
        Ok(image)
    }

    #[test]
    fn an_image_is_found_by_either_kind_of_id_and_for_its_platform() {
        let layer = named("layer").0;
        let config = |arch: &str| {
            named(
                &json!({"architecture": arch, "config": {"Cmd": ["/web"]},
                "rootfs": {"type": "layers", "diff_ids": [layer.to_string()]}})
                .to_string(),
            )
        };
        let (amd, arm) = (config("amd64"), config("arm64"));
        let by_amd = build_manifest(&amd.0, amd.1.len(), &[(layer.clone(), 5)]);
        let by_arm = build_manifest(&arm.0, arm.1.len(), &[(layer.clone(), 5)]);
        let entry = |manifest: &Digest, arch: &str| {
            json!({"digest": manifest.to_string(),
                "platform": {"architecture": arch, "os": "linux"}})
        };
        let index = named(
            &json!({"manifests": [entry(&by_amd.0, "amd64"), entry(&by_arm.0, "arm64"),
                entry(&layer, "unknown")]})
            .to_string(),
        );
        let all = [
            amd.clone(),
            arm.clone(),
            by_amd.clone(),
            by_arm,
            index.clone(),
        ];
        for (id, machine, config, manifests) in [
            (&amd.0, "x86_64", &amd.0, 0),
            (&by_amd.0, "x86_64", &amd.0, 1),
            (&index.0, "x86_64", &amd.0, 2),
            (&index.0, "aarch64", &arm.0, 2),
        ] {
            let image = describe(&all, id, machine).unwrap();
            assert!(image.supports_architecture(machine));
            assert!(!image.supports_architecture("riscv64"));
            assert_eq!(image.config.unwrap().0, *config);
            assert_eq!(image.manifests.len(), manifests);
            let sizes: Vec<u64> = image.sizes.into_values().collect();
            assert_eq!(sizes, vec![5; manifests.min(1)]);
            assert_eq!(image.layers, std::slice::from_ref(&layer));
        }
        let error = describe(&all, &index.0, "riscv64").unwrap_err();
        assert_eq!(error, "the image has no variant for architecture riscv64");
        assert!(build_index(&index.0, &index.1).contains(INDEX));
        assert!(build_index(&by_amd.0, &by_amd.1).contains(MANIFEST));
    }

    #[test]
    fn newest_compatible_variant_is_chosen() {
        let manifest = |variant: &str| Descriptor {
            digest: variant.to_owned(),
            size: None,
            platform: Some(Platform {
                architecture: "arm".to_owned(),
                variant: variant.to_owned(),
            }),
        };
        let all = [manifest("v5"), manifest("v7"), manifest("v6")];
        let chosen = |machine| select_manifest(&all, machine).map(|m| m.digest.as_str());
        assert_eq!(chosen("armv7l"), Some("v7"));
        assert_eq!(chosen("armv6l"), Some("v6"));
        assert_eq!(chosen("x86_64"), None);
    }

    #[test]
    fn image_config_settings_are_skipped() {
        // A parser that kept them would refuse this many levels.
        let nested = format!("{}{}", "[".repeat(200), "]".repeat(200));
        for settings in ["null", "7", r#"{"digest": 1}"#, &nested] {
            let (digest, data) = named(&format!(
                r#"{{"config": {settings}, "rootfs": {{"diff_ids": []}}}}"#
            ));
            let mut image = ImageDescription::default();
            assert_eq!(
                image.add_manifest_or_config(digest, data, "x86_64"),
                Ok(None),
                "{settings}"
            );
        }
    }

    #[test]
    fn documents_that_describe_no_image_are_refused() {
        for bad in [
            "",
            "{}",
            r#"{"rootfs": {"diff_ids": ["md5:1"]}}"#,
            r#"{"layers": [], "config": {"digest": "../x"}}"#,
            r#"{"layers": [], "config": {"digest": 1}}"#,
            r#"{"layers": []}"#,
        ] {
            let (digest, data) = named(bad);
            let mut image = ImageDescription::default();
            assert!(
                image
                    .add_manifest_or_config(digest, data, "x86_64")
                    .is_err(),
                "{bad}"
            );
        }
    }
}
