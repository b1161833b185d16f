//! Parser for `--mount type=volume,source=data,target=/data,readonly`.

use std::path::{Path, absolute};

use skep_proto::names::NamedEnum;
use skep_proto::suggest;
use skep_proto::v1::{Mount, MountType, VolumeKind};

use super::{ParseResult, parse_byte_size, parse_key_value};

const EXAMPLE: &str = "expected fields such as type=volume,source=data,target=/data";
/// All fields of `--mount`, in the order in which errors list them: the most common first.
const KEYS: &[&str] = &[
    "type",
    "source",
    "src",
    "target",
    "dst",
    "destination",
    "readonly",
    "ro",
    "bind-propagation",
    "bind-recursive",
    "bind-create-src",
    "volume-driver",
    "volume-opt",
    "volume-label",
    "volume-nocopy",
    "volume-subpath",
    "volume-kind",
    "tmpfs-size",
    "tmpfs-mode",
    "tmpfs-options",
    "consistency",
];

/// Parses a mount in the `key=value` form.
pub fn parse_mount(text: &str) -> ParseResult<Mount> {
    let mut mount = Mount {
        r#type: MountType::Volume.into(),
        ..Mount::default()
    };
    for field in split_fields(text)? {
        let (key, value) = match field.split_once('=') {
            Some((key, value)) => (key.trim().to_ascii_lowercase(), Some(value)),
            None => (field.trim().to_ascii_lowercase(), None),
        };
        set_mount_field(&mut mount, &key, value)?;
    }
    validate_mount(mount)
}

fn set_mount_field(mount: &mut Mount, key: &str, value: Option<&str>) -> ParseResult<()> {
    match (key, value) {
        ("readonly" | "ro", value) => mount.read_only = parse_bool_field(key, value)?,
        ("bind-create-src", value) => mount.create_mountpoint = parse_bool_field(key, value)?,
        ("volume-nocopy", value) => mount.volume_no_copy = parse_bool_field(key, value)?,
        ("type", Some(word)) => mount.r#type = parse_mount_type(word)?.into(),
        ("source" | "src", Some(source)) => mount.source = resolve_relative_path(source),
        ("target" | "dst" | "destination", Some(target)) => mount.target = target.to_owned(),
        ("consistency", Some(word)) => mount.consistency = word.to_ascii_lowercase(),
        ("bind-propagation", Some(word)) => mount.propagation = word.to_ascii_lowercase(),
        ("bind-recursive", Some(word)) => {
            set_bind_recursive(mount, word).map_err(|e| format!("{key}: {e}"))?;
        }
        ("volume-driver", Some(driver)) => mount.volume_driver = driver.to_owned(),
        ("volume-subpath", Some(path)) => mount.volume_subpath = path.to_owned(),
        ("volume-kind", Some(word)) => {
            mount.set_volume_kind(parse_volume_kind(word).map_err(|e| format!("{key}: {e}"))?);
        }
        ("volume-opt", Some(pair)) => mount.volume_options.extend([parse_pair(key, pair)?]),
        ("volume-label", Some(pair)) => mount.volume_labels.extend([parse_pair(key, pair)?]),
        ("tmpfs-size", Some(value)) => {
            mount.tmpfs_size_bytes = parse_byte_size(value).map_err(|e| format!("{key}: {e}"))?;
        }
        ("tmpfs-mode", Some(mode)) => {
            mount.tmpfs_mode = u32::from_str_radix(mode, 8)
                .ok()
                .filter(|m| *m <= 0o7777)
                .ok_or_else(|| format!("{key}: expected an octal mode such as 1777"))?;
        }
        ("tmpfs-options", Some(options)) => {
            if !mount.tmpfs_options.is_empty() {
                mount.tmpfs_options.push(',');
            }
            mount.tmpfs_options.push_str(options);
        }
        ("bind-nonrecursive", _) => {
            return Err("bind-nonrecursive has been replaced by bind-recursive=disabled".into());
        }
        (key, _) if !KEYS.contains(&key) => {
            return Err(suggest::unknown_name_message("field", key, KEYS));
        }
        (_, _) => return Err(format!("field {key:?} has no value; {EXAMPLE}")),
    }
    Ok(())
}

/// Parses the declared kind of a volume.
pub fn parse_volume_kind(word: &str) -> ParseResult<VolumeKind> {
    VolumeKind::from_word(word)
        .filter(|kind| *kind != VolumeKind::Unspecified)
        .ok_or_else(|| format!("expected single, per-node or shared, got {word:?}"))
}

