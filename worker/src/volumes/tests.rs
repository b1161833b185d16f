//! Volumes as archives and back, with everything that a file has.

mod names;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, llistxattr, lsetxattr, mknodat};
use skep_proto::v1::Volume;

use super::attributes::XattrReader;
use super::*;

const SPARSE_BYTES: u64 = 64 << 20;

fn packed(root: &Path, since: Option<Checkpoint>, head: ArchiveHeader) -> Vec<u8> {
    let mut out = zstd::Encoder::new(Vec::new(), LEVEL).unwrap();
    out.include_checksum(true).unwrap();
    let (out, changed) = pack::pack(root, &head, since, out).unwrap();
    assert_eq!(changed, 0);
    out.finish().unwrap()
}

fn head() -> ArchiveHeader {
    let mut head = ArchiveHeader::new("data", [("tier".to_owned(), "back".to_owned())].into());
    head.created = 1_700_000_000;
    head
}

fn unpacked(archive: &[u8], into: &Path, base: Option<&Path>) -> Result<ArchiveHeader, String> {
    unpack::unpack(archive, |_| {
        Ok(UnpackDirs {
            into: into.to_owned(),
            base: base.map(Path::to_owned),
        })
    })
}

/// Describes each file below `root`: kind and permissions, owner, time, size, device, extended
/// attributes, content, and the first of its hard links.
fn described(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut found, mut folders) = (BTreeMap::new(), vec![root.to_owned()]);
    let mut add = |path: &Path| {
        let meta = fs::symlink_metadata(path).unwrap();
        let content = if meta.is_symlink() {
            format!("{:?}", fs::read_link(path).unwrap())
        } else if meta.is_file() {
            format!(
                "{:x?}",
                ring::digest::digest(&ring::digest::SHA256, &fs::read(path).unwrap())
            )
        } else {
            String::new()
        };
        let mut list = vec![0; 64 << 10];
        let length = llistxattr(path, &mut list[..]).unwrap();
        let names = list[..length].split(|byte| *byte == 0);
        let attributes = names.filter(|name| !name.is_empty()).map(|name| {
            let mut value = vec![0; 64 << 10];
            let length = lgetxattr(path, name, &mut value[..]).unwrap();
            let value = value[..length].escape_ascii();
            (name.escape_ascii().to_string(), value.to_string())
        });
        let attributes: BTreeMap<String, String> = attributes.collect();
        let size = if meta.is_dir() { 0 } else { meta.size() };
        let of = format!(
            "{:o} {}:{} {}.{} {size} {} {attributes:?} {content}",
            meta.mode(),
            meta.uid(),
            meta.gid(),
            meta.mtime(),
            meta.mtime_nsec(),
            meta.rdev()
        );
        let name = path.strip_prefix(root).unwrap().to_owned();
        found.insert(name, (meta.ino(), of));
        meta.is_dir()
    };
    add(root);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if add(&path) {
                folders.push(path);
            }
        }
    }
    let mut first = BTreeMap::new();
    let with_first = |(path, (inode, of)): (PathBuf, (u64, String))| {
        let first = first.entry(inode).or_insert_with(|| path.clone());
        (path, format!("{of} {first:?}"))
    };
    found.into_iter().map(with_first).collect()
}

