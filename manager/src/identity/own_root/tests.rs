//! Tests with valid and invalid roots from operators.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, DnValue, IsCa, KeyUsagePurpose, date_time_ymd,
};
use skep_proto::clock::now_ns;

use super::*;

const YEAR_NS: i64 = 365 * 24 * 3600 * 1_000_000_000;
const RSA_KEY: &str = include_str!("../testdata/rsa-pkcs1.key");
const P384_KEY: &str = include_str!("../testdata/p384-sec1.key");

fn params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name = rcgen::DistinguishedName::new();
    let printable = DnValue::PrintableString("Acme".try_into().unwrap());
    params
        .distinguished_name
        .push(DnType::OrganizationName, printable);
    params
        .distinguished_name
        .push(DnType::CommonName, "Acme root");
    params
}

fn asked(params: &CertificateParams, pair: &KeyPair, key: &str) -> RotateRootCa {
    RotateRootCa {
        ca_cert: params.self_signed(pair).unwrap().pem().into_bytes(),
        ca_key: key.as_bytes().to_vec(),
        ..RotateRootCa::default()
    }
}

/// Request with a generated valid key and a certificate changed by `spoil`.
fn rotation_request(spoil: impl FnOnce(&mut CertificateParams)) -> RotateRootCa {
    let (mut params, pair) = (params(), KeyPair::generate().unwrap());
    spoil(&mut params);
    asked(&params, &pair, &pair.serialize_pem())
}

fn refused(asked: &RotateRootCa) -> Error {
    parse_custom_root_ca(asked, now_ns())
        .map(|_| ())
        .unwrap_err()
}

#[test]
fn every_key_type_and_encoding_yields_a_usable_root() {
    let edwards = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let ecdsa = KeyPair::generate().unwrap();
    let older = RootAuthority::generate(now_ns()).unwrap();
    for (key, form) in [
        (ecdsa.serialize_pem(), "P-256, PKCS#8"),
        (edwards.serialize_pem(), "Ed25519, PKCS#8"),
        (RSA_KEY.to_owned(), "RSA, PKCS#1"),
        (P384_KEY.to_owned(), "P-384, SEC 1 after its parameters"),
    ] {
        let pair = parse_key_pair(key.as_bytes()).unwrap_or_else(|e| panic!("{form}: {e}"));
        let asked = asked(&params(), &pair, &key);
        let own = parse_custom_root_ca(&asked, now_ns()).unwrap().unwrap();
        let root = own.root_ca().clone();
        assert_eq!(root.digest, root_digest(&root.cert_pem), "{form}");
        assert!(
            is_same_certificate(&root.cert_pem, &asked.ca_cert),
            "{form}"
        );
        assert!(
            root.key_pem.starts_with(b"-----BEGIN PRIVATE KEY"),
            "{form}"
        );
        // `following` verifies that nodes that trust either root accept it.
        let next = own
            .into_cross_signed_root(older.root_ca(), now_ns())
            .unwrap();
        assert_eq!(next.previous_pem, older.root_ca().cert_pem, "{form}");
        // Rotates back to a generated root, cross-signed by this key.
        let back = RootAuthority::generate(now_ns()).unwrap();
        back.into_cross_signed_root(&root, now_ns())
            .unwrap_or_else(|e| panic!("{form}: {e}"));
    }
}

#[test]
fn certificate_and_key_are_given_together_or_generated() {
    let good = rotation_request(|_| {});
    assert!(
        parse_custom_root_ca(&RotateRootCa::default(), now_ns())
            .unwrap()
            .is_none()
    );
    let no_key = RotateRootCa {
        ca_key: Vec::new(),
        ..good.clone()
    };
    let no_cert = RotateRootCa {
        ca_cert: Vec::new(),
        ..good
    };
    for (asked, field) in [(no_key, "ca_key"), (no_cert, "ca_cert")] {
        let error = refused(&asked);
        assert_eq!(error.field, field);
        assert!(error.hint.contains("--ca-cert and --ca-key"), "{error}");
    }
}

