//! Writes a volume's files into an archive, while containers may change them.
//!
//! Invariant: follows no link that a container could have made. Every folder is opened from the
//! one above it, and only one name is looked up at a time.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions, ReadDir};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use skep_archive::copy_truncated;
use tar::{Builder, EntryType, Header};

use super::attributes::{self, PaxRecords, XattrReader};
use super::checkpoint::Checkpoint;
use super::extents;
use super::header::ArchiveHeader;
use super::layout::NEW;

/// Name of the entries that hold a long name or target, as GNU tar writes it.
const LONG_NAME: &[u8] = b"././@LongLink";
/// The kernel's limit for a path, with a zero at its end, bytes.
const PATH_BYTES_MAX: usize = 4096;

/// Writes the folder `root` into `out`. Returns the writer, and how many files changed while they
/// were read.
pub fn pack<W: Write>(
    root: &Path,
    head: &ArchiveHeader,
    since: Option<Checkpoint>,
    out: W,
) -> io::Result<(W, u64)> {
    // The content is unpacked into a folder of this name first.
    let place = root.with_file_name(NEW).join("");
    let mut pack = TarPacker {
        archive: Builder::new(out),
        since,
        reader: XattrReader::default(),
        first: HashMap::new(),
        changed: 0,
        path_bytes_max: PATH_BYTES_MAX.saturating_sub(place.as_os_str().len() + 1),
    };
    head.write(&mut pack.archive)?;
    pack.write_tree(root)?;
    Ok((pack.archive.into_inner()?, pack.changed))
}

struct TarPacker<W: Write> {
    archive: Builder<W>,
    /// Files that have not changed since then are written without their data.
    since: Option<Checkpoint>,
    reader: XattrReader,
    /// First path of each file that has several, by device and inode.
    first: HashMap<(u64, u64), PathBuf>,
    changed: u64,
    /// Longest path within the volume that can be unpacked again.
    path_bytes_max: usize,
}

/// A folder whose entries are being written.
struct OpenDir {
    file: File,
    /// Path within the volume.
    path: PathBuf,
    entries: ReadDir,
}

impl OpenDir {
    fn open(at: &Path, path: PathBuf) -> io::Result<Self> {
        let file = open_nofollow(at, OFlag::O_DIRECTORY)?;
        let entries = fs::read_dir(fd_path(&file))?;
        Ok(Self {
            file,
            path,
            entries,
        })
    }
}

/// Returns a path that leads to an open folder, whatever its name is now.
fn fd_path(folder: &File) -> PathBuf {
    format!("/proc/self/fd/{}", folder.as_raw_fd()).into()
}

/// Opens a file or folder, unless it is a link. Does not wait for the other end of a pipe.
pub fn open_nofollow(path: &Path, flag: OFlag) -> io::Result<File> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_NOCTTY | flag;
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(flags.bits());
    options.open(path)
}

/// Whether the error means that a file was removed or replaced since it was listed.
fn is_file_gone(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(
        errno,
        Some(Errno::ENOENT | Errno::ELOOP | Errno::ENOTDIR | Errno::ENXIO | Errno::ESTALE)
    )
}

/// Returns the error for a path that is too long, of which `first` is the beginning.
fn path_too_long_error(first: &OsStr, bytes_max: usize) -> io::Error {
    let text = format!(
        "{}: contains a path longer than {bytes_max} bytes, which is too long to unpack: move or \
         remove the deeply nested files",
        Path::new(first).display()
    );
    io::Error::new(io::ErrorKind::InvalidFilename, text)
}

fn build_tar_header(meta: &Metadata, kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(0);
    header.set_mode(meta.mode() & 0o7777);
    header.set_uid(meta.uid().into());
    header.set_gid(meta.gid().into());
    header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
    header
}

impl<W: Write> TarPacker<W> {
    fn write_tree(&mut self, root: &Path) -> io::Result<()> {
        let mut folders = vec![OpenDir::open(root, PathBuf::new())?];
        while let Some(folder) = folders.last_mut() {
            let Some(entry) = folder.entries.next() else {
                // After its content, which would change its time again when it is unpacked.
                if let Some(folder) = folders.pop() {
                    self.write_directory(&folder)?;
                }
                continue;
            };
            let name = entry?.file_name();
            // Each open folder has its whole path, which nothing else limits.
            if folder.path.as_os_str().len() + 1 + name.len() > self.path_bytes_max {
                let first = folder.path.iter().next().unwrap_or(&name);
                return Err(path_too_long_error(first, self.path_bytes_max));
            }
            let path = folder.path.join(&name);
            let at = fd_path(&folder.file).join(&name);
            let packed = match fs::symlink_metadata(&at) {
                Ok(meta) if meta.is_dir() => {
                    OpenDir::open(&at, path.clone()).map(|folder| folders.push(folder))
                }
                Ok(meta) if meta.is_file() => self.write_file(&at, &path),
                Ok(meta) => self.write_special_file(&at, &path, &meta),
                Err(error) => Err(error),
            };
            match packed {
                Err(error) if is_file_gone(&error) => self.changed += 1,
                Err(error) => {
                    let text = format!("{}: {error}", path.display());
                    return Err(io::Error::new(error.kind(), text));
                }
                Ok(()) => {}
            }
        }
        Ok(())
    }

