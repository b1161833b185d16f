//! Unpacks an archive of a volume into an empty folder.
//!
//! Invariant: reaches nothing outside that folder and the earlier pass, whatever the archive names.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
use skep_archive::BoundedTarReader;
use tar::{Archive, Entry, EntryType};

use super::attributes::Attributes;
use super::error_chain;
use super::header::ArchiveHeader;

/// Folders that an archive is unpacked with.
#[derive(Debug, Default)]
pub struct UnpackDirs {
    /// Empty folder to unpack into.
    pub into: PathBuf,
    /// Earlier pass of the same copy, which has the files whose data is left out.
    pub base: Option<PathBuf>,
}

/// Unpacks `archive` into the folder that `open` returns for its head. Fails unless the archive is
/// complete.
pub fn unpack(
    archive: impl Read,
    open: impl FnOnce(&ArchiveHeader) -> Result<UnpackDirs, String>,
) -> Result<ArchiveHeader, String> {
    let damaged = |why: String| format!("the backup is damaged or incomplete: {why}");
    let broken = |error: io::Error| damaged(error_chain(&error));
    let archive = zstd::Decoder::new(archive).map_err(broken)?;
    let mut archive = Archive::new(BoundedTarReader::new(ArchiveReader(archive)));
    archive.set_preserve_mtime(false);
    let mut entries = archive.entries().map_err(broken)?;
    let first = entries.next().ok_or("the backup is empty")?;
    let mut first = first.map_err(broken)?;
    let head = ArchiveHeader::read(&mut first)?;
    let mut tree = Unpacker {
        folders: open(&head)?,
        known: PathBuf::new(),
        has_root: false,
        escaped: head.escaped,
    };
    for entry in entries {
        let mut entry = entry.map_err(broken)?;
        let path = entry.path().map_err(broken)?.into_owned();
        tree.unpack_entry(&mut entry, &path).map_err(|error| {
            let what = format!("{}: {}", path.display(), error_chain(&error));
            match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::InvalidData | ErrorKind::InvalidInput => {
                    damaged(what)
                }
                _ => what,
            }
        })?;
    }
    // The checksum of the compressed data comes last.
    let mut rest = archive.into_inner();
    io::copy(&mut rest, &mut io::sink()).map_err(broken)?;
    // The volume's own folder is the last entry.
    if tree.has_root {
        Ok(head)
    } else {
        Err("the backup is incomplete: unexpected end of archive".to_owned())
    }
}

/// Reader that tells its own errors, which are the archive's, from those of the disk.
struct ArchiveReader<R>(R);

impl<R: Read> Read for ArchiveReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(into);
        read.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }
}

struct Unpacker {
    folders: UnpackDirs,
    /// Parent of the last entry, which is known to be a folder within `into`.
    known: PathBuf,
    has_root: bool,
    /// See [`ArchiveHeader::escaped`].
    escaped: bool,
}

impl Unpacker {
    /// Returns the place of an archive's path below `into`, and makes the folders above it.
    fn resolve_and_create_parents(&mut self, path: &Path) -> io::Result<PathBuf> {
        let mut place = self.folders.into.clone();
        let mut names = Vec::new();
        for part in path.components() {
            match part {
                Component::Normal(name) => names.push(name),
                Component::CurDir => {}
                Component::Prefix(_) | Component::RootDir | Component::ParentDir => {
                    let text = "the path escapes the volume";
                    return Err(io::Error::new(ErrorKind::InvalidData, text));
                }
            }
        }
        let Some(last) = names.pop() else {
            return Ok(place);
        };
        let parent: PathBuf = names.iter().collect();
        if parent == self.known {
            place.push(parent);
        } else {
            for name in names {
                place.push(name);
                match fs::symlink_metadata(&place) {
                    Ok(meta) if meta.is_dir() => {}
                    Ok(_) => {
                        let text = "expected a directory, found a file";
                        return Err(io::Error::new(ErrorKind::InvalidData, text));
                    }
                    Err(_) => fs::create_dir(&place)?,
                }
            }
            self.known = parent;
        }
        place.push(last);
        Ok(place)
    }

    fn unpack_entry(&mut self, entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
        let place = self.resolve_and_create_parents(path)?;
        let attributes = Attributes::from_entry(entry, self.escaped)?;
        let kind = entry.header().entry_type();
        match kind {
            EntryType::Directory => {
                self.has_root |= place == self.folders.into;
                match fs::create_dir(&place) {
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                        if !fs::symlink_metadata(&place)?.is_dir() {
                            return Err(error);
                        }
                    }
                    made => made?,
                }
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                if attributes.same.is_some() {
                    return self.hard_link_unchanged_file(&attributes, path, &place);
                }
                entry.unpack(&place)?;
            }
            EntryType::Link => {
                let target = entry
                    .link_name()?
                    .ok_or(ErrorKind::InvalidData)?
                    .into_owned();
                let target = self.resolve_and_create_parents(&target)?;
                // The attributes are those of the file's first path.
                return fs::hard_link(target, &place);
            }
            EntryType::Symlink => {
                let target = entry.link_name_bytes().ok_or(ErrorKind::InvalidData)?;
                symlink(std::ffi::OsStr::from_bytes(&target), &place)?;
            }
            EntryType::Fifo => create_special_file(&place, entry, FileType::Fifo)?,
            EntryType::Char => create_special_file(&place, entry, FileType::CharacterDevice)?,
            EntryType::Block => create_special_file(&place, entry, FileType::BlockDevice)?,
            other => {
                let text = format!("unsupported entry type {other:?}");
                return Err(io::Error::new(ErrorKind::InvalidData, text));
            }
        }
        attributes.apply(&place, kind == EntryType::Symlink)
    }

    /// Takes over a file from the earlier pass, with its attributes, which are unchanged too.
    fn hard_link_unchanged_file(
        &self,
        attributes: &Attributes,
        path: &Path,
        place: &Path,
    ) -> io::Result<()> {
        let base = self.folders.base.as_ref().ok_or(ErrorKind::InvalidData)?;
        let earlier = base.join(path);
        // A link in place of a folder would lead to any file of the host.
        let is_folder = |path| fs::symlink_metadata(base.join(path)).is_ok_and(|m| m.is_dir());
        let is_within = path.ancestors().skip(1).all(is_folder);
        let is_same =
            || fs::symlink_metadata(&earlier).is_ok_and(|meta| attributes.is_unchanged(&meta));
        if !is_within || !is_same() {
            return Err(io::Error::other(super::DIFFERS));
        }
        fs::hard_link(earlier, place)
    }
}

fn create_special_file(
    place: &Path,
    entry: &Entry<'_, impl Read>,
    kind: FileType,
) -> io::Result<()> {
    let header = entry.header();
    let major = header.device_major()?.unwrap_or(0);
    let minor = header.device_minor()?.unwrap_or(0);
    let device = makedev(major, minor);
    mknodat(CWD, place, kind, Mode::RUSR, device)?;
    Ok(())
}
