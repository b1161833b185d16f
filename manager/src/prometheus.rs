//! Queries a Prometheus server for one number.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use serde::Deserialize;
use skep_core::state::World;
use skep_proto::objects::SecretOrConfig;
use skep_proto::v1::PrometheusMeasure;

use crate::https;

/// Timeout of one query, connecting included.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Prometheus server, with the credentials for it.
pub struct Server {
    url: String,
    /// Certificate authorities, PEM; absent: the system's.
    authorities: Option<Vec<u8>>,
    authorization: Option<HeaderValue>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct QueryResponse {
    status: String,
    error: String,
    data: QueryData,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct QueryData {
    result_type: String,
    result: serde_json::Value,
}

impl Server {
    /// Returns the server that a service's spec names, with its secret and its CA config.
    pub fn from_spec(world: &World, measure: &PrometheusMeasure) -> Result<Self, String> {
        let missing = |kind, name: &str| format!("Prometheus: {kind} {name} not found");
        let secret = match measure.secret.as_str() {
            "" => None,
            name => {
                let found = world.secret_named(name);
                Some(&found.ok_or_else(|| missing("secret", name))?.file().data)
            }
        };
        let authorities = match measure.ca.as_str() {
            "" => None,
            name => {
                let found = world.config_named(name);
                let found = found.ok_or_else(|| missing("config", name))?;
                Some(found.file().data.clone())
            }
        };
        let authorization = secret.map(|secret| authorization_header(&measure.user, secret));
        Ok(Self {
            url: measure.url.clone(),
            authorities,
            authorization: authorization.transpose()?,
        })
    }

    /// Returns the current value of `query`. An error names the server and the problem, for
    /// operators.
    pub async fn query(&self, query: &str) -> Result<f64, String> {
        let answer = tokio::time::timeout(TIMEOUT, self.send_query(query)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("did not respond within {TIMEOUT:?}")));
        answer.map_err(|why| format!("Prometheus at {} {why}", self.url))
    }

    async fn send_query(&self, query: &str) -> Result<f64, String> {
        let query = percent_encode(query);
        let url = self.url.trim_end_matches('/');
        let uri = format!("{url}/api/v1/query?query={query}");
        let uri: Uri = uri.parse().map_err(|_| "is not a valid URL".to_owned())?;
        let mut request = Request::builder();
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let authorities = self.authorities.as_deref();
        let response = https::send(&uri, request, Bytes::new(), authorities).await?;
        parse_response(response.status(), response.body())
    }
}

/// Builds the `Authorization` header: a password if there is a user, else a bearer token.
fn authorization_header(user: &str, secret: &[u8]) -> Result<HeaderValue, String> {
    let secret = secret.trim_ascii_end();
    let text = match user {
        "" => [b"Bearer ", secret].concat(),
        user => {
            let pair = [user.as_bytes(), b":", secret].concat();
            format!("Basic {}", STANDARD.encode(pair)).into_bytes()
        }
    };
    let value = HeaderValue::from_bytes(&text);
    let mut value = value.map_err(|_| "Prometheus: the token must be a single line".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}

/// Percent-encodes a value for a URL's query.
pub(crate) fn percent_encode(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

fn parse_response(status: StatusCode, body: &[u8]) -> Result<f64, String> {
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(format!(
            "denied access ({status}): check the secret, and whether it is a token or a user's \
             password"
        ));
    }
    let Ok(answer) = serde_json::from_slice::<QueryResponse>(body) else {
        return Err(format!(
            "sent an unexpected response ({status}): is it a Prometheus server?"
        ));
    };
    if answer.status != "success" {
        return Err(format!("rejected the query: {}", answer.error));
    }
    let sample = match answer.data.result_type.as_str() {
        "scalar" => Some(&answer.data.result),
        "vector" => match answer.data.result.as_array().map(Vec::as_slice) {
            Some([one]) => one.get("value"),
            Some([]) => return Err("has no data for the query".to_owned()),
            Some(many) => {
                let count = many.len();
                return Err(format!(
                    "returned {count} series: use sum() to combine them into one number"
                ));
            }
            None => None,
        },
        other => return Err(format!("returned a {other}, not a number")),
    };
    let text = sample.and_then(|sample| sample.get(1)?.as_str());
    let number = text.and_then(|text| text.parse::<f64>().ok());
    let number = number.filter(|number| number.is_finite());
    number.ok_or_else(|| "did not return a number".to_owned())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    const NUMBER: &str = r#"{"status":"success","data":{"resultType":"vector",
        "result":[{"metric":{},"value":[1767225600.1,"42.5"]}]}}"#;

    fn open(url: &str) -> Server {
        Server {
            url: url.to_owned(),
            authorities: None,
            authorization: None,
        }
    }