/// Sets how a bind mount treats the mounts below its source.
pub(crate) fn set_bind_recursive(mount: &mut Mount, word: &str) -> ParseResult<()> {
    match word {
        "enabled" => {}
        "disabled" => mount.non_recursive = true,
        "writable" => mount.read_only_non_recursive = true,
        "readonly" => mount.read_only_force_recursive = true,
        _ => {
            return Err(format!(
                "expected enabled, disabled, writable or readonly, got {word:?}"
            ));
        }
    }
    Ok(())
}

fn parse_pair(key: &str, pair: &str) -> ParseResult<(String, String)> {
    parse_key_value(pair).map_err(|e| format!("{key}: {e}"))
}

/// Resolves a path that starts with `.` against the current directory, as a shell does.
fn resolve_relative_path(source: &str) -> String {
    match source.starts_with('.').then(|| absolute(Path::new(source))) {
        Some(Ok(path)) => path.to_string_lossy().into_owned(),
        _ => source.to_owned(),
    }
}

fn validate_mount(mount: Mount) -> ParseResult<Mount> {
    let kind = mount.r#type();
    if mount.target.is_empty() {
        return Err(format!("target is missing; {EXAMPLE}"));
    }
    if !mount.target.starts_with('/') {
        return Err(format!("target {} is not an absolute path", mount.target));
    }
    let is_tmpfs = kind == MountType::Tmpfs;
    if is_tmpfs && !mount.source.is_empty() {
        return Err("a tmpfs mount cannot have a source".into());
    }
    let of_tmpfs =
        mount.tmpfs_size_bytes != 0 || mount.tmpfs_mode != 0 || !mount.tmpfs_options.is_empty();
    if !is_tmpfs && of_tmpfs {
        return Err("tmpfs-size, tmpfs-mode and tmpfs-options require type=tmpfs".into());
    }
    let of_bind = !mount.propagation.is_empty()
        || mount.create_mountpoint
        || mount.non_recursive
        || mount.read_only_non_recursive
        || mount.read_only_force_recursive;
    if kind != MountType::Bind && of_bind {
        return Err(
            "bind-propagation, bind-recursive and bind-create-src require type=bind".into(),
        );
    }
    let of_volume = !mount.volume_driver.is_empty()
        || !mount.volume_options.is_empty()
        || !mount.volume_labels.is_empty()
        || !mount.volume_subpath.is_empty()
        || mount.volume_no_copy;
    if kind != MountType::Volume && of_volume {
        return Err(
            "volume-driver, volume-opt, volume-label, volume-nocopy and volume-subpath require \
             type=volume"
                .into(),
        );
    }
    let is_named = kind == MountType::Volume && !mount.source.is_empty();
    if !is_named && mount.volume_kind() != VolumeKind::Unspecified {
        return Err("volume-kind requires type=volume and a source".into());
    }
    if kind == MountType::Bind && !mount.source.starts_with('/') && !mount.source.starts_with("{{")
    {
        return Err(format!(
            "bind mount source {:?} is not an absolute path",
            mount.source
        ));
    }
    Ok(mount)
}

fn parse_mount_type(word: &str) -> ParseResult<MountType> {
    match word.to_ascii_lowercase().as_str() {
        "bind" => Ok(MountType::Bind),
        "volume" => Ok(MountType::Volume),
        "tmpfs" => Ok(MountType::Tmpfs),
        "npipe" => Err("type npipe is only for Windows containers".into()),
        "cluster" => Err("type cluster (CSI volumes) is not supported by this version".into()),
        "image" => Err("type image is not supported for services; use a volume or a config".into()),
        _ => Err(format!(
            "unknown type {word:?}; expected bind, volume or tmpfs"
        )),
    }
}

pub(super) fn parse_bool_field(key: &str, value: Option<&str>) -> ParseResult<bool> {
    match value {
        None | Some("true" | "1") => Ok(true),
        Some("false" | "0") => Ok(false),
        Some(other) => Err(format!("{key}: expected true or false, got {other:?}")),
    }
}

