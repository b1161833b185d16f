//! Inflates header blocks: together they are one zlib stream (RFC 1950 and 1951) for the whole
//! connection, so that a block may copy from earlier ones and from SPDY's dictionary.

use flate2::{Decompress, FlushDecompress, Status};

use super::FrameError;

/// Maximum inflated size of a header block, bytes.
const BLOCK_BYTES_MAX: usize = 64 << 10;

/// First part of SPDY/3's dictionary; each word has its length before it, in four bytes.
const WORDS: &str = "options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,\
    accept-language,accept-ranges,age,allow,authorization,cache-control,connection,content-base,\
    content-encoding,content-language,content-length,content-location,content-md5,content-range,\
    content-type,date,etag,expect,expires,from,host,if-match,if-modified-since,if-none-match,\
    if-range,if-unmodified-since,last-modified,location,max-forwards,pragma,proxy-authenticate,\
    proxy-authorization,range,referer,retry-after,server,te,trailer,transfer-encoding,upgrade,\
    user-agent,vary,via,warning,www-authenticate,method,get,status,200 OK,version,HTTP/1.1,url,\
    public,set-cookie,keep-alive,origin";

/// Rest of the dictionary.
const TEXT: &str = "1001012012022052063003023033043053063074024054064074084094104114124134144154164\
    17502504505203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request\
    401 Unauthorized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 \
    Service UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, \
    Thu, Fri, Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,application/xml,\
    application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,\
    sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";

fn header_dictionary() -> Vec<u8> {
    let mut all = Vec::new();
    for word in WORDS.split(',') {
        let length = u32::try_from(word.len()).unwrap_or_default();
        all.extend_from_slice(&length.to_be_bytes());
        all.extend_from_slice(word.as_bytes());
    }
    all.extend_from_slice(TEXT.as_bytes());
    all
}

/// State of the zlib stream between two header blocks.
#[derive(Debug)]
pub(super) struct Inflater(Decompress);

impl Default for Inflater {
    fn default() -> Self {
        Self(Decompress::new(true))
    }
}

impl Inflater {
    /// Inflates the next header block. It has to end with a flush, as SPDY demands.
    pub fn inflate_block(&mut self, mut input: &[u8]) -> Result<Vec<u8>, FrameError> {
        let stream = &mut self.0;
        // `decompress_vec` stops at the capacity, so one more byte reveals a longer block.
        let mut block = Vec::with_capacity(BLOCK_BYTES_MAX + 1);
        loop {
            let before = stream.total_in();
            match stream.decompress_vec(input, &mut block, FlushDecompress::Sync) {
                Err(error) if error.needs_dictionary().is_some() => {
                    stream
                        .set_dictionary(&header_dictionary())
                        .map_err(|_| UNKNOWN_DICTIONARY)?;
                    let read = usize::try_from(stream.total_in() - before).unwrap_or(usize::MAX);
                    input = input.get(read..).unwrap_or_default();
                }
                Ok(_) if block.len() > BLOCK_BYTES_MAX => return Err(TOO_LONG),
                Ok(Status::StreamEnd) => return Err(ENDED),
                // The first block has at least the two bytes of the zlib header.
                Ok(_) if stream.total_in() >= 2 => return Ok(block),
                _ => return Err(CORRUPT),
            }
        }
    }
}

const UNKNOWN_DICTIONARY: FrameError =
    FrameError("the SPDY headers use an unknown compression dictionary");
