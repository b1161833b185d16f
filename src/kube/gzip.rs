//! Compresses long answers (RFC 1952), as Kubernetes does: a list of pods becomes a tenth of its
//! size, which matters to clients behind a slow line.

use std::io::Read;

use flate2::Compression;
use flate2::bufread::GzEncoder;

/// The fastest level that builds Huffman codes for its data; level 1 of zlib-rs uses fixed ones.
const LEVEL: Compression = Compression::new(2);

/// Returns the data as a gzip file.
pub fn gzip(data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    // Reading from a slice cannot fail.
    let _ = GzEncoder::new(data, LEVEL).read_to_end(&mut out);
    out
}

#[cfg(test)]
mod tests {
    use flate2::bufread::GzDecoder;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn checksum_matches_other_implementations() {
        assert!(gzip(b"123456789").ends_with(&[0x26, 0x39, 0xf4, 0xcb, 9, 0, 0, 0]));
        assert!(gzip(b"").ends_with(&[0; 8]));
    }

    proptest! {
        #[test]
        fn compression_round_trips(
            data in prop::collection::vec(any::<u8>(), 0..300), times in 1..50_usize,
        ) {
            let data = data.repeat(times);
            let mut unpacked = Vec::new();
            GzDecoder::new(&gzip(&data)[..]).read_to_end(&mut unpacked).unwrap();
            prop_assert_eq!(unpacked, data);
        }
    }
}
