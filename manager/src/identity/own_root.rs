//! Root certificate supplied by the operator: `swarm ca --rotate --ca-cert --ca-key`.
//!
//! The requirements are those of swarmkit (one CA certificate, valid for another year, with its
//! matching key), and that nodes accept certificates signed by it.

use rcgen::KeyPair;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use skep_proto::token::root_digest;
use skep_proto::v1::{RootCa, RotateRootCa};
use skep_proto::{Error, Result};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::{Any, Tag};
use x509_parser::time::ASN1Time;
use x509_parser::x509::RelativeDistinguishedName;
use yasna::models::ObjectIdentifier;

use super::ca::RootAuthority;

const CERT: &str = "ca_cert";
const KEY: &str = "ca_key";
/// Maximum PEM size. A root and its key need a few KiB, even with the longest RSA keys.
const PEM_BYTES_MAX: usize = 64 << 10;
/// Minimum remaining lifetime: a year, as in Swarm.
const LIFE_S_MIN: i64 = 365 * 24 * 3600;

/// Supported key types, for error messages.
const KINDS: &str =
    "supported types are ECDSA P-256 or P-384, Ed25519, and RSA of 2048 to 4096 bits";
const PEM_HINT: &str =
    "provide the certificate in PEM format, starting with -----BEGIN CERTIFICATE-----";
const MAKE_ONE: &str = "for example: openssl req -x509 -newkey ec -pkeyopt \
     ec_paramgen_curve:P-256 -nodes -days 7300 -subj /CN=swarm-ca -addext \
     keyUsage=critical,keyCertSign,cRLSign -keyout ca.key -out ca.crt";

/// Returns the root supplied in `asked`; `None` when a new one is to be generated.
pub(super) fn parse_custom_root_ca(
    asked: &RotateRootCa,
    now_ns: i64,
) -> Result<Option<RootAuthority>> {
    let (cert, key) = (&asked.ca_cert, &asked.ca_key);
    let missing = |field, other| {
        Err(
            Error::invalid(field, format!("is required when {other} is set"))
                .hint("pass both --ca-cert and --ca-key, or neither to generate a new root"),
        )
    };
    match (cert.is_empty(), key.is_empty()) {
        (true, true) => return Ok(None),
        (true, false) => return missing(CERT, KEY),
        (false, true) => return missing(KEY, CERT),
        (false, false) => {}
    }
    for (field, pem) in [(CERT, cert), (KEY, key)] {
        if pem.len() > PEM_BYTES_MAX {
            let bytes = pem.len();
            let why = format!("is {bytes} bytes long; at most {PEM_BYTES_MAX} are allowed");
            return Err(
                Error::invalid(field, why).hint("provide only the root certificate, in PEM format")
            );
        }
    }
    let der = parse_certificate(cert)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der)
        .map_err(|e| certificate_error(format!("is not an X.509 certificate: {e}")))?;
    check_can_sign(&parsed)?;
    check_validity(&parsed, now_ns)?;
    let pair = parse_key_pair(key)?;
    if rcgen::PublicKeyData::der_bytes(&pair)
        != parsed.public_key().subject_public_key.data.as_ref()
    {
        return Err(
            Error::invalid(KEY, "does not match the certificate in ca_cert")
                .hint("provide the key that the certificate was created with"),
        );
    }
    let cert_pem = to_pem("CERTIFICATE", &der);
    let root = RootCa {
        digest: root_digest(&cert_pem),
        cert_pem,
        key_pem: to_pem("PRIVATE KEY", pair.serialized_der()),
        ..RootCa::default()
    };
    let authority =
        RootAuthority::from_root_ca(&root).map_err(|e| unusable_root_error(&e.message))?;
    authority
        .copy_subject_into(&mut rcgen::CertificateParams::default())
        .and_then(|()| authority.verify_trusted_by(&root.cert_pem, now_ns))
        .map_err(|e| unusable_root_error(&e.message))?;
    Ok(Some(authority))
}

/// Whether both are the same certificate, whatever their PEM formatting.
pub(super) fn is_same_certificate(a: &[u8], b: &[u8]) -> bool {
    matches!(
        (CertificateDer::from_pem_slice(a), CertificateDer::from_pem_slice(b)),
        (Ok(a), Ok(b)) if a == b
    )
}

/// Returns an error about the certificate, with a command that creates a suitable one.
fn certificate_error(why: impl Into<String>) -> Error {
    Error::invalid(CERT, why).hint(MAKE_ONE)
}

fn unusable_root_error(why: &str) -> Error {
    let why = format!("nodes would reject certificates signed by this root: {why}");
    Error::invalid(CERT, why)
        .hint("use a plain subject such as /CN=swarm-ca, and no name constraints")
}

