//! Bech32 encoding (BIP 173) of the keys of age: a name, 32 bytes and a checksum.

use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, Hrp};

/// Encodes bytes as Bech32; `name` is the prefix. Empty if the prefix is invalid or the text would
/// exceed 1,023 characters.
pub fn encode(name: &str, bytes: &[u8]) -> String {
    let text = Hrp::parse(name).map(|prefix| bech32::encode::<Bech32>(prefix, bytes));
    text.ok().and_then(Result::ok).unwrap_or_default()
}

/// Decodes Bech32 in lower or upper case. `None` unless the prefix is `name` (in lower case) and
/// the checksum is correct.
pub fn decode(name: &str, text: &str) -> Option<Vec<u8>> {
    let checked = CheckedHrpstring::new::<Bech32>(text).ok()?;
    let bytes: Vec<u8> = checked.byte_iter().collect();
    // Also rejects another prefix, and padding that is not zero.
    encode(name, &bytes)
        .eq_ignore_ascii_case(text)
        .then_some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn matches_the_published_encoding() {
        // Valid strings from BIP 173, with an empty payload.
        assert_eq!(encode("a", &[]), "a12uel5l");
        assert_eq!(decode("a", "A12UEL5L"), Some(Vec::new()));
        let program = "751e76e8199196d454941c45d1b3a323f1433bd6";
        let bytes: Vec<u8> = (0..program.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&program[at..at + 2], 16).unwrap())
            .collect();
        assert_eq!(decode("x", &encode("x", &bytes)), Some(bytes));
    }

    proptest! {
        #[test]
        fn round_trips_and_detects_typos(
            bytes in proptest::collection::vec(any::<u8>(), 32),
            at in any::<prop::sample::Index>(),
            other in any::<prop::sample::Index>(),
        ) {
            let text = encode("age", &bytes);
            prop_assert_eq!(decode("age", &text), Some(bytes.clone()));
            prop_assert_eq!(decode("age", &text.to_uppercase()), Some(bytes));
            prop_assert_eq!(decode("bge", &text), None);
            let digit = char::from(b"qpzry9x8gf2tvdw0s3jn54khce6mua7l"[other.index(32)]);
            let mut slip: Vec<char> = text.chars().collect();
            let at = 4 + at.index(slip.len() - 4);
            if slip[at] != digit {
                slip[at] = digit;
                prop_assert_eq!(decode("age", &slip.into_iter().collect::<String>()), None);
            }
        }
    }
}