/// Makes a folder with one of each. Owners and attributes only where the test may set them.
fn tree(root: &Path) {
    let file = |name: &str, content: &[u8]| {
        fs::write(root.join(name), content).unwrap();
        root.join(name)
    };
    fs::create_dir_all(root.join("base/16384")).unwrap();
    fs::create_dir(root.join("empty")).unwrap();
    let rows = file("base/16384/1259", &vec![7; 300_000]);
    fs::hard_link(&rows, root.join("base/second name")).unwrap();
    file("nothing", b"");
    let noise = (0..500_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8);
    file("noise", &noise.collect::<Vec<u8>>());
    file(&format!("{}\n{}", "n".repeat(120), "x".repeat(60)), b"long");
    symlink("./base/../base/16384", root.join("relative")).unwrap();
    symlink(format!("/{}", "t".repeat(150)), root.join("absolute")).unwrap();
    let tool = file("tool", b"#!/bin/sh\n");
    let sparse = fs::File::create(root.join("sparse")).unwrap();
    sparse.set_len(SPARSE_BYTES).unwrap();
    for at in (0..60).map(|n| n << 20) {
        sparse.write_all_at(b"data", at + 8192).unwrap();
    }
    let time = SystemTime::UNIX_EPOCH + Duration::from_nanos(1_700_000_000_123_456_789);
    for file in [&rows, &tool] {
        fs::File::open(file).unwrap().set_modified(time).unwrap();
    }
    for (name, value) in [("user.plain", &b"a=b"[..]), ("user.lines", b"\x00a\nb\xff")] {
        // tmpfs of older kernels has no such attributes.
        let _ = lsetxattr(&tool, name, value, XattrFlags::empty());
    }
    if nix::unistd::geteuid().is_root() {
        lchown(&rows, Some(999), Some(998)).unwrap();
        lchown(root.join("relative"), Some(5), Some(6)).unwrap();
        lchown(root, Some(999), Some(999)).unwrap();
        mknodat(CWD, root.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    }
    fs::set_permissions(&tool, Permissions::from_mode(0o4750)).unwrap();
    fs::set_permissions(root.join("empty"), Permissions::from_mode(0o1777)).unwrap();
    fs::set_permissions(root, Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn volume_round_trips_through_an_archive() {
    let folder = tempfile::tempdir().unwrap();
    let (from, to) = (folder.path().join("from"), folder.path().join("to"));
    fs::create_dir(&from).unwrap();
    fs::create_dir(&to).unwrap();
    tree(&from);
    let archive = packed(&from, None, head());
    assert_eq!(unpacked(&archive, &to, None), Ok(head()));
    assert_eq!(described(&to), described(&from));
    let inode = |name: &str| fs::metadata(to.join(name)).unwrap().ino();
    assert_eq!(inode("base/16384/1259"), inode("base/second name"));
    let blocks = |root: &Path| fs::metadata(root.join("sparse")).unwrap().blocks();
    assert!(
        blocks(&to) <= blocks(&from) + 64,
        "the holes are still holes"
    );
}

#[test]
fn an_archive_that_is_torn_or_changed_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let from = folder.path().join("from");
    fs::create_dir(&from).unwrap();
    tree(&from);
    let archive = packed(&from, None, head());
    let refused = |archive: &[u8]| {
        let to = tempfile::tempdir().unwrap();
        unpacked(archive, to.path(), None).unwrap_err()
    };
    for length in (0..archive.len())
        .step_by(archive.len() / 23)
        .chain([archive.len() - 1])
    {
        let error = refused(archive.get(..length).unwrap());
        assert!(!error.is_empty(), "{length} bytes");
    }
    for at in (0..archive.len()).step_by(archive.len() / 23) {
        let mut changed = archive.clone();
        changed[at] ^= 0x10;
        // A few bits have no meaning, and then the content is still right.
        let to = tempfile::tempdir().unwrap();
        if unpacked(&changed, to.path(), None).is_ok() {
            assert_eq!(described(to.path()), described(&from), "changed at {at}");
        }
    }
    let other = zstd::encode_all(&b"something else"[..], 1).unwrap();
    assert!(refused(&other).contains("damaged"), "{}", refused(&other));
    assert!(refused(b"PK\x03\x04").contains("damaged"));
    assert!(refused(&[archive, b"more".to_vec()].concat()).contains("damaged"));
}

#[test]
fn archive_cannot_escape_the_volume() {
    let evil = |name: &str, first: Option<&str>| {
        let mut archive = tar::Builder::new(zstd::Encoder::new(Vec::new(), 1).unwrap());
        head().write(&mut archive).unwrap();
        if let Some(target) = first {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            header.set_mode(0o777);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(1);
            archive.append_link(&mut header, "way", target).unwrap();
        }
        let mut header = tar::Header::new_gnu();
        header.set_size(4);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(1);
        // Written directly, since the builder refuses such names.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_cksum();
        archive.append(&header, &b"evil"[..]).unwrap();
        archive.into_inner().unwrap().finish().unwrap()
    };
    let folder = tempfile::tempdir().unwrap();
    let outside = folder.path().join("outside");
    fs::create_dir(&outside).unwrap();
    for (name, first) in [
        ("../outside/a", None),
        ("way/a", Some(outside.to_str().unwrap())),
        ("way/a", Some("../outside")),
    ] {
        let into = tempfile::tempdir_in(folder.path()).unwrap();
        let refused = unpacked(&evil(name, first), into.path(), None);
        assert!(refused.is_err(), "{name}");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0, "{name}");
    }
}

#[test]
fn archive_with_an_oversized_name_is_rejected() {
    let into = tempfile::tempdir().unwrap();
    let large = |kind, head: Option<ArchiveHeader>| {
        let mut archive = tar::Builder::new(zstd::Encoder::new(Vec::new(), 1).unwrap());
        if let Some(head) = head {
            head.write(&mut archive).unwrap();
        }
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(1 << 33);
        header.set_cksum();
        archive.append(&header, io::empty()).unwrap();
        archive.into_inner().unwrap().finish().unwrap()
    };
    for archive in [
        large(tar::EntryType::XGlobalHeader, None),
        large(tar::EntryType::GNULongName, Some(head())),
    ] {
        let error = unpacked(&archive, into.path(), None).unwrap_err();
        assert!(error.contains("is 8589934592 bytes long"), "{error}");
    }
}

#[test]
fn unpack_error_abbreviates_the_path() {
    let folder = tempfile::tempdir().unwrap();
    let (from, other) = (folder.path().join("from"), folder.path().join("other"));
    // The kernel makes no path that is so long at once.
    let half = vec!["n".repeat(200); 11].join("/");
    fs::create_dir_all(from.join("top").join(&half)).unwrap();
    fs::create_dir_all(other.join(&half)).unwrap();
    assert!(pack::pack(&from, &head(), None, io::sink()).is_ok());
    fs::rename(other, from.join("top").join(half).join("n")).unwrap();
    let error = pack::pack(&from, &head(), None, io::sink()).unwrap_err();
    let error = error.to_string();
    assert!(error.starts_with("top: ") && error.len() < 200, "{error}");
}

#[test]
fn file_with_too_many_attributes_is_rejected() {
    // Other file systems keep fewer.
    let Ok(folder) = tempfile::tempdir_in("/dev/shm") else {
        return eprintln!("NOT RUN: there is no /dev/shm");
    };
    let path = folder.path().join("file");
    let file = fs::File::create(&path).unwrap();
    for number in 0..290 {
        let name = format!("trusted.{number}");
        if let Err(error) = lsetxattr(&path, &*name, &[1; 60_000], XattrFlags::empty()) {
            return eprintln!("NOT RUN: cannot set the attributes: {error}");
        }
    }
    let error = XattrReader::default().read_from_file(&file).unwrap_err();
    assert!(error.to_string().contains("16 MiB"), "{error}");
}

/// Returns a mark as if the files in `folder` had been made some time before it.
fn mark_after(folder: &Path) -> Option<Checkpoint> {
    let Some(mark) = Checkpoint::begin(&folder.join("mark")).unwrap() else {
        eprintln!("NOT RUN: this file system does not tell what changed");
        return None;
    };
    let mark = mark.to_string();
    let (at_ns, boot) = mark.split_once('/').unwrap();
    let at_ns = at_ns.parse::<i128>().unwrap() + 5_000_000_000;
    Some(format!("{at_ns}/{boot}").parse().unwrap())
}

#[test]
fn a_second_pass_has_only_what_changed() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| {
        let path = folder.path().join(name);
        fs::create_dir_all(&path).unwrap();
        path
    };
    let (from, first, second) = (at("from"), at("first"), at("second"));
    tree(&from);
    let archive = packed(&from, None, head());
    unpacked(&archive, &first, None).unwrap();
    let Some(mark) = mark_after(folder.path()) else {
        return;
    };
    std::thread::sleep(Duration::from_millis(20));
    fs::remove_file(from.join("tool")).unwrap();
    fs::rename(from.join("nothing"), from.join("renamed")).unwrap();
    let again = packed(&from, Some(mark), head());
    assert!(
        again.len() < archive.len() / 2,
        "{} of {}",
        again.len(),
        archive.len()
    );
    unpacked(&again, &second, Some(&first)).unwrap();
    assert_eq!(described(&second), described(&from));

    // A file of the first pass that is another one is noticed.
    fs::write(first.join("sparse"), "else").unwrap();
    let error = unpacked(&again, &at("third"), Some(&first)).unwrap_err();
    assert!(error.contains(DIFFERS), "{error}");
}

