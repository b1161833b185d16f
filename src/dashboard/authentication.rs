//! Authentication: admits only the page itself, with the cookie that replaces its token.
//!
//! Invariant: the token travels in the address's fragment, which browsers keep to themselves, and
//! in one request's body. It is in no log and no history.

use std::net::IpAddr;

use hyper::header::{CONTENT_TYPE, COOKIE, HOST, HeaderMap, HeaderName, ORIGIN};
use parking_lot::Mutex;
use skep_proto::{Error, Result};

/// Header in which browsers say whether another site caused the request.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const SIGN_IN_HINT: &str = "open the address that skep dashboard printed when it started";

/// The secrets of one dashboard, and the names that it answers to.
pub(super) struct Authenticator {
    port: u16,
    /// Names of this server besides `localhost` and addresses; none if it listens on loopback.
    names: Option<Vec<String>>,
    token: String,
    /// Token for the browser that is started by the command: other users may read a command line,
    /// so it is valid once.
    first: Mutex<Option<String>>,
    /// Value of the session cookie.
    session: String,
}

impl std::fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the secrets, so that they stay out of logs.
        let mut shown = f.debug_struct("Authenticator");
        shown.field("port", &self.port).finish_non_exhaustive()
    }
}

/// Generates a secret of 128 bits.
fn generate_secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Compares in constant time, so that the time says nothing about the secret.
fn constant_time_eq(given: &str, secret: &str) -> bool {
    let (given, secret) = (given.as_bytes(), secret.as_bytes());
    let differences = given
        .iter()
        .zip(secret)
        .fold(0, |all, (a, b)| all | (a ^ b));
    given.len() == secret.len() && std::hint::black_box(differences) == 0
}

impl Authenticator {
    pub fn new(port: u16, names: Option<Vec<String>>) -> Self {
        Self {
            port,
            names,
            token: generate_secret(),
            first: Mutex::new(None),
            session: generate_secret(),
        }
    }

    /// Returns the token, valid while the process runs.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Returns a new token that is valid once.
    pub fn one_time_token(&self) -> String {
        let token = generate_secret();
        *self.first.lock() = Some(token.clone());
        token
    }

    /// Exchanges a token for the cookie to set.
    pub fn sign_in(&self, token: &str) -> Result<String> {
        let mut first = self.first.lock();
        let one_time = first.take_if(|first| constant_time_eq(token, first));
        if one_time.is_none() && !constant_time_eq(token, &self.token) {
            return Err(
                Error::permission("the token is invalid or has already been used")
                    .hint(SIGN_IN_HINT),
            );
        }
        Ok(format!(
            "{}={}; Path=/; HttpOnly; SameSite=Strict",
            self.cookie_name(),
            self.session
        ))
    }

    /// Cookies are shared by all ports of a host, so the name has the port.
    fn cookie_name(&self) -> String {
        format!("skep-{}", self.port)
    }

    /// Refuses requests under a foreign host name (DNS rebinding), and those of other sites' pages.
    pub fn check_origin(&self, headers: &HeaderMap) -> Result<()> {
        let text = |name: &HeaderName| match headers.get(name).map(|value| value.to_str()) {
            None => Ok(None),
            Some(Ok(text)) => Ok(Some(text)),
            Some(Err(_)) => Err(Error::permission(format!(
                "the {name} header is not valid text"
            ))),
        };
        let host = text(&HOST)?.unwrap_or_default();
        if headers.get_all(HOST).iter().count() != 1 || !self.is_allowed_host(host) {
            return Err(Error::permission(format!(
                "host name '{host}' is not allowed for this dashboard"
            ))
            .hint(SIGN_IN_HINT));
        }
        let origin = text(&ORIGIN)?;
        let is_own = |origin: &str| origin.strip_prefix("http://") == Some(host);
        let site = text(&FETCH_SITE)?;
        if origin.is_some_and(|origin| !is_own(origin))
            || site.is_some_and(|site| !["same-origin", "none"].contains(&site))
        {
            return Err(Error::permission("cross-origin requests are not allowed"));
        }
        Ok(())
    }

    fn is_allowed_host(&self, host: &str) -> bool {
        let (name, port) = match host.rsplit_once(':') {
            Some((name, port)) if !port.ends_with(']') => (name, port.parse().ok()),
            _ => (host, Some(80)),
        };
        let bare = name.trim_start_matches('[').trim_end_matches(']');
        let addr = bare.parse::<IpAddr>().ok();
        let is_named = match &self.names {
            None => addr.is_some_and(|addr| addr.is_loopback()),
            Some(names) => addr.is_some() || names.iter().any(|n| n.eq_ignore_ascii_case(name)),
        };
        port == Some(self.port) && (is_named || name.eq_ignore_ascii_case("localhost"))
    }

