//! Owner, permissions, times and extended attributes of files, as records of an archive.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustix::fs::{
    AtFlags, CWD, Timespec, Timestamps, XattrFlags, fgetxattr, flistxattr, lgetxattr, llistxattr,
    lsetxattr, utimensat,
};
use rustix::io::Errno;
use skep_archive::NOTE_BYTES_MAX;

/// Prefix of the records with extended attributes, as GNU tar and others write them.
const XATTR: &[u8] = b"SCHILY.xattr.";
/// Prefix for attributes with a line break, which the archive library cannot read. The value is in
/// base64.
const XATTR_BASE64: &[u8] = b"SKEP.xattr.";
/// Escapes in the names of attributes. GNU tar knows the first two.
const ESCAPES: [(u8, &[u8]); 3] = [(b'%', b"%25"), (b'=', b"%3D"), (b'\n', b"%0A")];
const MTIME: &[u8] = b"mtime";
/// Size of a file whose data is left out, because an earlier pass of the copy has it.
const SAME: &[u8] = b"SKEP.same";
/// Security labels belong to the host, whose engine sets them when a container starts.
const LABEL: &[u8] = b"security.selinux";
/// The kernel's limits for the names of a file's attributes, and for a value, bytes.
const NAMES_BYTES_MAX: usize = 64 << 10;
const VALUE_BYTES_MAX: usize = 64 << 10;
/// Room in an archive for what is written about a file besides its extended attributes, and for the
/// length of each of these, bytes.
const OTHERS_BYTES_MAX: u64 = 1 << 10;
const LENGTH_BYTES_MAX: usize = 16;

/// Keys and values of an archive's records.
pub type PaxRecords = Vec<(Vec<u8>, Vec<u8>)>;

/// Encodes a record of the tar format, which begins with its own length.
pub fn encode_pax_record(key: &[u8], value: &[u8]) -> Vec<u8> {
    let rest = [b" ", key, b"=", value, b"\n"].concat();
    let mut length = rest.len();
    while length != rest.len() + length.to_string().len() {
        length = rest.len() + length.to_string().len();
    }
    [length.to_string().into_bytes(), rest].concat()
}

/// Returns the byte that an escape at the start of `text` stands for, and the text after it.
fn decode_percent_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let mut escapes = ESCAPES.iter();
    escapes.find_map(|(byte, escape)| Some((*byte, text.strip_prefix(*escape)?)))
}

/// Escapes the name of an attribute. A `%` that cannot be mistaken for an escape stays, so that
/// versions without escapes still read such a name.
fn escape_xattr_name(mut name: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    while let Some((first, rest)) = name.split_first() {
        let is_plain = *first == b'%' && decode_percent_escape(name).is_none();
        match ESCAPES.iter().find(|(byte, _)| byte == first && !is_plain) {
            Some((_, escape)) => escaped.extend_from_slice(escape),
            None => escaped.push(*first),
        }
        name = rest;
    }
    escaped
}

fn unescape_xattr_name(mut text: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    while let Some((first, rest)) = text.split_first() {
        let (byte, rest) = decode_percent_escape(text).unwrap_or((*first, rest));
        name.push(byte);
        text = rest;
    }
    name
}

/// Returns the record of a time that has more than whole seconds.
pub fn mtime_records(meta: &Metadata) -> PaxRecords {
    let (seconds, nanos) = (meta.mtime(), meta.mtime_nsec());
    if nanos == 0 && seconds >= 0 {
        return PaxRecords::new();
    }
    vec![(MTIME.to_owned(), format!("{seconds}.{nanos:09}").into())]
}

/// Returns the record of a file whose data is left out.
pub fn unchanged_file_record(meta: &Metadata) -> (Vec<u8>, Vec<u8>) {
    (SAME.to_owned(), meta.size().to_string().into())
}

/// Reads extended attributes.
#[derive(Debug)]
pub struct XattrReader {
    names: Vec<u8>,
    value: Vec<u8>,
}

impl Default for XattrReader {
    fn default() -> Self {
        Self {
            names: vec![0; NAMES_BYTES_MAX],
            value: vec![0; VALUE_BYTES_MAX],
        }
    }
}

impl XattrReader {
    /// Returns the records of a file's or folder's extended attributes.
    pub fn read_from_file(&mut self, file: &File) -> io::Result<PaxRecords> {
        self.read(
            |names| flistxattr(file, names),
            |name, value| fgetxattr(file, name, value),
        )
    }

    /// Returns the records of a link, pipe or device, which must not be opened.
    pub fn read_from_path(&mut self, path: &Path) -> io::Result<PaxRecords> {
        self.read(
            |names| llistxattr(path, names),
            |name, value| lgetxattr(path, name, value),
        )
    }

