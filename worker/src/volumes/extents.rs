//! Data of a file without its holes, in the sparse format of GNU tar.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::FileExt;

use rustix::fs::SeekFrom;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

/// Size of the blocks in `st_blocks`, bytes.
const BLOCK_BYTES: u64 = 512;

/// Offset and length of each part of a file that has data.
type Extents = Vec<(u64, u64)>;

/// Returns the parts of a file of this size; `None` if it has no holes.
fn find_extents(file: &File, size: u64, blocks: u64) -> io::Result<Option<Extents>> {
    if blocks.saturating_mul(BLOCK_BYTES) >= size {
        return Ok(None);
    }
    let mut parts = Extents::new();
    let mut at = 0;
    while at < size {
        let from = match rustix::fs::seek(file, SeekFrom::Data(at)) {
            Ok(from) if from < size => from,
            Ok(_) | Err(rustix::io::Errno::NXIO) => break,
            // The file system does not tell holes from data.
            Err(rustix::io::Errno::INVAL) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let to = rustix::fs::seek(file, SeekFrom::Hole(from))?.min(size);
        if to <= from {
            break;
        }
        parts.push((from, to - from));
        at = to;
    }
    let is_whole = parts == [(0, size)];
    // The format has no place for parts that begin within a block.
    let is_aligned = parts.iter().all(|(from, _)| from % BLOCK_BYTES == 0);
    Ok((!is_whole && is_aligned).then_some(parts))
}

/// Data of a file for an archive. It is as long as the file was at first, whatever happens to it.
pub struct SparseReader<'a> {
    file: &'a File,
    /// Remaining parts, the next one last.
    parts: Extents,
    /// Whether the file became shorter; zeros replace what is missing.
    pub is_short: bool,
}

impl Read for SparseReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some((at, left)) = self.parts.last_mut() else {
            return Ok(0);
        };
        let most = usize::try_from(*left).map_or(into.len(), |left| left.min(into.len()));
        let into = into.get_mut(..most).unwrap_or_default();
        let mut read = 0;
        if !self.is_short {
            read = self.file.read_at(into, *at)?;
        }
        if read == 0 {
            self.is_short = true;
            into.fill(0);
            read = into.len();
        }
        let length = u64::try_from(read).unwrap_or(0);
        *at += length;
        *left -= length;
        if *left == 0 {
            self.parts.pop();
        }
        Ok(read)
    }
}

/// Completes the header of a file that may have holes. Returns what follows the header: the rest
/// of the list of parts, and the data.
pub fn prepare_sparse_entry<'a>(
    file: &'a File,
    size: u64,
    blocks: u64,
    header: &mut Header,
) -> io::Result<(Cursor<Vec<u8>>, SparseReader<'a>)> {
    let found = find_extents(file, size, blocks)?;
    let mut list = Vec::new();
    if let Some(parts) = &found {
        let length = parts.iter().map(|(_, length)| length).sum();
        header.set_entry_type(EntryType::GNUSparse);
        header.set_size(length);
        // An empty part at the end gives the size of the file.
        let mut all = parts.iter().copied().chain([(size, 0)]).peekable();
        let mut fill = |places: &mut [GnuSparseHeader]| {
            for (place, (at, length)) in places.iter_mut().zip(&mut all) {
                place.set_offset(at);
                place.set_length(length);
            }
            all.peek().is_some()
        };
        if let Some(gnu) = header.as_gnu_mut() {
            gnu.set_real_size(size);
            let mut more = fill(&mut gnu.sparse);
            gnu.set_is_extended(more);
            while more {
                let mut further = GnuExtSparseHeader::new();
                more = fill(further.sparse_mut());
                further.set_is_extended(more);
                list.extend_from_slice(further.as_bytes());
            }
        }
    } else {
        header.set_size(size);
    }
    let mut parts = found.unwrap_or_else(|| vec![(0, size)]);
    parts.retain(|(_, length)| *length > 0);
    parts.reverse();
    let data = SparseReader {
        file,
        parts,
        is_short: false,
    };
    Ok((Cursor::new(list), data))
}
