//! Detects this host's GPUs. Sources in order: CDI devices that the engine lists; CDI specs in the
//! usual folders, if the engine supports CDI; NVIDIA device files by number, if the engine has
//! NVIDIA's runtime.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use skep_proto::names::GPU_KIND;
use skep_proto::v1::GenericResource;

use crate::runtime::EngineInfo;

/// Maximum size of a CDI spec; one with thousands of devices is far smaller.
const SPEC_BYTES_MAX: u64 = 4 << 20;

/// Paths searched for GPUs.
#[derive(Debug, Clone)]
pub struct GpuSearchPaths {
    /// Folders with CDI specs.
    pub cdi: Vec<PathBuf>,
    /// Folder of device files.
    pub dev: PathBuf,
}

impl Default for GpuSearchPaths {
    fn default() -> Self {
        Self {
            cdi: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            dev: "/dev".into(),
        }
    }
}

/// Returns the declared resources and the detected GPUs. GPUs that the operator declares replace
/// the detected ones.
pub fn with_detected_gpus(
    declared: &[GenericResource],
    facts: &EngineInfo,
    places: &GpuSearchPaths,
) -> Vec<GenericResource> {
    let mut all = declared.to_vec();
    if all.iter().any(|r| r.kind == GPU_KIND) {
        return all;
    }
    let names = detect_gpus(facts, places);
    if !names.is_empty() {
        all.push(GenericResource {
            kind: GPU_KIND.to_owned(),
            count: 0,
            names,
        });
    }
    all
}

fn detect_gpus(facts: &EngineInfo, places: &GpuSearchPaths) -> Vec<String> {
    let listed = dedup_devices(facts.engine.cdi_devices.iter().cloned().collect());
    if !listed.is_empty() {
        return listed;
    }
    let folders = places.cdi.iter().filter(|_| facts.cdi);
    let in_specs = dedup_devices(folders.flat_map(|dir| read_cdi_devices(dir)).collect());
    if !in_specs.is_empty() || !facts.nvidia {
        return in_specs;
    }
    let files = std::fs::read_dir(&places.dev).into_iter().flatten();
    let mut numbers: Vec<u32> = files
        .filter_map(|file| file.ok()?.file_name().into_string().ok())
        .filter_map(|name| name.strip_prefix("nvidia")?.parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers.iter().map(ToString::to_string).collect()
}

/// Returns one name for each GPU. A spec may name each GPU both by number and by serial, and all of
/// them together as `all`; numbers are preferred.
fn dedup_devices(names: BTreeSet<String>) -> Vec<String> {
    let parts = |name: &str| {
        let (kind, device) = name.split_once('=')?;
        let is_gpu = kind.rsplit('/').next() == Some("gpu");
        (is_gpu && device != "all").then(|| (kind.to_owned(), device.to_owned()))
    };
    let is_number = |device: &str| device.chars().all(|c| c.is_ascii_digit() || c == ':');
    let all: Vec<(String, String)> = names.iter().filter_map(|name| parts(name)).collect();
    let numbered = all.iter().filter(|(_, device)| is_number(device));
    let numbered: BTreeSet<&String> = numbered.map(|(kind, _)| kind).collect();
    all.iter()
        .filter(|(kind, device)| is_number(device) || !numbered.contains(kind))
        .map(|(kind, device)| format!("{kind}={device}"))
        .collect()
}

/// Returns the fully qualified devices of all specs in a folder. Skips unreadable specs, because
/// the engine reports those.
fn read_cdi_devices(folder: &Path) -> Vec<String> {
    let files = std::fs::read_dir(folder).into_iter().flatten();
    files
        .filter_map(|file| Some(file.ok()?.path()))
        .filter(|path| std::fs::metadata(path).is_ok_and(|meta| meta.len() <= SPEC_BYTES_MAX))
        .filter_map(|path| {
            let text = std::fs::read_to_string(&path).ok()?;
            match path.extension()?.to_str()? {
                "json" => serde_json::from_str::<CdiSpec>(&text).ok(),
                "yaml" | "yml" => Some(parse_yaml_spec(&text)),
                _ => None,
            }
        })
        .flat_map(|spec| {
            let name = |device: &CdiDevice| format!("{}={}", spec.kind, device.name);
            spec.devices.iter().map(name).collect::<Vec<_>>()
        })
        .collect()
}

#[derive(Debug, Default, Deserialize)]
struct CdiSpec {
    kind: String,
    devices: Vec<CdiDevice>,
}

#[derive(Debug, Deserialize)]
struct CdiDevice {
    name: String,
}

/// Extracts the kind and the device names of a spec in YAML's block style, which all vendors' tools
/// write. Not a general YAML parser.
fn parse_yaml_spec(text: &str) -> CdiSpec {
    let mut spec = CdiSpec::default();
    let mut in_devices = false;
    // Indentation of the device list's dashes.
    let mut dashes: Option<usize> = None;
    for line in text.lines() {
        let content = line.trim_start();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }
        let indent = line.len() - content.len();
        let is_item = content.starts_with("- ");
        if indent == 0 && !is_item {
            in_devices = content.trim_end() == "devices:";
            if let Some(kind) = content.strip_prefix("kind:") {
                spec.kind = parse_scalar(kind);
            }
            continue;
        }
        if !in_devices {
            continue;
        }
        let dashes = *dashes.get_or_insert(indent);
        let key = match content.strip_prefix("- ") {
            Some(key) if indent == dashes => key.trim_start(),
            None if indent == dashes + 2 => content,
            _ => continue,
        };
        if let Some(name) = key.strip_prefix("name:") {
            let name = parse_scalar(name);
            spec.devices.push(CdiDevice { name });
        }
    }
    spec
}

