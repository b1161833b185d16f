//! Reads the content of a secret or config from a file or from standard input.

use std::io::Read;
use std::path::Path;

use skep_proto::{Error, Result};

/// Maximum content size, bytes; more than any manager accepts.
const BYTES_MAX: u64 = 2 << 20;

/// Reads `path`; `-` is standard input.
pub fn read_file_or_stdin(path: &Path) -> Result<Vec<u8>> {
    let failed = |e: std::io::Error| Error::invalid("FILE", format!("{}: {e}", path.display()));
    let data = if path == Path::new("-") {
        read_bounded(std::io::stdin().lock())
    } else {
        std::fs::File::open(path).and_then(read_bounded)
    };
    data.map_err(failed)?.ok_or_else(|| {
        Error::invalid("FILE", format!("exceeds {BYTES_MAX} bytes"))
            .hint("a secret must be smaller than 500 KiB, a config smaller than 1000 KiB")
    })
}

/// Reads all of `reader`; `None` if it has more than `BYTES_MAX`.
pub fn read_bounded(reader: impl Read) -> std::io::Result<Option<Vec<u8>>> {
    let mut data = Vec::new();
    reader.take(BYTES_MAX + 1).read_to_end(&mut data)?;
    Ok((data.len() as u64 <= BYTES_MAX).then_some(data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_whole_or_refused() {
        let data = read_bounded(&b"abc"[..]).unwrap().unwrap();
        assert_eq!(data, b"abc");
        assert_eq!(read_bounded(std::io::repeat(0)).unwrap(), None);
        let error = read_file_or_stdin(Path::new("/dev/zero")).unwrap_err();
        assert_eq!(error.field, "FILE");
        let error = read_file_or_stdin(Path::new("/no/such/file")).unwrap_err();
        assert!(error.message.contains("/no/such/file"));
    }
}
