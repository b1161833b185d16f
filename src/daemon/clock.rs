//! Detects a wrong clock from the start of validity of the node's certificate.

use skep_proto::human;
use skep_proto::transport::{CERT_BACKDATE_NS, Credentials, validity_ns};

/// Warns if the certificate's validity begins in the future. It begins an hour before the
/// certificate is issued, so the issuer's clock and this one differ by more than that.
pub(super) fn skew_warning(credentials: &Credentials) -> Option<String> {
    let (from_ns, _) = validity_ns(&credentials.cert_pem())?;
    let now_ns = jiff::Timestamp::now().as_nanosecond();
    describe_skew(from_ns, i64::try_from(now_ns).unwrap_or(i64::MAX))
}

/// Whether the certificate has expired, by this host's clock.
pub(super) fn is_certificate_expired(credentials: &Credentials) -> bool {
    i128::from(credentials.peer().not_after_ns) <= jiff::Timestamp::now().as_nanosecond()
}

fn describe_skew(from_ns: i64, now_ns: i64) -> Option<String> {
    (from_ns > now_ns).then(|| {
        format!(
            "this node's certificate was issued at {}, but this host's clock reads {}: either \
             this clock or the issuer's was wrong. Correct this host's clock if needed \
             (timedatectl); a certificate dated in the future is renewed automatically",
            human::rfc3339(from_ns.saturating_add(CERT_BACKDATE_NS)),
            human::rfc3339(now_ns),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_certificate_indicates_clock_skew() {
        let now_ns = 1_767_323_045_000_000_000;
        assert_eq!(describe_skew(now_ns - CERT_BACKDATE_NS, now_ns), None);
        let said = describe_skew(now_ns + CERT_BACKDATE_NS, now_ns).unwrap();
        assert!(said.contains("2026-01-02T05:04:05Z"), "{said}");
        assert!(said.contains("2026-01-02T03:04:05Z"), "{said}");
    }
}