/// Splits at commas; a field in double quotes may contain commas.
pub(super) fn split_fields(text: &str) -> ParseResult<Vec<String>> {
    let mut fields = vec![];
    let mut field = String::new();
    let mut quoted = false;
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                field.push('"');
            }
            '"' => quoted = !quoted,
            ',' if !quoted => fields.push(std::mem::take(&mut field)),
            _ => field.push(c),
        }
    }
    if quoted {
        return Err("unterminated quote".into());
    }
    fields.push(field);
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_read_field_by_field() {
        let m = parse_mount("type=bind,src=/srv,dst=/data,ro").unwrap();
        assert_eq!(m.r#type(), MountType::Bind);
        assert_eq!((m.source.as_str(), m.target.as_str()), ("/srv", "/data"));
        assert!(m.read_only);
        let m = parse_mount("source=data,target=/data").unwrap();
        assert_eq!(m.r#type(), MountType::Volume);
        let m = parse_mount("type=tmpfs,target=/tmp,tmpfs-size=64m,tmpfs-mode=1777").unwrap();
        assert_eq!((m.tmpfs_size_bytes, m.tmpfs_mode), (64 << 20, 0o1777));
        let m = parse_mount("\"source=a,b\",target=/x,readonly=false").unwrap();
        assert_eq!(m.source, "a,b");
        assert!(!m.read_only);
    }

    #[test]
    fn each_mount_type_parses_its_options() {
        let m = parse_mount(
            "type=bind,source=/a,target=/b,ro,bind-propagation=RShared,\
             bind-recursive=writable,bind-create-src,consistency=cached",
        )
        .unwrap();
        assert_eq!(m.propagation, "rshared");
        assert_eq!(m.consistency, "cached");
        assert!(m.create_mountpoint && m.read_only_non_recursive);
        let recursive = |word: &str| {
            let m = parse_mount(&format!(
                "type=bind,source=/a,target=/b,bind-recursive={word}"
            ));
            m.map(|m| (m.non_recursive, m.read_only_force_recursive))
        };
        assert_eq!(recursive("enabled"), Ok((false, false)));
        assert_eq!(recursive("disabled"), Ok((true, false)));
        assert_eq!(recursive("readonly"), Ok((false, true)));
        let m = parse_mount(
            "source=v,target=/b,volume-driver=local,volume-opt=type=nfs,\
             \"volume-opt=o=addr=10.0.0.1,rw\",volume-label=a=b,volume-nocopy,volume-subpath=x/y",
        )
        .unwrap();
        assert_eq!(m.volume_driver, "local");
        assert_eq!(m.volume_options["type"], "nfs");
        assert_eq!(m.volume_options["o"], "addr=10.0.0.1,rw");
        assert_eq!(m.volume_labels["a"], "b");
        assert_eq!(m.volume_subpath, "x/y");
        assert!(m.volume_no_copy);
        let m = parse_mount("source=v,target=/b,volume-kind=per-node").unwrap();
        assert_eq!(m.volume_kind(), VolumeKind::PerNode);
        let m =
            parse_mount("type=tmpfs,target=/t,tmpfs-options=exec,tmpfs-options=noatime").unwrap();
        assert_eq!(m.tmpfs_options, "exec,noatime");
        let m = parse_mount("type=bind,source=./x,target=/b").unwrap();
        assert!(
            m.source.starts_with('/') && m.source.ends_with("/x"),
            "{}",
            m.source
        );
    }

    #[test]
    fn invalid_mount_has_a_clear_error() {
        let cases = [
            ("source=data", "target is missing"),
            ("target=data", "not an absolute path"),
            ("type=nfs,target=/x", "expected bind"),
            ("type=npipe,target=/x", "Windows"),
            ("type=bind,source=rel,target=/x", "not an absolute path"),
            ("type=tmpfs,source=a,target=/x", "cannot have a source"),
            ("target=/x,tmpfs-size=1m", "require type=tmpfs"),
            ("target=/x,bind-propagation=shared", "require type=bind"),
            ("type=tmpfs,target=/x,volume-nocopy", "require type=volume"),
            ("target=/x,bind-recursive=some", "expected enabled"),
            ("target=/x,bind-nonrecursive", "bind-recursive=disabled"),
            ("target=/x,volume-opt==b", "volume-opt: the key is missing"),
            ("source=v,target=/x,volume-kind=default", "expected single"),
            ("target=/x,volume-kind=single", "and a source"),
            ("type=bind,src=/a,dst=/x,volume-kind=shared", "type=volume"),
            ("target=/x,colour=red", "unknown field"),
            ("target=/x,volume-subpaht=a", "did you mean volume-subpath?"),
            ("target=/x,source", "no value"),
            ("target=/x,ro=maybe", "expected true or false"),
            ("\"target=/x", "unterminated"),
        ];
        for (text, why) in cases {
            let error = parse_mount(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
