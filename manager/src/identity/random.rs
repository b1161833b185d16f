//! Secrets and ids from the operating system's random generator.

use skep_proto::token::{JoinToken, SECRET_BYTES};
use skep_proto::v1::{WriteRequest, write_request::Verb};
use skep_proto::{Result, base36, seal};

use crate::seam::write_request_in_term;

/// Length of an id, characters.
const ID_LEN: usize = 25;

/// Generates an id for a node or cluster: 25 characters in base 36, as in Swarm.
pub fn random_id() -> Result<String> {
    // 17 bytes give 27 digits; the first ones are not uniformly distributed.
    let digits = base36::encode(&seal::random_bytes::<17>()?, ID_LEN + 2);
    Ok(digits.chars().skip(2).collect())
}

/// Returns a request for `verb` in `term` (0: in any) with a new id, which makes retries harmless.
pub(crate) fn write_request_with_id(term: u64, verb: Verb) -> Result<WriteRequest> {
    let mut request = write_request_in_term(term, verb);
    request.request_id = random_id()?;
    Ok(request)
}

/// Generates a join token for the swarm whose root has this digest.
pub fn generate_join_token(root_digest: &str) -> Result<String> {
    let secret = seal::random_bytes::<SECRET_BYTES>()?;
    Ok(JoinToken::new(root_digest, secret).to_string())
}

/// Generates the secret of a join token, for a write that makes the token.
pub fn generate_token_secret() -> Result<String> {
    let token = generate_join_token("")?;
    Ok(token.rsplit('-').next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_25_characters_and_differ() {
        let (a, b) = (random_id().unwrap(), random_id().unwrap());
        assert_eq!((a.len(), b.len()), (ID_LEN, ID_LEN));
        assert!(base36::is_base36(&a));
        assert_ne!(a, b);
    }
}
