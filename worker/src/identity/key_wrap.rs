//! Encrypted private key of a manager with autolock: a PEM-like block that takes the place of the
//! plaintext key in its file.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skep_proto::seal::Key;
use skep_proto::{Error, Result};

/// First line of an encrypted private key's block.
pub const BEGIN: &str = "-----BEGIN SKEP LOCKED KEY-----";
const END: &str = "-----END SKEP LOCKED KEY-----";
/// Associated data of the encryption, which binds it to this use.
const PLACE: &[u8] = b"node's private key";

/// Encrypts a private key with `wrap`.
pub fn encrypt_private_key(key_pem: &[u8], wrap: &Key) -> Result<Vec<u8>> {
    let sealed = STANDARD.encode(wrap.seal(PLACE, key_pem)?);
    Ok(format!("{BEGIN}\n{sealed}\n{END}\n").into_bytes())
}

/// Returns the private key in `block`, decrypted if necessary, and the key that had encrypted it.
pub fn decrypt_private_key(
    block: Vec<u8>,
    wraps: &[Key],
    path: &Path,
) -> Result<(Vec<u8>, Option<Key>)> {
    let text = String::from_utf8_lossy(&block);
    let after_begin = text.split_once(BEGIN);
    let Some((inside, _)) = after_begin.and_then(|(_, rest)| rest.split_once(END)) else {
        return Ok((block, None));
    };
    let unreadable = |why: &str| {
        let path = path.display();
        Error::precondition(format!("cannot read the private key in {path}: {why}")).hint(
            "restore the whole certificates directory from a single backup; if you have none, run \
             skep swarm leave --force, then join again",
        )
    };
    let sealed = STANDARD
        .decode(inside.trim())
        .map_err(|_| unreadable("the file is damaged"))?;
    wraps
        .iter()
        .find_map(|wrap| Some((wrap.open(PLACE, &sealed)?, Some(wrap.clone()))))
        .ok_or_else(|| {
            unreadable("the file is damaged, or locked with a key that this manager does not have")
        })
}