    fn read(
        &mut self,
        list: impl Fn(&mut [u8]) -> Result<usize, Errno>,
        get: impl Fn(&[u8], &mut [u8]) -> Result<usize, Errno>,
    ) -> io::Result<PaxRecords> {
        let length = match list(&mut self.names) {
            Ok(length) => length,
            // The file system has no such attributes.
            Err(Errno::OPNOTSUPP) => 0,
            Err(error) => return Err(error.into()),
        };
        let mut records = PaxRecords::new();
        let mut room = NOTE_BYTES_MAX - OTHERS_BYTES_MAX;
        let names = self.names.get(..length).unwrap_or_default();
        for name in names.split(|byte| *byte == 0) {
            if name.is_empty() || name == LABEL {
                continue;
            }
            let value = match get(name, &mut self.value) {
                Ok(length) => self.value.get(..length).unwrap_or_default(),
                // Removed since it was listed.
                Err(Errno::NODATA) => continue,
                Err(error) => return Err(error.into()),
            };
            let (prefix, value) = if name.contains(&b'\n') || value.contains(&b'\n') {
                (XATTR_BASE64, BASE64.encode(value).into())
            } else {
                (XATTR, value.to_vec())
            };
            let key = [prefix, &escape_xattr_name(name)].concat();
            let size = u64::try_from(LENGTH_BYTES_MAX + key.len() + value.len());
            let left = size.ok().and_then(|size| room.checked_sub(size));
            room = left.ok_or_else(|| {
                let text = "the file's extended attributes exceed 16 MiB: remove some of them";
                io::Error::new(io::ErrorKind::FileTooLarge, text)
            })?;
            records.push((key, value));
        }
        Ok(records)
    }
}

/// Attributes of an entry that is being unpacked.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    uid: u32,
    gid: u32,
    mode: u32,
    mtime: (i64, i64),
    xattrs: PaxRecords,
    /// Size of the file, if its data is left out.
    pub same: Option<u64>,
}

impl Attributes {
    /// Reads the attributes of an archive's entry. `escaped`: whether the archive escapes names.
    pub fn from_entry(
        entry: &mut tar::Entry<'_, impl io::Read>,
        escaped: bool,
    ) -> io::Result<Self> {
        let decode_name: fn(&[u8]) -> Vec<u8> = if escaped {
            unescape_xattr_name
        } else {
            <[u8]>::to_vec
        };
        let header = entry.header();
        let id = |id: u64| u32::try_from(id).map_err(io::Error::other);
        let mut found = Self {
            uid: id(header.uid()?)?,
            gid: id(header.gid()?)?,
            mode: header.mode()? & 0o7777,
            mtime: (i64::try_from(header.mtime()?).unwrap_or(0), 0),
            ..Self::default()
        };
        for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
            let (key, value) = (record.key_bytes(), record.value_bytes());
            let text = || std::str::from_utf8(value).unwrap_or_default();
            if let Some(name) = key.strip_prefix(XATTR) {
                found.xattrs.push((decode_name(name), value.to_vec()));
            } else if let Some(name) = key.strip_prefix(XATTR_BASE64) {
                let value = BASE64.decode(value).map_err(io::Error::other)?;
                found.xattrs.push((decode_name(name), value));
            } else if key == MTIME {
                let (seconds, nanos) = text().split_once('.').unwrap_or((text(), "0"));
                let number = |text: &str| text.parse().map_err(io::Error::other);
                found.mtime = (number(seconds)?, number(nanos)?);
            } else if key == SAME {
                found.same = Some(text().parse().map_err(io::Error::other)?);
            }
        }
        Ok(found)
    }

    /// Whether a file has the size and time that this entry expects of one whose data is left out.
    pub fn is_unchanged(&self, meta: &Metadata) -> bool {
        meta.is_file()
            && self.same == Some(meta.size())
            && self.mtime == (meta.mtime(), meta.mtime_nsec())
    }

    /// Applies the attributes to a file, or to a link itself.
    pub fn apply(&self, path: &Path, is_link: bool) -> io::Result<()> {
        // The kernel clears permission bits and capabilities when the owner changes.
        lchown(path, Some(self.uid), Some(self.gid))?;
        if !is_link {
            std::fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        for (name, value) in &self.xattrs {
            let set = lsetxattr(path, name.as_slice(), value, XattrFlags::empty());
            set.map_err(|error| {
                let (name, error) = (name.escape_ascii(), io::Error::from(error));
                io::Error::new(error.kind(), format!("attribute {name}: {error}"))
            })?;
        }
        let (tv_sec, tv_nsec) = self.mtime;
        let time = Timespec { tv_sec, tv_nsec };
        let times = Timestamps {
            last_access: time,
            last_modification: time,
        };
        utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(())
    }
}