    /// Checks the session cookie.
    pub fn check_session(&self, headers: &HeaderMap) -> Result<()> {
        let wanted = self.cookie_name();
        let all = headers.get_all(COOKIE).iter();
        let mut pairs = all
            .filter_map(|value| value.to_str().ok())
            .flat_map(|text| text.split(';'))
            .filter_map(|pair| pair.trim().split_once('='));
        if pairs.any(|(name, value)| name == wanted && constant_time_eq(value, &self.session)) {
            Ok(())
        } else {
            Err(Error::permission("this browser is not signed in").hint(SIGN_IN_HINT))
        }
    }
}

/// Checks that a request's body is JSON: no form of another site can send that.
pub(super) fn require_json_content_type(headers: &HeaderMap) -> Result<()> {
    let kind = headers
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    match kind.map(|kind| kind.split(';').next().unwrap_or_default().trim()) {
        Some("application/json") => Ok(()),
        _ => Err(Error::invalid("Content-Type", "must be application/json")),
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| {
                let name = HeaderName::from_static(name);
                (name, HeaderValue::from_str(value).unwrap())
            })
            .collect()
    }

    fn is_let_in(auth: &Authenticator, pairs: &[(&'static str, &str)]) -> bool {
        auth.check_origin(&headers(pairs)).is_ok()
    }

    #[test]
    fn operator_page_accepts_only_local_host_names() {
        let auth = Authenticator::new(4000, None);
        for host in [
            "127.0.0.1:4000",
            "localhost:4000",
            "[::1]:4000",
            "LOCALHOST:4000",
        ] {
            assert!(is_let_in(&auth, &[("host", host)]), "{host}");
        }
        let strangers = [
            "evil.example:4000",
            "127.0.0.1:4001",
            "127.0.0.1",
            "10.0.0.1:4000",
            "127.0.0.1.evil.example:4000",
            "localhost:4000:4000",
            "",
        ];
        for host in strangers {
            assert!(!is_let_in(&auth, &[("host", host)]), "{host}");
        }
        assert!(!is_let_in(&auth, &[]));
        let two = [("host", "localhost:4000"), ("host", "localhost:4000")];
        let mut both = HeaderMap::new();
        for (_, host) in two {
            both.append(HOST, HeaderValue::from_static(host));
        }
        assert!(auth.check_origin(&both).is_err());
    }

    #[test]
    fn wall_display_accepts_host_name_and_addresses() {
        let auth = Authenticator::new(80, Some(vec!["alpha".into()]));
        for host in ["alpha", "alpha:80", "10.0.0.1", "[fd00::1]:80"] {
            assert!(is_let_in(&auth, &[("host", host)]), "{host}");
        }
        assert!(!is_let_in(&auth, &[("host", "evil.example")]));
    }

    #[test]
    fn cross_site_requests_are_rejected() {
        let auth = Authenticator::new(4000, None);
        let host = ("host", "localhost:4000");
        assert!(is_let_in(
            &auth,
            &[host, ("origin", "http://localhost:4000")]
        ));
        assert!(is_let_in(&auth, &[host, ("sec-fetch-site", "same-origin")]));
        for origin in ["http://localhost:4001", "https://evil.example", "null"] {
            assert!(!is_let_in(&auth, &[host, ("origin", origin)]), "{origin}");
        }
        for site in ["cross-site", "same-site"] {
            assert!(
                !is_let_in(&auth, &[host, ("sec-fetch-site", site)]),
                "{site}"
            );
        }
    }

    #[test]
    fn token_becomes_a_cookie_and_first_token_is_single_use() {
        let auth = Authenticator::new(4000, None);
        let once = auth.one_time_token();
        let cookie = auth.sign_in(&once).unwrap();
        assert!(auth.sign_in(&once).is_err());
        assert!(auth.sign_in("").is_err());
        assert!(auth.sign_in(&auth.token()[1..]).is_err());
        assert_eq!(auth.sign_in(auth.token()).unwrap(), cookie);
        assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"));
        let pair = cookie.split(';').next().unwrap();
        let sent = format!("other=1; {pair}");
        assert!(auth.check_session(&headers(&[("cookie", &sent)])).is_ok());
        assert!(auth.check_session(&headers(&[])).is_err());
        assert!(
            auth.check_session(&headers(&[("cookie", "skep-4000=")]))
                .is_err()
        );
        let elsewhere = pair.replace("4000", "4001");
        assert!(
            auth.check_session(&headers(&[("cookie", &elsewhere)]))
                .is_err()
        );
    }

    #[test]
    fn form_content_type_is_not_accepted_as_json() {
        let check = |kind| require_json_content_type(&headers(&[("content-type", kind)]));
        assert!(check("application/json").is_ok());
        assert!(check("application/json; charset=utf-8").is_ok());
        assert!(check("text/plain").is_err());
        assert!(require_json_content_type(&headers(&[])).is_err());
    }
}