    fn write_directory(&mut self, folder: &OpenDir) -> io::Result<()> {
        let meta = folder.file.metadata()?;
        let mut records = self.reader.read_from_file(&folder.file)?;
        records.extend(attributes::mtime_records(&meta));
        let path = if folder.path.as_os_str().is_empty() {
            Path::new(".")
        } else {
            &folder.path
        };
        let header = build_tar_header(&meta, EntryType::Directory);
        self.append(records, header, path, io::empty())
    }

    fn write_file(&mut self, at: &Path, path: &Path) -> io::Result<()> {
        let file = open_nofollow(at, OFlag::empty())?;
        let meta = file.metadata()?;
        if !meta.is_file() {
            return Err(Errno::ENOENT.into());
        }
        if self.try_write_hard_link(path, &meta)? {
            return Ok(());
        }
        let mut header = build_tar_header(&meta, EntryType::Regular);
        let mut records = self.reader.read_from_file(&file)?;
        records.extend(attributes::mtime_records(&meta));
        let is_same =
            |since: &Checkpoint| since.is_unchanged(&meta) && meta.nlink() == 1 && meta.size() > 0;
        if self.since.as_ref().is_some_and(is_same) {
            records.push(attributes::unchanged_file_record(&meta));
            return self.append(records, header, path, io::empty());
        }
        let (list, mut data) =
            extents::prepare_sparse_entry(&file, meta.size(), meta.blocks(), &mut header)?;
        self.append(records, header, path, list.chain(&mut data))?;
        let after = file.metadata()?;
        let times = |meta: &Metadata| (meta.mtime(), meta.mtime_nsec(), meta.size());
        if data.is_short || times(&meta) != times(&after) {
            self.changed += 1;
        }
        Ok(())
    }

    /// Writes a hard link if the file is in the archive already. Otherwise returns false, and the
    /// caller has to write the file, because later links refer to it.
    fn try_write_hard_link(&mut self, path: &Path, meta: &Metadata) -> io::Result<bool> {
        if meta.nlink() < 2 {
            return Ok(false);
        }
        let key = (meta.dev(), meta.ino());
        let Some(first) = self.first.get(&key).cloned() else {
            self.first.insert(key, path.to_owned());
            return Ok(false);
        };
        let header = build_tar_header(meta, EntryType::Link);
        self.write_link(header, path, &first, attributes::mtime_records(meta))?;
        Ok(true)
    }

    /// Writes what has no data: links, pipes and devices.
    fn write_special_file(&mut self, at: &Path, path: &Path, meta: &Metadata) -> io::Result<()> {
        let kind = meta.file_type();
        let entry = if kind.is_symlink() {
            EntryType::Symlink
        } else if kind.is_fifo() {
            EntryType::Fifo
        } else if kind.is_char_device() {
            EntryType::Char
        } else if kind.is_block_device() {
            EntryType::Block
        } else {
            // A socket belongs to the process that listens on it, which makes it again.
            return Ok(());
        };
        let mut records = self.reader.read_from_path(at)?;
        records.extend(attributes::mtime_records(meta));
        let target = kind.is_symlink().then(|| fs::read_link(at)).transpose()?;
        if self.try_write_hard_link(path, meta)? {
            return Ok(());
        }
        let mut header = build_tar_header(meta, entry);
        if let Some(target) = target {
            return self.write_link(header, path, &target, records);
        }
        header.set_device_major(rustix::fs::major(meta.rdev()))?;
        header.set_device_minor(rustix::fs::minor(meta.rdev()))?;
        self.append(records, header, path, io::empty())
    }

    fn write_link(
        &mut self,
        mut header: Header,
        path: &Path,
        target: &Path,
        records: PaxRecords,
    ) -> io::Result<()> {
        let field = &mut header.as_old_mut().linkname;
        self.set_name_field(field, target, EntryType::GNULongLink)?;
        self.append(records, header, path, io::empty())
    }

    fn append(
        &mut self,
        records: PaxRecords,
        mut header: Header,
        path: &Path,
        data: impl Read,
    ) -> io::Result<()> {
        if !records.is_empty() {
            let encode =
                |(key, value): &(Vec<u8>, Vec<u8>)| attributes::encode_pax_record(key, value);
            let encoded: Vec<u8> = records.iter().flat_map(encode).collect();
            self.write_extension_header(Header::new_ustar(), EntryType::XHeader, &encoded)?;
        }
        self.set_name_field(&mut header.as_old_mut().name, path, EntryType::GNULongName)?;
        header.set_cksum();
        self.archive.append(&header, data)
    }

    /// Puts a path into a header's field, and into an entry of the kind `long` if it does not fit.
    /// The archive library refuses long paths that are not UTF-8.
    fn set_name_field(&mut self, field: &mut [u8], path: &Path, long: EntryType) -> io::Result<()> {
        let bytes = path.as_os_str().as_bytes();
        copy_truncated(field, bytes);
        if bytes.len() <= field.len() {
            return Ok(());
        }
        let mut header = Header::new_gnu();
        copy_truncated(&mut header.as_old_mut().name, LONG_NAME);
        self.write_extension_header(header, long, &[bytes, b"\0"].concat())
    }

    /// Writes an entry that describes the next one.
    fn write_extension_header(
        &mut self,
        mut header: Header,
        kind: EntryType,
        data: &[u8],
    ) -> io::Result<()> {
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(u64::try_from(data.len()).unwrap_or(0));
        header.set_cksum();
        self.archive.append(&header, data)
    }
}