#[test]
fn invalid_root_error_names_field_and_remedy() {
    let at = |ns: i64| {
        date_time_ymd(1970, 1, 1)
            + std::time::Duration::from_nanos(u64::try_from(now_ns() + ns).unwrap())
    };
    let good = rotation_request(|_| {});
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    let with = |cert: &[u8], key: &str| RotateRootCa {
        ca_cert: cert.to_vec(),
        ca_key: key.as_bytes().to_vec(),
        ..RotateRootCa::default()
    };
    let key = String::from_utf8(good.ca_key.clone()).unwrap();
    let twice = [good.ca_cert.as_slice(), &good.ca_cert].concat();
    let damaged = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let encrypted =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let nonsense = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    for (asked, field, words) in [
        (with(b"hello", &key), "ca_cert", "contains no certificate"),
        (with(damaged, &key), "ca_cert", "not an X.509 certificate"),
        (with(&twice, &key), "ca_cert", "contains 2 certificates"),
        (
            with(&vec![b'x'; PEM_BYTES_MAX + 1], &key),
            "ca_cert",
            "at most",
        ),
        (with(&good.ca_cert, "hello"), "ca_key", "no PEM private key"),
        (with(&good.ca_cert, encrypted), "ca_key", "encrypted"),
        (with(&good.ca_cert, nonsense), "ca_key", "unsupported key"),
        (with(&good.ca_cert, &other_key), "ca_key", "does not match"),
        (
            rotation_request(|p| p.is_ca = IsCa::ExplicitNoCa),
            "ca_cert",
            "CA:TRUE",
        ),
        (
            rotation_request(|p| p.is_ca = IsCa::NoCa),
            "ca_cert",
            "CA:TRUE",
        ),
        (
            rotation_request(|p| p.key_usages = vec![KeyUsagePurpose::DigitalSignature]),
            "ca_cert",
            "keyCertSign",
        ),
        (
            rotation_request(|p| p.distinguished_name = rcgen::DistinguishedName::new()),
            "ca_cert",
            "subject",
        ),
        (
            rotation_request(|p| p.not_before = at(YEAR_NS / 365)),
            "ca_cert",
            "not valid before",
        ),
        (
            rotation_request(|p| p.not_after = at(-YEAR_NS / 365)),
            "ca_cert",
            "expired on",
        ),
        (
            rotation_request(|p| p.not_after = at(YEAR_NS / 2)),
            "ca_cert",
            "expires too soon",
        ),
        (
            rotation_request(|p| {
                p.name_constraints = Some(rcgen::NameConstraints {
                    permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("acme.example".into())],
                    excluded_subtrees: Vec::new(),
                });
            }),
            "ca_cert",
            "would reject",
        ),
    ] {
        let error = refused(&asked);
        assert_eq!(error.field, field, "{words}: {error}");
        assert!(error.message.contains(words), "{words}: {error}");
        assert!(!error.hint.is_empty(), "{error}");
    }
}

#[test]
fn unencodable_subject_name_is_rejected_early() {
    let good = rotation_request(|_| {});
    let mut der = pem::parse(&good.ca_cert).unwrap().into_contents();
    let places: Vec<usize> = der
        .windows(4)
        .enumerate()
        .filter(|(_, part)| *part == b"Acme")
        .map(|(place, _)| place)
        .collect();
    for place in places {
        der[place + 2] = b'?';
    }
    let asked = RotateRootCa {
        ca_cert: to_pem("CERTIFICATE", &der),
        ..good
    };
    let error = refused(&asked);
    assert!(error.message.contains("not plain text"), "{error}");
}

#[test]
fn subject_name_with_invalid_oid_is_rejected_early() {
    let good = rotation_request(|_| {});
    let mut der = pem::parse(&good.ca_cert).unwrap().into_contents();
    let common_name = [0x55, 4, 3];
    let places: Vec<usize> = der
        .windows(3)
        .enumerate()
        .filter(|(_, part)| *part == common_name)
        .map(|(place, _)| place)
        .collect();
    assert!(!places.is_empty());
    for place in places {
        der[place] = 0x7f;
    }
    let asked = RotateRootCa {
        ca_cert: to_pem("CERTIFICATE", &der),
        ..good
    };
    assert!(refused(&asked).message.contains("subject"));
}

#[test]
fn errors_contain_no_key_material() {
    let good = rotation_request(|_| {});
    let asked = RotateRootCa {
        ca_key: RSA_KEY.as_bytes().to_vec(),
        ..good
    };
    let error = refused(&asked);
    let line = RSA_KEY.lines().nth(1).unwrap();
    assert!(!format!("{error:?}").contains(line));
}

proptest::proptest! {
    #[test]
    fn arbitrary_root_files_do_not_panic(
        at in 0usize..500,
        bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 1..32),
    ) {
        let good = rotation_request(|_| {});
        let spoil = |pem: &[u8], tag: &str| {
            let mut der = pem::parse(pem).unwrap().into_contents();
            for (place, byte) in der.iter_mut().skip(at).zip(&bytes) {
                *place = *byte;
            }
            to_pem(tag, &der)
        };
        for (cert, key) in [
            (bytes.clone(), bytes.clone()),
            (spoil(&good.ca_cert, "CERTIFICATE"), good.ca_key.clone()),
            (good.ca_cert.clone(), spoil(&good.ca_key, "PRIVATE KEY")),
            (good.ca_cert.clone(), spoil(&good.ca_key, "EC PRIVATE KEY")),
        ] {
            let asked = RotateRootCa { ca_cert: cert, ca_key: key, ..RotateRootCa::default() };
            let _ = parse_custom_root_ca(&asked, now_ns());
        }
    }
}
