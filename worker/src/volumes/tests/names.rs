//! Arbitrary names and extended attributes, as this version, an older one and GNU tar read them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::volumes::attributes::encode_pax_record;

/// Parts of names and values that mean something to some reader of archives.
const PARTS: [&[u8]; 16] = [
    b"a",
    b"=",
    b"%",
    b"%25",
    b"%3D",
    b"%0A",
    b"3D",
    b" ",
    b".",
    b"..",
    b"\\",
    b"\xdc",
    b"\xff",
    b"\xc3\xa4",
    b"\r",
    b"\n",
];

/// Makes a random tree.
struct Maker {
    random: StdRng,
    /// Whether attributes have line breaks, which only Skep restores.
    line_breaks: bool,
}

impl Maker {
    fn text(&mut self, length: usize, line_breaks: bool) -> Vec<u8> {
        let choices = PARTS.len() - usize::from(!line_breaks);
        let parts = std::iter::repeat_with(|| PARTS[self.random.random_range(0..choices)]);
        parts.flatten().copied().take(length).collect()
    }

    /// Returns a name, often one whose length is near that of a header's field.
    fn name(&mut self) -> OsString {
        let length = [1, 3, 8, 99, 100, 101, 255][self.random.random_range(0..7)];
        OsString::from_vec(self.text(length, true))
    }

    fn attributes(&mut self, path: &Path) {
        let meta = fs::symlink_metadata(path).unwrap();
        let namespace = if meta.is_file() || meta.is_dir() {
            &b"user."[..]
        } else if nix::unistd::geteuid().is_root() {
            b"trusted."
        } else {
            return;
        };
        for _ in 0..self.random.random_range(0..4) {
            let (name, value) = (
                self.random.random_range(1..20),
                self.random.random_range(0..9),
            );
            let name = [namespace, &self.text(name, self.line_breaks)].concat();
            let value = self.text(value * value, self.line_breaks);
            lsetxattr(path, &name[..], &value, XattrFlags::empty()).unwrap();
        }
        if self.line_breaks && !meta.is_symlink() && self.random.random_bool(0.3) {
            let kind = if meta.is_dir() { "default" } else { "access" };
            let name = format!("system.posix_acl_{kind}");
            lsetxattr(path, name, &acl(), XattrFlags::empty()).unwrap();
        }
    }

    fn tree(&mut self, root: &Path) {
        let (mut folders, mut files) = (vec![root.to_owned()], Vec::<PathBuf>::new());
        for _ in 0..40 {
            let folder = self.random.random_range(0..folders.len());
            let path = folders[folder].join(self.name());
            if fs::symlink_metadata(&path).is_ok() {
                continue;
            }
            match self.random.random_range(0..7) {
                0 | 1 if path.as_os_str().len() < 2_000 => {
                    fs::create_dir(&path).unwrap();
                    folders.push(path);
                    continue;
                }
                2 => symlink(Path::new(&self.name()).join(self.name()), &path).unwrap(),
                3 if !files.is_empty() => {
                    let first = self.random.random_range(0..files.len());
                    fs::hard_link(&files[first], &path).unwrap();
                    continue;
                }
                4 => mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).unwrap(),
                _ => {
                    let file = fs::File::create(&path).unwrap();
                    file.set_len(self.random.random_range(0..3) * 70_001)
                        .unwrap();
                    for _ in 0..self.random.random_range(0..7) {
                        let at = self.random.random_range(0..150_000);
                        file.write_all_at(b"data", at).unwrap();
                    }
                }
            }
            files.push(path);
        }
        for path in files.iter().chain(&folders) {
            self.attributes(path);
        }
    }
}

/// Returns an access control list that lets user 10 read. That number is a line break.
fn acl() -> Vec<u8> {
    let entries = [
        (1, 7, !0),
        (2, 4, 10),
        (4, 5, !0),
        (0x10, 5, !0),
        (0x20, 0, !0),
    ];
    let entries = entries.map(|(tag, rights, id): (u32, u32, u32)| [tag | rights << 16, id]);
    let words = [2].into_iter().chain(entries.into_iter().flatten());
    words.flat_map(u32::to_le_bytes).collect()
}

/// Packs random trees, and compares each with what `unpack` makes of its archive.
fn round_trips(seeds: u64, line_breaks: bool, unpack: impl Fn(&[u8], &Path)) {
    for seed in 0..seeds {
        let folder = tempfile::tempdir().unwrap();
        let (from, to) = (folder.path().join("from"), folder.path().join("to"));
        fs::create_dir(&from).unwrap();
        fs::create_dir(&to).unwrap();
        let random = StdRng::seed_from_u64(seed);
        Maker {
            random,
            line_breaks,
        }
        .tree(&from);
        unpack(&packed(&from, None, head()), &to);
        let (from, to) = (described(&from), described(&to));
        for (path, before) in &from {
            assert_eq!(to.get(path), Some(before), "seed {seed}: {path:?}");
        }
        assert_eq!(to.len(), from.len(), "seed {seed}");
    }
}

#[test]
fn any_name_and_attribute_round_trips() {
    round_trips(40, true, |archive, to| {
        unpacked(archive, to, None).unwrap();
    });
}

#[test]
fn gnu_tar_reads_the_same_names_and_attributes() {
    round_trips(10, false, |archive, to| {
        let mut tar = Command::new("tar");
        // Folders come after their content.
        tar.args([
            "--xattrs",
            "--xattrs-include=*",
            "--delay-directory-restore",
        ]);
        let tar = tar.args(["-xpf", "-", "-C"]).arg(to).stdin(Stdio::piped());
        let mut tar = tar.spawn().unwrap();
        zstd::stream::copy_decode(archive, tar.stdin.take().unwrap()).unwrap();
        assert!(tar.wait().unwrap().success());
    });
}

#[test]
fn names_in_an_unescaped_archive_are_unchanged() {
    let mut archive = tar::Builder::new(zstd::Encoder::new(Vec::new(), 1).unwrap());
    let mut header = tar::Header::new_ustar();
    let comment = encode_pax_record(b"comment", br#"{"skep.volume":1,"name":"data"}"#);
    header.set_entry_type(tar::EntryType::XGlobalHeader);
    header.set_size(comment.len() as u64);
    archive
        .append_data(&mut header, "head", &comment[..])
        .unwrap();
    let records = [
        ("SCHILY.xattr.user.a%3Db", &b"1"[..]),
        ("SKEP.xattr.user.%25", b"Cg=="),
    ];
    archive.append_pax_extensions(records).unwrap();
    let to = tempfile::tempdir().unwrap();
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&fs::metadata(to.path()).unwrap());
    archive.append_data(&mut header, ".", io::empty()).unwrap();
    let archive = archive.into_inner().unwrap().finish().unwrap();
    unpacked(&archive, to.path(), None).unwrap();
    let root = &described(to.path())[Path::new("")];
    let both = r#"{"user.%25": "\\n", "user.a%3Db": "1"}"#;
    assert!(root.contains(both), "{root}");
}

#[test]
fn pax_record_length_includes_its_own_digits() {
    assert_eq!(encode_pax_record(b"a", b"b"), b"6 a=b\n");
    for size in (85..95).chain(985..995) {
        let record = String::from_utf8(encode_pax_record(b"comment", &vec![b'x'; size])).unwrap();
        let length: usize = record.split(' ').next().unwrap().parse().unwrap();
        assert_eq!(length, record.len());
    }
}
