//! Asks a registry for the digest of a tag with a HEAD request, which Docker Hub counts as no pull.
//! Engines have no such request: theirs reads the manifest, and is counted.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use bytes::Bytes;
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use hyper::{Method, Request, StatusCode, Uri};
use serde::Deserialize;

use crate::https;
use crate::prometheus::percent_encode;

/// Timeout for a tag's digest, including the token and redirects.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum requests for one digest: redirects, and one more after each of the registry's challenges.
const REQUESTS_MAX: usize = 6;
/// Formats of manifests. Lists come first, as their digests are those of multi-platform images.
const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
                         application/vnd.docker.distribution.manifest.list.v2+json, \
                         application/vnd.oci.image.manifest.v1+json, \
                         application/vnd.docker.distribution.manifest.v2+json";

/// Reason why there is no digest. The texts are clauses about the registry, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupError {
    /// It cannot be reached by HTTPS, or answers something else.
    Unreachable(String),
    /// It does not accept the credentials, or wants some.
    Denied(String),
    /// It limits how often it is asked, and for how long it wants to be left alone, if it says so.
    Limited(Option<Duration>),
}

/// Credentials for a registry, as in Docker's `X-Registry-Auth`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Credentials {
    username: String,
    password: String,
    identitytoken: String,
    registrytoken: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    token: String,
    access_token: String,
}

/// A client for registries.
#[derive(Debug, Clone, Default)]
pub struct RegistryClient {
    /// Certificate authorities, PEM; absent: the system's.
    pub authorities: Option<Vec<u8>>,
}

/// Returns the URL of a tag's manifest at its registry, and the repository's name there.
fn manifest_url(image: &str) -> Option<(String, String)> {
    let (name, tag) = image.rsplit_once(':')?;
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => ("docker.io", name),
    };
    let (host, path) = match host {
        "docker.io" | "index.docker.io" if path.contains('/') => (HUB, path.to_owned()),
        "docker.io" | "index.docker.io" => (HUB, format!("library/{path}")),
        host => (host, path.to_owned()),
    };
    Some((format!("https://{host}/v2/{path}/manifests/{tag}"), path))
}

/// Docker Hub's registry.
const HUB: &str = "registry-1.docker.io";

/// Whether the image is on Docker Hub, which counts what engines read.
pub fn is_on_docker_hub(image: &str) -> bool {
    manifest_url(image).is_some_and(|(url, _)| url.starts_with(&format!("https://{HUB}/")))
}

impl RegistryClient {
    /// Returns the digest of an image's tag. `auth`: credentials, as in a container's spec.
    pub async fn look_up_digest(&self, image: &str, auth: &str) -> Result<String, LookupError> {
        let asked =
            tokio::time::timeout(TIMEOUT, self.fetch_digest(image, parse_credentials(auth))).await;
        asked.unwrap_or_else(|_| {
            let why = format!("did not respond within {} s", TIMEOUT.as_secs());
            Err(LookupError::Unreachable(why))
        })
    }