#[test]
fn second_pass_does_not_follow_links_from_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    // The host's file looks like the one whose data is left out.
    for path in ["host", "from/way", "first", "second", "third"] {
        fs::create_dir_all(at(path)).unwrap();
    }
    for path in ["host/key", "from/way/key"] {
        fs::write(at(path), "1234").unwrap();
        let file = fs::File::options().write(true).open(at(path)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    symlink(at("host"), at("first/way")).unwrap();
    let Some(mark) = mark_after(folder.path()) else {
        return;
    };
    let archive = packed(&at("from"), Some(mark), head());
    let error = unpacked(&archive, &at("second"), Some(&at("first"))).unwrap_err();
    assert!(error.contains(DIFFERS), "{error}");
    assert_eq!(fs::metadata(at("host/key")).unwrap().nlink(), 1);

    fs::remove_file(at("first/way")).unwrap();
    fs::rename(at("host"), at("first/way")).unwrap();
    unpacked(&archive, &at("third"), Some(&at("first"))).unwrap();
    assert_eq!(fs::read(at("third/way/key")).unwrap(), b"1234");
}

#[test]
fn content_is_replaced_atomically() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("_data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("old"), "1").unwrap();
    let volume = Volume {
        name: "data".into(),
        driver: "local".into(),
        mountpoint: data.display().to_string(),
        ..Volume::default()
    };
    let names = |folder: &Path| {
        let names = fs::read_dir(folder)
            .unwrap()
            .map(|e| e.unwrap().file_name());
        let mut names: Vec<_> = names.map(|n| n.into_string().unwrap()).collect();
        names.sort();
        names
    };
    let replacing = VolumeDir::for_volume(&volume)
        .unwrap()
        .begin_replace()
        .unwrap();
    fs::write(replacing.new_content_path().join("new"), "2").unwrap();
    let busy = VolumeDir::for_volume(&volume)
        .unwrap()
        .begin_replace()
        .unwrap_err();
    assert!(busy.contains("in progress"), "{busy}");
    drop(replacing);
    assert_eq!(
        (names(&data), names(folder.path())),
        (vec!["old".into()], vec!["_data".into()])
    );

    assert_eq!(
        VolumeDir::for_volume(&volume).unwrap().last_checkpoint("c"),
        None,
        "it is somebody else's"
    );
    let replacing = VolumeDir::for_volume(&volume)
        .unwrap()
        .begin_replace()
        .unwrap();
    fs::write(replacing.new_content_path().join("new"), "2").unwrap();
    let pass = |is_last| CopyPass {
        copy: "c".into(),
        mark: "mark".into(),
        is_last,
    };
    replacing.commit(Some(pass(true))).unwrap();
    assert_eq!(names(&data), ["new"]);
    let copied = |copy| {
        VolumeDir::for_volume(&volume)
            .unwrap()
            .last_checkpoint(copy)
    };
    assert_eq!((copied("c").as_deref(), copied("d")), (Some("mark"), None));
    let replacing = VolumeDir::for_volume(&volume)
        .unwrap()
        .begin_replace()
        .unwrap();
    replacing.commit(Some(pass(false))).unwrap();
    assert_eq!(copied("d").as_deref(), Some(""), "it was given up");
    VolumeDir::for_volume(&volume)
        .unwrap()
        .begin_replace()
        .unwrap()
        .commit(None)
        .unwrap();
    assert_eq!(names(folder.path()), ["_data"]);

    let remote = Volume {
        options: [("type".to_owned(), "nfs".to_owned())].into(),
        ..volume
    };
    assert!(VolumeDir::for_volume(&remote).is_err());
    assert!(
        layout::content_path(&remote)
            .unwrap_err()
            .contains("mounted")
    );
}