fn parse_scalar(text: &str) -> String {
    let text = text.split(" #").next().unwrap_or(text).trim();
    text.trim_matches(['"', '\'']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use skep_proto::v1::{EngineDescription, Resources};

    fn facts(cdi: &[&str], nvidia: bool) -> EngineInfo {
        EngineInfo {
            engine: EngineDescription {
                cdi_devices: cdi.iter().map(|d| (*d).to_owned()).collect(),
                ..EngineDescription::default()
            },
            resources: Resources::default(),
            nvidia,
            cdi: true,
        }
    }

    fn places(dir: &Path) -> GpuSearchPaths {
        GpuSearchPaths {
            cdi: vec![dir.join("etc"), dir.join("run")],
            dev: dir.join("dev"),
        }
    }

    const NVIDIA: &str = r#"---
cdiVersion: 0.5.0
containerEdits:
  deviceNodes:
  - path: /dev/nvidiactl
devices:
- containerEdits:
    deviceNodes:
    - path: /dev/nvidia0
      name: nothing
  name: "0"
- name: '1'
  containerEdits:
    deviceNodes:
    - path: /dev/nvidia1
- containerEdits: {}
  name: GPU-4f5a
- name: all # every one of them
kind: nvidia.com/gpu
"#;

    #[test]
    fn cdi_specs_are_found_and_each_gpu_counts_once() {
        let dir = tempfile::tempdir().unwrap();
        let places = places(dir.path());
        assert_eq!(
            detect_gpus(&facts(&[], true), &places),
            Vec::<String>::new()
        );
        std::fs::create_dir_all(dir.path().join("etc")).unwrap();
        std::fs::create_dir_all(dir.path().join("run")).unwrap();
        std::fs::write(dir.path().join("etc/nvidia.yaml"), NVIDIA).unwrap();
        std::fs::write(
            dir.path().join("run/amd.json"),
            r#"{"cdiVersion":"0.6.0","kind":"amd.com/gpu","devices":[{"name":"card7","containerEdits":{}}]}"#,
        )
        .unwrap();
        std::fs::write(
            dir.path().join("run/net.json"),
            r#"{"kind":"vendor.com/net","devices":[{"name":"eth0"}]}"#,
        )
        .unwrap();
        std::fs::write(dir.path().join("etc/broken.json"), "{").unwrap();
        assert_eq!(
            detect_gpus(&facts(&[], true), &places),
            ["amd.com/gpu=card7", "nvidia.com/gpu=0", "nvidia.com/gpu=1"]
        );
        let all = with_detected_gpus(&[], &facts(&[], false), &places);
        assert_eq!((all[0].kind.as_str(), all[0].names.len()), ("gpu", 3));
    }

    #[test]
    fn engine_device_list_takes_precedence() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/nvidia.yaml"), NVIDIA).unwrap();
        let listed = facts(
            &["nvidia.com/gpu=5", "nvidia.com/gpu=all", "x.com/net=a"],
            true,
        );
        assert_eq!(
            detect_gpus(&listed, &places(dir.path())),
            ["nvidia.com/gpu=5"]
        );
    }

    #[test]
    fn nvidia_device_files_count_if_engine_has_the_runtime() {
        let dir = tempfile::tempdir().unwrap();
        let places = places(dir.path());
        std::fs::create_dir_all(&places.dev).unwrap();
        for file in ["nvidia1", "nvidia0", "nvidiactl", "nvidia-uvm", "null"] {
            std::fs::write(places.dev.join(file), "").unwrap();
        }
        assert_eq!(detect_gpus(&facts(&[], true), &places), ["0", "1"]);
        assert!(detect_gpus(&facts(&[], false), &places).is_empty());
    }

    #[test]
    fn cdi_specs_count_only_if_the_engine_supports_them() {
        let dir = tempfile::tempdir().unwrap();
        let places = places(dir.path());
        std::fs::create_dir_all(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/nvidia.yaml"), NVIDIA).unwrap();
        std::fs::create_dir_all(&places.dev).unwrap();
        std::fs::write(places.dev.join("nvidia0"), "").unwrap();
        let old = |nvidia| EngineInfo {
            cdi: false,
            ..facts(&[], nvidia)
        };
        assert_eq!(detect_gpus(&old(true), &places), ["0"]);
        assert!(detect_gpus(&old(false), &places).is_empty());
    }

    #[test]
    fn operator_list_overrides_discovery() {
        let dir = tempfile::tempdir().unwrap();
        let declared = vec![GenericResource {
            kind: "gpu".into(),
            count: 0,
            names: vec!["7".into()],
        }];
        let listed = facts(&["nvidia.com/gpu=5"], false);
        assert_eq!(
            with_detected_gpus(&declared, &listed, &places(dir.path())),
            declared
        );
    }
}
