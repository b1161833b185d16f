//! Limits the memory for which an archive can ask.
//!
//! The crate `tar` reads long names, attributes and lists of holes whole before the file that they
//! belong to, and a few compressed bytes are enough for gigabytes of them.

use std::io::{self, ErrorKind, Read};

use tar::{EntryType, GnuExtSparseHeader, Header, PaxExtensions};

/// Deprecated public names of earlier releases. Nothing in this workspace uses them.
mod compat {
    #[deprecated = "use `BoundedTarReader`"]
    pub use crate::BoundedTarReader as Bounded;
}
pub use compat::*;

/// Maximum size of a long name, of a link's long target, and of a file's attributes, bytes.
pub const NOTE_BYTES_MAX: u64 = 16 << 20;
/// Size of a header. Content is padded to a multiple of it.
const BLOCK_BYTES: u64 = 512;

/// Reader for [`tar::Archive`], which fails at the header of what is too large.
///
/// Finds the headers in the same way as that crate, whose functions it reads them with.
#[derive(Debug)]
pub struct BoundedTarReader<R> {
    archive: R,
    /// Bytes that were read.
    at: u64,
    /// Bytes to pass over before `part`.
    before: u64,
    part: MetadataPart,
    /// Content of `part` so far, and how many bytes of it are missing.
    content: Vec<u8>,
    missing: u64,
    /// Bytes to pass over after `part`, if that is no header.
    after: u64,
    /// Size of the next file according to its attributes, which take precedence over its header.
    size: Option<u64>,
    /// Parts without data in the present list of holes.
    empty: usize,
}

/// Part of an archive that has to be understood.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MetadataPart {
    Header,
    /// Attributes of the next file.
    Attributes,
    /// Further block of the list of a file's holes.
    Holes,
    /// All that follows the last entry.
    Rest,
}

impl<R> BoundedTarReader<R> {
    /// Reads an archive from its beginning.
    pub fn new(archive: R) -> Self {
        Self {
            archive,
            at: 0,
            before: 0,
            part: MetadataPart::Header,
            content: Vec::new(),
            missing: BLOCK_BYTES,
            after: 0,
            size: None,
            empty: 0,
        }
    }

    /// Follows the archive through the bytes that were read last.
    fn scan_bytes(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() && self.part != MetadataPart::Rest {
            let mut take = |left: &mut u64| {
                let most = usize::try_from(*left).map_or(bytes.len(), |left| left.min(bytes.len()));
                let taken = bytes.split_off(..most).unwrap_or_default();
                let length = u64::try_from(most).unwrap_or(0);
                *left -= length;
                self.at += length;
                taken
            };
            take(&mut self.before);
            self.content.extend_from_slice(take(&mut self.missing));
            if self.before == 0 && self.missing == 0 {
                let content = std::mem::take(&mut self.content);
                self.parse_metadata(&content)?;
            }
        }
        Ok(())
    }

    fn begin_metadata_part(&mut self, before: u64, part: MetadataPart, size: u64) {
        self.before = before;
        self.part = part;
        self.missing = size;
    }

    fn parse_metadata(&mut self, content: &[u8]) -> io::Result<()> {
        match self.part {
            MetadataPart::Header => return self.parse_header(content),
            MetadataPart::Attributes => {
                self.size = pax_file_size(content);
                self.begin_metadata_part(self.after, MetadataPart::Header, BLOCK_BYTES);
            }
            MetadataPart::Holes => {
                let mut list = GnuExtSparseHeader::new();
                copy_truncated(list.as_mut_bytes(), content);
                let is_empty = |part: &&tar::GnuSparseHeader| {
                    !part.is_empty() && part.length().is_ok_and(|length| length == 0)
                };
                self.empty += list.sparse().iter().filter(is_empty).count();
                // The last part may be empty, to give the file's size. All others come with data,
                // and memory for them grows no faster than that.
                if self.empty > 1 {
                    return Err(self.limit_error("a sparse file map has empty entries"));
                }
                if list.is_extended() {
                    self.begin_metadata_part(0, MetadataPart::Holes, BLOCK_BYTES)
                } else {
                    self.begin_metadata_part(self.after, MetadataPart::Header, BLOCK_BYTES)
                }
            }
            MetadataPart::Rest => {}
        }
        Ok(())
    }

