//! Requests to the dashboard's server, from its own page and from strangers.

use std::net::SocketAddr;
use std::time::Duration;

use skep_client::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fake::Host;
use crate::dashboard::{AccessMode, Dashboard};

const PATIENCE: Duration = Duration::from_secs(30);

/// A dashboard over a fake manager with a service `web`.
struct Served {
    _host: Host,
    addr: String,
    token: String,
}

impl Served {
    async fn start(mode: AccessMode) -> Self {
        let host = Host::start().await;
        host.skep("service create --detach --name web nginx").await;
        let client = Client::connect(&host.target(), PATIENCE).await.unwrap();
        let here = SocketAddr::from(([127, 0, 0, 1], 0));
        let dashboard = Dashboard::bind(client, here, mode).await.unwrap();
        let url = dashboard.url();
        let (addr, token) = url.split_once("/#token=").unwrap();
        let served = Self {
            _host: host,
            addr: addr.strip_prefix("http://").unwrap().to_owned(),
            token: token.to_owned(),
        };
        tokio::spawn(dashboard.serve());
        served
    }

    /// Sends a request and returns the answer up to `end`, or the whole one.
    async fn ask(&self, line: &str, headers: &str, body: &str, end: &str) -> String {
        let mut stream = TcpStream::connect(&self.addr).await.unwrap();
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            self.addr,
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        let read = async {
            while stream.read_buf(&mut answer).await.unwrap() > 0 {
                if !end.is_empty() && String::from_utf8_lossy(&answer).contains(end) {
                    break;
                }
            }
        };
        tokio::time::timeout(PATIENCE, read).await.unwrap();
        String::from_utf8(answer).unwrap()
    }

    async fn post(&self, call: &str, headers: &str, body: &str) -> String {
        let headers = format!("Content-Type: application/json\r\n{headers}");
        let line = format!("POST /api/{call}");
        self.ask(&line, &headers, body, "").await
    }

    /// Exchanges the token for a cookie, and returns the cookie's header.
    async fn enter(&self) -> String {
        let body = format!(r#"{{"token":"{}"}}"#, self.token);
        let answer = self.post("enter", "", &body).await;
        let line = answer.lines().find_map(|l| l.strip_prefix("set-cookie: "));
        let pair = line.unwrap_or_else(|| panic!("no cookie: {answer}"));
        format!("Cookie: {}\r\n", pair.split(';').next().unwrap())
    }
}

fn assert_status(answer: &str, status: u16) {
    let begin = format!("HTTP/1.1 {status} ");
    assert!(answer.starts_with(&begin), "expected {status}: {answer}");
}

#[tokio::test]
async fn dashboard_serves_only_authenticated_clients() {
    let served = Served::start(AccessMode::Operator).await;
    let page = served.ask("GET /", "", "", "").await;
    assert_status(&page, 200);
    assert!(page.contains("default-src 'none'"), "{page}");
    assert_status(&served.ask("GET /nothing", "", "", "").await, 404);

    assert_status(&served.ask("GET /api/stream", "", "", "").await, 403);
    assert_status(&served.post("do", "", "{}").await, 403);
    assert_status(&served.post("enter", "", r#"{"token":"x"}"#).await, 403);

    let cookie = served.enter().await;
    let stream = served.ask("GET /api/stream", &cookie, "", "\n\n").await;
    assert!(stream.contains("event: snapshot"), "{stream}");
    assert!(stream.contains(r#""name":"web""#), "{stream}");
    assert!(stream.contains(r#""writable":true"#), "{stream}");

    // Another site's page, with the browser's cookie.
    let foreign = format!("{cookie}Origin: http://evil.example\r\n");
    assert_status(&served.post("do", &foreign, "{}").await, 403);
    assert_status(&served.ask("GET /api/stream", &foreign, "", "").await, 403);
}

#[tokio::test]
async fn changes_apply_and_bad_requests_name_the_problem() {
    let served = Served::start(AccessMode::Operator).await;
    let cookie = served.enter().await;
    let scale = r#"{"verb":"scale","service":"web","replicas":3}"#;
    assert_status(&served.post("do", &cookie, scale).await, 200);
    let unknown = scale.replace("web", "gone");
    let answer = served.post("do", &cookie, &unknown).await;
    assert_status(&answer, 404);
    assert!(answer.contains("service gone not found"), "{answer}");
    let answer = served.post("do", &cookie, r#"{"verb":"destroy"}"#).await;
    assert_status(&answer, 400);
    assert!(answer.contains("destroy"), "{answer}");
    let form = format!("{cookie}Content-Type: text/plain\r\n");
    let answer = served.ask("POST /api/do", &form, scale, "").await;
    assert_status(&answer, 400);
    assert_status(&served.ask("GET /api/do", &cookie, "", "").await, 400);
}

#[tokio::test]
async fn wall_display_is_read_only() {
    let served = Served::start(AccessMode::Wall { names: Vec::new() }).await;
    let cookie = served.enter().await;
    let stream = served.ask("GET /api/stream", &cookie, "", "\n\n").await;
    assert!(stream.contains(r#""writable":false"#), "{stream}");
    let scale = r#"{"verb":"scale","service":"web","replicas":3}"#;
    for call in ["do", "plan", "logs", "shell", "type", "drill"] {
        let answer = served.post(call, &cookie, scale).await;
        assert_status(&answer, 403);
        assert!(answer.contains("read-only"), "{answer}");
    }
}
