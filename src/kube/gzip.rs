//! Compresses long answers (RFC 1952), as Kubernetes does: a list of pods becomes a tenth of its
//! size, which matters to clients behind a slow line.

use std::sync::LazyLock;

use miniz_oxide::deflate::compress_to_vec;

/// Deflate, no name and no time; the fastest compression, by an unknown system.
const HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 0xff];
/// Level of compression: the fastest, as in Kubernetes.
const LEVEL: u8 = 1;

/// Remainders of all bytes by CRC-32's polynomial.
static REMAINDERS: LazyLock<[u32; 256]> = LazyLock::new(|| {
    std::array::from_fn(|byte| {
        let byte = u32::try_from(byte).unwrap_or_default();
        (0..8).fold(byte, |rest, _| match rest & 1 {
            1 => rest >> 1 ^ 0xedb8_8320,
            _ => rest >> 1,
        })
    })
});

/// Returns the data as a gzip file.
pub fn gzip(data: &[u8]) -> Vec<u8> {
    let mut out = HEAD.to_vec();
    out.extend(compress_to_vec(data, LEVEL));
    out.extend(checksum(data).to_le_bytes());
    // The length modulo 2^32.
    out.extend(data.len().to_le_bytes().iter().take(4));
    out
}

/// Returns the CRC-32 of the data.
fn checksum(data: &[u8]) -> u32 {
    let remainders = &*REMAINDERS;
    !data.iter().fold(u32::MAX, |sum, byte| {
        let [low, ..] = sum.to_le_bytes();
        let remainder = remainders.get(usize::from(low ^ byte));
        sum >> 8 ^ remainder.copied().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use miniz_oxide::inflate::decompress_to_vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_checksum_is_that_of_other_programs() {
        assert_eq!(checksum(b"123456789"), 0xcbf4_3926);
        assert_eq!(checksum(b""), 0);
    }

    proptest! {
        #[test]
        fn data_is_the_same_when_it_is_unpacked(
            data in prop::collection::vec(any::<u8>(), 0..300), times in 1..50_usize,
        ) {
            let data = data.repeat(times);
            let packed = gzip(&data);
            let (rest, size) = packed.split_last_chunk::<4>().unwrap();
            prop_assert_eq!(u32::from_le_bytes(*size) as usize, data.len());
            let deflated = &rest[HEAD.len()..rest.len() - 4];
            prop_assert_eq!(decompress_to_vec(deflated).unwrap(), data);
        }
    }
}