    fn parse_header(&mut self, content: &[u8]) -> io::Result<()> {
        let mut header = Header::new_old();
        copy_truncated(header.as_mut_bytes(), content);
        let is_end = content.iter().all(|byte| *byte == 0);
        // Where the size cannot be read, the archive is refused by the one who reads it.
        let Some(size) = header.entry_size().ok().filter(|_| !is_end) else {
            self.part = MetadataPart::Rest;
            return Ok(());
        };
        let kind = header.entry_type();
        let what = match kind {
            EntryType::GNULongName => "a file name",
            EntryType::GNULongLink => "a link target",
            EntryType::XHeader => "an extended header",
            EntryType::XGlobalHeader => "a global header",
            _ => {
                let data = padded_size(self.size.take().unwrap_or(size));
                self.empty = 0;
                self.after = data;
                let gnu = header.as_gnu().filter(|_| kind.is_gnu_sparse());
                if gnu.is_some_and(tar::GnuHeader::is_extended) {
                    self.begin_metadata_part(0, MetadataPart::Holes, BLOCK_BYTES)
                } else {
                    self.begin_metadata_part(data, MetadataPart::Header, BLOCK_BYTES)
                }
                return Ok(());
            }
        };
        if size > NOTE_BYTES_MAX {
            let text = format!("{what} is {size} bytes long; the limit is {NOTE_BYTES_MAX}");
            return Err(self.limit_error(&text));
        }
        // In archives older than these kinds, they are files like any other.
        let is_known = header.as_gnu().is_some() || header.as_ustar().is_some();
        if is_known && kind.is_pax_local_extensions() {
            self.after = padded_size(size) - size;
            self.begin_metadata_part(0, MetadataPart::Attributes, size);
        } else {
            self.size = self.size.filter(|_| is_known);
            self.begin_metadata_part(padded_size(size), MetadataPart::Header, BLOCK_BYTES);
        }
        Ok(())
    }

    /// Returns the error for what the block says that was read last.
    fn limit_error(&self, text: &str) -> io::Error {
        let at = self.at - BLOCK_BYTES;
        io::Error::new(
            ErrorKind::InvalidData,
            format!("at byte {at} of the archive, {text}"),
        )
    }
}

impl<R: Read> Read for BoundedTarReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.archive.read(into)?;
        self.scan_bytes(into.get(..length).unwrap_or_default())?;
        Ok(length)
    }
}

/// Copies as much of `content` as fits into a block of an archive, or into a field of a header.
pub fn copy_truncated(into: &mut [u8], content: &[u8]) {
    for (to, from) in into.iter_mut().zip(content) {
        *to = *from;
    }
}

fn padded_size(size: u64) -> u64 {
    size.checked_next_multiple_of(BLOCK_BYTES)
        .unwrap_or(u64::MAX)
}