fn parse_certificate(pem: &[u8]) -> Result<CertificateDer<'static>> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let mut read =
        read.map_err(|e| Error::invalid(CERT, format!("is not valid PEM: {e}")).hint(PEM_HINT))?;
    match (read.pop(), read.len()) {
        (Some(only), 0) => Ok(only),
        (Some(_), more) => Err(Error::invalid(
            CERT,
            format!("contains {} certificates, expected one", more + 1),
        )
        .hint(
            "remove the others: nodes trust only one root, and it must be the one that matches \
             the key",
        )),
        (None, _) => Err(Error::invalid(CERT, "contains no certificate").hint(PEM_HINT)),
    }
}

fn check_can_sign(root: &X509Certificate<'_>) -> Result<()> {
    if !root.is_ca() {
        return Err(certificate_error(
            "is not a CA certificate: its basic constraints lack CA:TRUE",
        ));
    }
    let usage = root.key_usage().ok().flatten();
    if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err(certificate_error(
            "cannot sign certificates: its key usage lacks keyCertSign",
        ));
    }
    // The libraries below panic at an empty part of a name, at a question mark in a
    // PrintableString, and at attribute types whose OID begins with more than 2 (X.660 has no such;
    // their first byte is 40 times that and more).
    let is_plain = |value: &Any<'_>| match value.tag() {
        Tag::Utf8String => true,
        Tag::Ia5String => value.data.is_ascii(),
        Tag::PrintableString => !value.data.contains(&b'?'),
        _ => false,
    };
    let is_sound = |part: &RelativeDistinguishedName<'_>| {
        let is_type = |oid: &[u8]| oid.first().is_some_and(|first| *first < 3 * 40);
        part.iter().count() == 1
            && part
                .iter()
                .all(|a| is_type(a.attr_type().as_bytes()) && is_plain(a.attr_value()))
    };
    let mut parts = root.subject().iter_rdn().peekable();
    if parts.peek().is_none() || !parts.all(is_sound) {
        return Err(certificate_error(
            "has a subject that is empty, has a multi-valued or unknown attribute, or is not \
             plain text",
        ));
    }
    Ok(())
}

fn check_validity(root: &X509Certificate<'_>, now_ns: i64) -> Result<()> {
    let now_s = now_ns / 1_000_000_000;
    let day = |at: ASN1Time| at.to_datetime().date();
    let (from, until) = (root.validity().not_before, root.validity().not_after);
    let wrong = if from.timestamp() > now_s {
        format!("is not valid before {}", day(from))
    } else if until.timestamp() <= now_s {
        format!("expired on {}", day(until))
    } else if until.timestamp() < now_s.saturating_add(LIFE_S_MIN) {
        format!(
            "expires too soon, on {}: it must be valid for at least another year",
            day(until)
        )
    } else {
        return Ok(());
    };
    Err(certificate_error(wrong))
}

/// Parses any of OpenSSL's key formats; the result is PKCS#8.
fn parse_key_pair(pem: &[u8]) -> Result<KeyPair> {
    let text = String::from_utf8_lossy(pem);
    if text.contains("ENCRYPTED") {
        return Err(Error::invalid(KEY, "is encrypted")
            .hint("decrypt it first: openssl pkey -in ca.key -out plain.key"));
    }
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|e| {
        Error::invalid(KEY, format!("contains no PEM private key: {e}"))
            .hint("provide the key in PEM format, starting with -----BEGIN PRIVATE KEY-----")
    })?;
    let forms = match &key {
        PrivateKeyDer::Pkcs8(key) => vec![key.secret_pkcs8_der().to_vec()],
        PrivateKeyDer::Pkcs1(key) => vec![wrap_in_pkcs8(RSA, None, key.secret_pkcs1_der())],
        // The key may not name its curve, so the one that fits is used.
        PrivateKeyDer::Sec1(key) => [P256, P384]
            .into_iter()
            .map(|curve| wrap_in_pkcs8(EC, Some(curve), key.secret_sec1_der()))
            .collect(),
        _ => Vec::new(),
    };
    forms
        .into_iter()
        .find_map(|der| KeyPair::try_from(der).ok())
        .ok_or_else(|| {
            Error::invalid(KEY, format!("has an unsupported key type: {KINDS}")).hint(MAKE_ONE)
        })
}

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];

/// Wraps an older key format in a `PrivateKeyInfo` (RFC 5208).
fn wrap_in_pkcs8(algorithm: &[u64], curve: Option<&[u64]>, key: &[u8]) -> Vec<u8> {
    let oid = ObjectIdentifier::from_slice;
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(0);
            writer.next().write_sequence(|writer| {
                writer.next().write_oid(&oid(algorithm));
                match curve {
                    Some(curve) => writer.next().write_oid(&oid(curve)),
                    None => writer.next().write_null(),
                }
            });
            writer.next().write_bytes(key);
        });
    })
}

fn to_pem(tag: &str, der: &[u8]) -> Vec<u8> {
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(tag, der), lines).into_bytes()
}

#[cfg(test)]
mod tests;
