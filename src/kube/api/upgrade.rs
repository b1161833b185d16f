//! Requests that turn their connection into streams: WebSockets, and SPDY for older clients.

use hyper::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue, UPGRADE};
use tungstenite::handshake::derive_accept_key;

use super::response::{HttpResponse, buffered_response};

/// Headers with the protocols that a client offers, and that the server has chosen.
const WEBSOCKET_PROTOCOL: HeaderName = HeaderName::from_static("sec-websocket-protocol");
const SPDY_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// Protocol of the connection after the upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamTransport {
    /// WebSocket messages that begin with the number of their stream.
    WebSocket,
    /// SPDY within WebSocket messages.
    Tunnel,
    Spdy,
}

/// A protocol by its name, with what carries it.
pub(super) type Protocol = (StreamTransport, &'static str);

/// Chooses the first of `known` that the client offers, too; `None` if there is none.
fn negotiate_protocol(headers: &HeaderMap, known: &[Protocol]) -> Option<Protocol> {
    let wanted = headers.get(UPGRADE)?.to_str().ok()?;
    let is_spdy = wanted.eq_ignore_ascii_case("SPDY/3.1");
    let offers = headers.get_all(if is_spdy {
        SPDY_PROTOCOL
    } else {
        WEBSOCKET_PROTOCOL
    });
    let offers = offers.iter().filter_map(|value| value.to_str().ok());
    let offers: Vec<&str> = offers.flat_map(|v| v.split(',')).map(str::trim).collect();
    let fits = |(transport, name): &&Protocol| {
        (*transport == StreamTransport::Spdy) == is_spdy && offers.contains(name)
    };
    known.iter().find(fits).copied()
}

/// Returns what carries the streams, and the response after which they begin.
pub(super) fn switch_protocols(
    headers: &HeaderMap,
    known: &[Protocol],
) -> Option<(StreamTransport, HttpResponse)> {
    let (transport, protocol) = negotiate_protocol(headers, known)?;
    let mut answer = buffered_response(101, "text/plain", "");
    let fields = answer.headers_mut();
    fields.clear();
    fields.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    let protocol = HeaderValue::from_static(protocol);
    if transport == StreamTransport::Spdy {
        fields.insert(UPGRADE, HeaderValue::from_static("SPDY/3.1"));
        fields.insert(SPDY_PROTOCOL, protocol);
        return Some((transport, answer));
    }
    fields.insert(UPGRADE, HeaderValue::from_static("websocket"));
    fields.insert(WEBSOCKET_PROTOCOL, protocol);
    let key = headers.get("sec-websocket-key").map(HeaderValue::as_bytes);
    if let Ok(accept) = HeaderValue::from_str(&derive_accept_key(key.unwrap_or_default())) {
        fields.insert("sec-websocket-accept", accept);
    }
    Some((transport, answer))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &[Protocol] = &[
        (StreamTransport::WebSocket, "v5"),
        (StreamTransport::WebSocket, "v4"),
        (StreamTransport::Spdy, "v4"),
    ];

    fn headers(fields: &[(&'static str, &'static str)]) -> HeaderMap {
        let fields = fields.iter().map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        });
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(name, value);
        }
        headers
    }

    #[test]
    fn best_common_protocol_is_negotiated() {
        let socket = headers(&[
            ("upgrade", "websocket"),
            ("sec-websocket-protocol", "v3, v4"),
        ]);
        assert_eq!(
            negotiate_protocol(&socket, KNOWN),
            Some((StreamTransport::WebSocket, "v4"))
        );
        // Older clients send a header for each protocol.
        let spdy = headers(&[
            ("upgrade", "SPDY/3.1"),
            ("x-stream-protocol-version", "v4"),
            ("x-stream-protocol-version", "v3"),
        ]);
        assert_eq!(
            negotiate_protocol(&spdy, KNOWN),
            Some((StreamTransport::Spdy, "v4"))
        );
        assert_eq!(negotiate_protocol(&spdy, &KNOWN[..2]), None);
        assert_eq!(
            negotiate_protocol(&headers(&[("upgrade", "h2c")]), KNOWN),
            None
        );
        assert_eq!(negotiate_protocol(&HeaderMap::new(), KNOWN), None);
    }

    #[test]
    fn a_websocket_is_accepted_by_the_hash_of_its_key() {
        // The key and its hash are the example of RFC 6455.
        let asked = headers(&[
            ("upgrade", "websocket"),
            ("sec-websocket-protocol", "v5"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ]);
        let (_, answer) = switch_protocols(&asked, KNOWN).unwrap();
        assert_eq!(answer.status(), 101);
        let accept = &answer.headers()["sec-websocket-accept"];
        assert_eq!(accept, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