    async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, body: &str) -> String {
        let mut buffer = vec![0; 4096];
        let length = stream.read(&mut buffer).await.unwrap();
        let size = body.len();
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {size}\r\n\r\n{body}");
        stream.write_all(answer.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    }

    /// Starts a server that sends one response. Returns its address, and the request it gets.
    async fn server(
        body: &'static str,
        tls: Option<TlsAcceptor>,
    ) -> (std::net::SocketAddr, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let asked = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            match tls {
                None => answer(stream, body).await,
                Some(tls) => match tls.accept(stream).await {
                    Ok(stream) => answer(stream, body).await,
                    Err(error) => error.to_string(),
                },
            }
        });
        (addr, asked)
    }

    #[tokio::test]
    async fn numeric_result_is_parsed() {
        let (addr, asked) = server(NUMBER, None).await;
        let server = open(&format!("http://{addr}"));
        assert_eq!(server.query("sum(hits{a=\"b\"})").await, Ok(42.5));
        let asked = asked.await.unwrap();
        let line = "GET /api/v1/query?query=sum%28hits%7Ba%3D%22b%22%7D%29 HTTP/1.1";
        assert!(asked.starts_with(line), "{asked}");
        assert!(!asked.to_lowercase().contains("authorization"), "{asked}");
    }

    #[tokio::test]
    async fn credentials_are_sent_to_server_with_custom_ca() {
        for (user, header) in [
            ("skep", "authorization: Basic c2tlcDpzM2NyZXQ="),
            ("", "authorization: Bearer s3cret"),
        ] {
            let (tls, authority) = https::tests::acceptor("127.0.0.1", false);
            let (addr, asked) = server(NUMBER, Some(tls)).await;
            let server = Server {
                authorities: Some(authority),
                authorization: Some(authorization_header(user, b"s3cret\n").unwrap()),
                ..open(&format!("https://{addr}"))
            };
            assert_eq!(server.query("up").await, Ok(42.5));
            let asked = asked.await.unwrap();
            assert!(asked.contains(header), "{asked}");
        }
        assert!(authorization_header("", b"two\nlines").is_err());
    }

    #[tokio::test]
    async fn self_signed_certificate_can_be_its_own_ca() {
        for (name, is_expired, is_known, expected) in [
            ("127.0.0.1", false, true, "Ok(42.5)"),
            ("127.0.0.1", false, false, "self-signed"),
            ("prom.internal", false, true, ", not 127.0.0.1"),
            ("127.0.0.1", true, true, "expired at 2020-02-01T00:00:00Z"),
        ] {
            let (tls, own) = https::tests::self_signed(name, is_expired);
            let (_, other) = https::tests::self_signed(name, false);
            let (addr, _asked) = server(NUMBER, Some(tls)).await;
            let server = Server {
                authorities: Some(if is_known { own } else { other }),
                ..open(&format!("https://{addr}"))
            };
            let answer = format!("{:?}", server.query("up").await);
            assert!(answer.contains(expected), "{answer}");
        }
    }

    #[tokio::test]
    async fn certificate_error_is_identified() {
        for (name, is_expired, is_known, why) in [
            ("127.0.0.1", false, false, "by an unknown authority"),
            ("prom.internal", false, true, "prom.internal"),
            ("127.0.0.1", true, true, "expired at 2020-02-01T00:00:00Z"),
        ] {
            let (tls, authority) = https::tests::acceptor(name, is_expired);
            let (_, other) = https::tests::acceptor(name, false);
            let (addr, _asked) = server(NUMBER, Some(tls)).await;
            let server = Server {
                authorities: Some(if is_known { authority } else { other }),
                ..open(&format!("https://{addr}"))
            };
            let error = server.query("up").await.unwrap_err();
            assert!(
                error.contains(why) && error.contains(&addr.to_string()),
                "{error}"
            );
        }
        let (addr, _asked) = server(NUMBER, None).await;
        let error = open(&format!("https://{addr}"))
            .query("up")
            .await
            .unwrap_err();
        assert!(
            error.contains("TLS") || error.contains("no CA certificates"),
            "{error}"
        );
        let empty = Server {
            authorities: Some(b"no PEM".to_vec()),
            ..open(&format!("https://{addr}"))
        };
        let error = empty.query("up").await.unwrap_err();
        assert!(
            error.contains("CA file") || error.contains("cannot be reached"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn non_numeric_result_error_names_the_server() {
        let cases = [
            (
                r#"{"status":"success","data":{"resultType":"vector","result":[]}}"#,
                "no data",
            ),
            (
                r#"{"status":"success","data":{"resultType":"vector","result":[{},{}]}}"#,
                "returned 2 series",
            ),
            (
                r#"{"status":"error","error":"parse error"}"#,
                "rejected the query: parse error",
            ),
            (
                r#"{"status":"success","data":{"resultType":"scalar","result":[1,"NaN"]}}"#,
                "did not return a number",
            ),
            ("<html>", "is it a Prometheus server?"),
        ];
        for (body, why) in cases {
            let (addr, _asked) = server(body, None).await;
            let error = open(&format!("http://{addr}"))
                .query("up")
                .await
                .unwrap_err();
            assert!(
                error.contains(why) && error.contains(&addr.to_string()),
                "{error}"
            );
        }
        assert!(
            parse_response(StatusCode::UNAUTHORIZED, b"")
                .unwrap_err()
                .contains("secret")
        );
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", closed.local_addr().unwrap());
        drop(closed);
        let error = open(&url).query("up").await.unwrap_err();
        assert!(error.contains("cannot be reached"), "{error}");
    }
}
