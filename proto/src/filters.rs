//! Limits of the filters in a request, because each object or event is compared with all of them.

pub use crate::compat::filters::*;
use crate::v1::FilterTerm;
use crate::{Error, Result};

/// Maximum filters per request.
pub const TERMS_MAX: usize = 5_000;
/// Maximum size of all keys and values of a request's filters, in bytes.
pub const BYTES_MAX: usize = 256 << 10;

/// Fails if these are more filters than a request may have, or longer ones.
pub fn check_limits(terms: &[FilterTerm]) -> Result<()> {
    let count = terms.len();
    if count > TERMS_MAX {
        let why = format!("has {count} filters; at most {TERMS_MAX} are allowed");
        return Err(Error::invalid("filters", why));
    }
    let sizes = terms.iter().map(|term| term.key.len() + term.value.len());
    let bytes: usize = sizes.sum();
    if bytes > BYTES_MAX {
        let why = format!("the filters are {bytes} bytes long; at most {BYTES_MAX} are allowed");
        return Err(Error::invalid("filters", why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_count_and_length_are_limited() {
        let terms = |count: usize, bytes: usize| {
            let term = FilterTerm {
                key: "id".to_owned(),
                value: "x".repeat(bytes),
            };
            check_limits(&vec![term; count])
        };
        assert_eq!(terms(TERMS_MAX, 40), Ok(()));
        assert_eq!(terms(1, BYTES_MAX - 2), Ok(()));
        for (count, bytes) in [(TERMS_MAX + 1, 0), (1, BYTES_MAX), (2, BYTES_MAX / 2)] {
            let error = terms(count, bytes).unwrap_err();
            assert_eq!(error.field, "filters", "{count} of {bytes} bytes");
        }
    }
}