const ENDED: FrameError = FrameError("the compressed SPDY header stream ended unexpectedly");
const CORRUPT: FrameError = FrameError("failed to decompress the SPDY headers");
const TOO_LONG: FrameError = FrameError("the SPDY headers are too long");

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let digits: Vec<u32> = hex.chars().map(|c| c.to_digit(16).unwrap()).collect();
        let byte = |pair: &[u32]| u8::try_from(pair[0] * 16 + pair[1]).unwrap();
        digits.chunks(2).map(byte).collect()
    }

    /// Returns a block without compression, with the head of the stream if it is the first.
    fn plain(data: &[u8], is_first: bool) -> Vec<u8> {
        let length = u16::try_from(data.len()).unwrap();
        let mut out = if is_first { vec![0x78, 1] } else { Vec::new() };
        out.push(0);
        out.extend(length.to_le_bytes());
        out.extend((!length).to_le_bytes());
        out.extend(data);
        out
    }

    #[test]
    fn dictionary_matches_spdy_3() {
        let all = header_dictionary();
        let (mut a, mut b) = (1_u32, 0_u32);
        for byte in &all {
            a = (a + u32::from(*byte)) % 65_521;
            b = (b + a) % 65_521;
        }
        assert_eq!(all.len(), 1_423);
        assert_eq!(b << 16 | a, 0xe3c6_a7c2);
    }

    #[test]
    fn blocks_copy_from_the_dictionary_and_from_earlier_blocks() {
        let mut inflater = Inflater::default();
        let first = "78f9e3c6a7c202253a48f95b044aab4c16064092b308125b99a054cc68004e872545a989b9d0\
                     a2863515141100000000ffff";
        let first = inflater.inflate_block(&bytes(first)).unwrap();
        let wanted = b"\0\0\0\x03\0\0\0\x04port\0\0\0\x0280\0\0\0\trequestid\0\0\0\x010\
                       \0\0\0\nstreamtype\0\0\0\x05error";
        assert_eq!(first, wanted);
        let second = inflater
            .inflate_block(&bytes("224b2ba8944a04000000ffff"))
            .unwrap();
        assert!(second.ends_with(b"streamtype\0\0\0\x04data"));
        assert_eq!(first[..40], second[..40]);
    }

    #[test]
    fn blocks_may_use_dynamic_huffman_codes() {
        let block = "78f9e3c6a7c21493c901c02008045ba18470c8d17f63997d69745906829fb9959d795b3ccbb6\
                     3aebb27563aecc83b58a5b1487044d3cd63dcb28f444a36378acb6ecc5d99bb646d7acc3f770\
                     bedc1fba6bf912e81f0eee58b93c3d30f7549652baa7bc2d8016c940e45b6280903987c2451c\
                     df19835e161aacd0cc446b373a5bdd1eba5444e22f68c813bf2c9c533972c8964bde3c087819\
                     74415495f055415a0d738daa55193c0fb7e72a38553137f654f31bed8eb3e689d10674ad06f5\
                     23b607975efce67b6a0e11434e9b47de1908e66059b57e03be2dfd8b867917fa531d28d84149\
                     37a9f2967a7f000000ffff";
        let squares: String = (0..100).map(|n| format!("{} ", n * n)).collect();
        let inflated = Inflater::default().inflate_block(&bytes(block)).unwrap();
        assert_eq!(String::from_utf8(inflated).unwrap(), squares);
    }

    /// Returns a block with fixed codes: many copies of 258 bytes from one byte before.
    fn endless() -> Vec<u8> {
        // The code of length 258 is 11000101, that of distance 1 is 00000.
        let copy = [1, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 0, 0];
        let bits: Vec<u8> = [0, 1, 0].into_iter().chain(copy.repeat(400)).collect();
        let byte = |bits: &[u8]| bits.iter().rev().fold(0, |byte, bit| byte << 1 | bit);
        bits.chunks(8).map(byte).collect()
    }

    #[test]
    fn corrupt_and_unbounded_blocks_are_rejected() {
        let refused = |bytes: &[u8]| Inflater::default().inflate_block(bytes).unwrap_err();
        assert_eq!(refused(b""), CORRUPT);
        assert_eq!(refused(b"GET / HTTP/1.1"), CORRUPT);
        let other = refused(&[0x78, 0xf9, 1, 2, 3, 4]);
        assert!(other.0.contains("dictionary"), "{other}");
        assert!(refused(&[0x78, 1, 3, 0, 0, 0, 0, 1]).0.contains("ended"));
        let copies = [plain(b"a", true), endless()].concat();
        assert_eq!(refused(&copies), TOO_LONG);
    }

    proptest! {
        #[test]
        fn blocks_without_compression_are_copied(
            blocks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..64), 1..8),
        ) {
            let mut inflater = Inflater::default();
            for (index, data) in blocks.iter().enumerate() {
                prop_assert_eq!(&inflater.inflate_block(&plain(data, index == 0)).unwrap(), data);
            }
        }

        #[test]
        fn any_bytes_are_inflated_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..256)) {
            let mut inflater = Inflater::default();
            prop_assert_eq!(inflater.inflate_block(&[0x78, 1]).unwrap(), b"");
            if let Ok(block) = inflater.inflate_block(&bytes) {
                prop_assert!(block.len() <= BLOCK_BYTES_MAX);
            }
        }
    }
}