    async fn fetch_digest(
        &self,
        image: &str,
        credentials: Credentials,
    ) -> Result<String, LookupError> {
        let odd = |why: &str| LookupError::Unreachable(why.to_owned());
        let (url, repository) =
            manifest_url(image).ok_or_else(|| odd("cannot be queried: the image has no tag"))?;
        let mut uri: Uri = url.parse().map_err(|_| odd("has an invalid address"))?;
        let mut credentials = Some(credentials);
        let mut authorization = None;
        for _ in 0..REQUESTS_MAX {
            let mut request = Request::builder().method(Method::HEAD);
            request = request.header(ACCEPT, MANIFESTS);
            if let Some(value) = &authorization {
                request = request.header(AUTHORIZATION, value);
            }
            let (status, headers, _) = self.send(&uri, request, Bytes::new()).await?;
            let text = |name: &str| headers.get(name).and_then(|v| v.to_str().ok());
            match status {
                StatusCode::OK => {
                    let digest = text("docker-content-digest").filter(|d| d.starts_with("sha256:"));
                    return Ok(digest.ok_or_else(|| odd("returned no digest"))?.to_owned());
                }
                StatusCode::UNAUTHORIZED if authorization.is_none() => {
                    let challenge = text(WWW_AUTHENTICATE.as_str()).unwrap_or_default();
                    let own = credentials.clone().unwrap_or_default();
                    let header = self.authorization_header(challenge, &repository, &own);
                    authorization = Some(header.await?);
                }
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                    return Err(LookupError::Denied(format!("denied access ({status})")));
                }
                StatusCode::TOO_MANY_REQUESTS => return Err(rate_limit_error(&headers)),
                status if status.is_redirection() => {
                    let to = text(LOCATION.as_str()).unwrap_or_default();
                    let next =
                        redirect_target(&uri, to).ok_or_else(|| odd("sent an invalid redirect"))?;
                    if next.authority() != uri.authority() {
                        // Credentials are for the registry that the image names.
                        (authorization, credentials) = (None, None);
                    }
                    uri = next;
                }
                StatusCode::NOT_FOUND => return Err(odd("has no such image")),
                status => return Err(odd(&format!("responded with {status}"))),
            }
        }
        Err(odd("sent too many redirects"))
    }

    /// Returns the `Authorization` header that a challenge asks for.
    async fn authorization_header(
        &self,
        challenge: &str,
        repository: &str,
        own: &Credentials,
    ) -> Result<HeaderValue, LookupError> {
        let denied = |why: &str| LookupError::Denied(why.to_owned());
        if !own.registrytoken.is_empty() {
            return to_header_value(format!("Bearer {}", own.registrytoken));
        }
        let basic = match own.username.as_str() {
            "" => None,
            user => {
                let pair = STANDARD.encode(format!("{user}:{}", own.password));
                Some(to_header_value(format!("Basic {pair}"))?)
            }
        };
        let (scheme, parameters) = challenge.split_once(' ').unwrap_or((challenge, ""));
        if scheme.eq_ignore_ascii_case("basic") {
            return basic.ok_or_else(|| denied("requires credentials"));
        }
        let realm = auth_challenge_parameter(parameters, "realm").unwrap_or_default();
        let uri: Uri = realm.parse().unwrap_or_default();
        if !scheme.eq_ignore_ascii_case("bearer") || uri.scheme_str() != Some("https") {
            return Err(denied("requires an unsupported authentication scheme"));
        }
        let service =
            percent_encode(&auth_challenge_parameter(parameters, "service").unwrap_or_default());
        let scope = percent_encode(&format!("repository:{repository}:pull"));
        let query = format!("service={service}&scope={scope}");
        let (uri, request, body) = if own.identitytoken.is_empty() {
            let sign = if realm.contains('?') { '&' } else { '?' };
            let mut request = Request::builder().method(Method::GET);
            if let Some(basic) = basic {
                request = request.header(AUTHORIZATION, basic);
            }
            let uri = format!("{realm}{sign}{query}").parse().unwrap_or(uri);
            (uri, request, String::new())
        } else {
            let token = percent_encode(&own.identitytoken);
            let form = "application/x-www-form-urlencoded";
            let request = Request::builder().method(Method::POST);
            let body =
                format!("grant_type=refresh_token&client_id=skep&refresh_token={token}&{query}");
            (uri, request.header(CONTENT_TYPE, form), body)
        };
        let (status, headers, body) = self.send(&uri, request, body.into()).await?;
        if status == StatusCode::TOO_MANY_REQUESTS {
            return Err(rate_limit_error(&headers));
        }
        if !status.is_success() {
            return Err(denied(&format!("refused to issue a token ({status})")));
        }
        let token: Token = serde_json::from_slice(&body).unwrap_or_default();
        let tokens = [token.token, token.access_token];
        match tokens.iter().find(|token| !token.is_empty()) {
            Some(token) => to_header_value(format!("Bearer {token}")),
            None => Err(denied("returned no token")),
        }
    }

    async fn send(
        &self,
        uri: &Uri,
        request: hyper::http::request::Builder,
        body: Bytes,
    ) -> Result<(StatusCode, HeaderMap, Bytes), LookupError> {
        let response = https::send(uri, request, body, self.authorities.as_deref()).await;
        let (head, body) = response.map_err(LookupError::Unreachable)?.into_parts();
        Ok((head.status, head.headers, body))
    }
}

fn rate_limit_error(headers: &HeaderMap) -> LookupError {
    let wait = headers.get(RETRY_AFTER).and_then(|v| v.to_str().ok());
    let seconds = wait.and_then(|text| text.trim().parse().ok());
    LookupError::Limited(seconds.map(Duration::from_secs))
}

fn to_header_value(text: String) -> Result<HeaderValue, LookupError> {
    let value = HeaderValue::from_str(&text);
    let mut value = value.map_err(|_| {
        LookupError::Denied(
            "cannot be queried: the credentials contain invalid characters".to_owned(),
        )
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// Returns a parameter of a challenge: `realm="…",service="…"`.
fn auth_challenge_parameter(parameters: &str, name: &str) -> Option<String> {
    let start = parameters.find(&format!("{name}=\""))? + name.len() + 2;
    let value = parameters.get(start..)?;
    value.split('"').next().map(str::to_owned)
}

/// Returns where a redirect leads; `None` if that is not by HTTPS.
fn redirect_target(from: &Uri, to: &str) -> Option<Uri> {
    let to = if to.starts_with('/') && !to.starts_with("//") {
        format!("https://{}{to}", from.authority()?)
    } else {
        to.to_owned()
    };
    to.parse()
        .ok()
        .filter(|to: &Uri| to.scheme_str() == Some("https"))
}

/// Parses the credentials of a container's spec. Broken ones count as none; the registry then says
/// that it wants some.
fn parse_credentials(auth: &str) -> Credentials {
    let decoded = [STANDARD, URL_SAFE, STANDARD_NO_PAD, URL_SAFE_NO_PAD]
        .iter()
        .find_map(|alphabet| alphabet.decode(auth).ok());
    let parsed = decoded.and_then(|json| serde_json::from_slice(&json).ok());
    parsed.unwrap_or_default()
}

#[cfg(test)]
mod tests;