/// Returns the size of a file according to its attributes.
fn pax_file_size(attributes: &[u8]) -> Option<u64> {
    let mut readable = PaxExtensions::new(attributes).map_while(Result::ok);
    let size = readable.find(|attribute| attribute.key() == Ok("size"))?;
    size.value().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use tar::{Archive, Builder};

    use super::*;

    fn header(kind: EntryType, size: u64) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(0o644);
        header.set_cksum();
        header
    }

    /// Returns the path, size and content of all entries, as read by a few bytes at a time.
    fn entries(archive: impl Read) -> io::Result<Vec<(String, u64, Vec<u8>)>> {
        let mut found = Vec::new();
        for entry in Archive::new(archive).entries()? {
            let mut entry = entry?;
            let mut content = Vec::new();
            // Leaves some content to be passed over.
            entry.by_ref().take(700).read_to_end(&mut content)?;
            found.push((entry.path()?.display().to_string(), entry.size(), content));
        }
        Ok(found)
    }

    #[test]
    fn oversized_entry_is_rejected_at_its_header() {
        for kind in [
            EntryType::GNULongName,
            EntryType::GNULongLink,
            EntryType::XHeader,
            EntryType::XGlobalHeader,
        ] {
            // The larger size is written in base 256.
            for size in [NOTE_BYTES_MAX + 1, 1 << 40] {
                let mut archive = Builder::new(Vec::new());
                let file = header(EntryType::Regular, 3);
                archive.append(&file, &b"one"[..]).unwrap();
                archive.append(&header(kind, size), io::empty()).unwrap();
                let archive = archive.into_inner().unwrap();
                let error = entries(BoundedTarReader::new(archive.as_slice())).unwrap_err();
                let text = error.to_string();
                assert!(text.contains(&format!("{size} bytes")), "{kind:?}: {text}");
                assert!(text.starts_with("at byte 1024 "), "{kind:?}: {text}");
            }
        }
    }

    #[test]
    fn sparse_map_memory_is_bounded_by_data_size() {
        let mut list = GnuExtSparseHeader::new();
        for part in list.sparse_mut() {
            part.set_offset(0);
            part.set_length(0);
        }
        let mut file = header(EntryType::GNUSparse, 0);
        file.as_gnu_mut().unwrap().set_is_extended(true);
        file.set_cksum();
        let mut archive = Builder::new(Vec::new());
        archive.append(&file, list.as_bytes().as_slice()).unwrap();
        let archive = archive.into_inner().unwrap();
        let error = entries(BoundedTarReader::new(archive.as_slice())).unwrap_err();
        assert!(error.to_string().contains("sparse file map"), "{error}");
    }

    #[test]
    fn valid_archive_is_read_unchanged() {
        let mut archive = Builder::new(Vec::new());
        // As content, it is no entry.
        let evil = header(EntryType::GNULongName, 1 << 40);
        let evil = evil.as_bytes().repeat(3);
        let size = u64::try_from(evil.len()).unwrap();
        let mut file = header(EntryType::Regular, size);
        for name in ["short".to_owned(), "long/".repeat(60) + "name"] {
            archive
                .append_data(&mut file, name, evil.as_slice())
                .unwrap();
        }
        let mut link = header(EntryType::Symlink, 0);
        archive
            .append_link(&mut link, "link", "far/".repeat(60))
            .unwrap();
        // The size that counts is the first one in the attributes.
        let text = size.to_string();
        let attributes = [("mtime", "1"), ("size", text.as_str()), ("size", "0")];
        let attributes = attributes.map(|(key, value)| (key, value.as_bytes()));
        archive.append_pax_extensions(attributes).unwrap();
        let mut file = header(EntryType::Regular, 0);
        file.set_path("by its attributes").unwrap();
        file.set_cksum();
        archive.append(&file, evil.as_slice()).unwrap();
        archive.append_pax_extensions([("a", &b"b"[..])]).unwrap();
        let mut last = header(EntryType::Regular, 4);
        archive
            .append_data(&mut last, "last", &b"last"[..])
            .unwrap();
        let archive = archive.into_inner().unwrap();

        let found = entries(BoundedTarReader::new(archive.as_slice())).unwrap();
        assert_eq!(found, entries(archive.as_slice()).unwrap());
        assert_eq!((found.len(), found[3].1), (5, size));
        // Headers arrive in pieces, or several at once.
        for length in [1, 7, 512, 5000, archive.len()] {
            let mut followed = BoundedTarReader::new(io::empty());
            for piece in archive.chunks(length) {
                followed.scan_bytes(piece).unwrap();
            }
            assert_eq!(
                followed.part,
                MetadataPart::Rest,
                "{length} bytes at a time"
            );
        }
    }
}
