//! The dashboard's server: accepts browsers, authenticates them, and routes their requests.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{HeaderValue, SET_COOKIE};
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use skep_proto::{Code, Error, Result};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use skep_client::Client;
use skep_client::stall::{Bounded, Patience};

use super::answer::{self, Answer, refusal};
use super::authentication::{Authenticator, check_json};
use super::drills::Drills;
use super::shells::Shells;
use super::viewer::Board;
use super::{calls, feed, loads, logs, page};

/// Maximum concurrent connections; more wait to be accepted.
const CONNECTIONS_MAX: usize = 512;
/// Maximum size of a request's body, in bytes: a long paste into a shell.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Timeout for a request's head and for its body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time in which a browser takes nothing of its answer.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Permissions of viewers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// May do all that the command line may.
    Operator,
    /// Read-only, without logs. The names are those by which other hosts reach this one.
    Wall {
        /// Hostnames by which other hosts reach the server.
        names: Vec<String>,
    },
}

/// Dashboard's server, which is already listening.
#[derive(Debug)]
pub struct Dashboard {
    listener: TcpListener,
    /// Host and port for browsers.
    host: String,
    room: Arc<Room>,
}

/// State that the request handlers share.
#[derive(Debug)]
struct Room {
    client: Arc<Client>,
    door: Authenticator,
    board: Arc<Board>,
    shells: Shells,
    drills: Drills,
    writable: bool,
}

impl Dashboard {
    /// Listens at `addr`.
    pub async fn bind(client: Client, addr: SocketAddr, mode: Mode) -> Result<Self> {
        let failed = |error: io::Error| {
            Error::unavailable(format!("cannot listen on {addr}: {error}"))
                .hint("try another address or port")
        };
        let listener = TcpListener::bind(addr).await.map_err(failed)?;
        let addr = listener.local_addr().map_err(failed)?;
        let writable = mode == Mode::Operator;
        let names = match mode {
            Mode::Operator => None,
            Mode::Wall { names } => Some(names),
        };
        // The hostname leads to one of this machine's addresses, and the server listens on all.
        let name = names.iter().flatten().next();
        let host = match name.filter(|_| addr.ip().is_unspecified()) {
            Some(name) => format!("{name}:{}", addr.port()),
            None => addr.to_string(),
        };
        Ok(Self {
            listener,
            host,
            room: Arc::new(Room {
                client: Arc::new(client),
                door: Authenticator::new(addr.port(), names),
                board: Arc::new(Board::new(writable)),
                shells: Shells::default(),
                drills: Drills::default(),
                writable,
            }),
        })
    }

    /// Returns the dashboard's URL with the token.
    pub fn url(&self) -> String {
        self.url_with(self.room.door.token())
    }

    /// Returns a URL that admits one browser, once.
    pub fn url_once(&self) -> String {
        self.url_with(&self.room.door.once())
    }

    fn url_with(&self, token: &str) -> String {
        format!("http://{}/#token={token}", self.host)
    }

    /// Serves browsers until the process ends.
    pub async fn serve(self) {
        let (client, board) = (&self.room.client, &self.room.board);
        tokio::spawn(feed::run(client.clone(), board.clone()));
        tokio::spawn(loads::run(client.clone(), board.clone()));
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(slot) = slots.clone().acquire_owned().await {
            let stream = match self.listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a browser connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let room = self.room.clone();
            tokio::spawn(async move {
                let _slot = slot;
                if let Err(error) = converse(stream, room).await {
                    tracing::debug!(%error, "browser connection failed");
                }
            });
        }
    }
}

async fn converse(stream: TcpStream, room: Arc<Room>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = Bounded::new(stream, Patience::default(), STALL_TIMEOUT);
    let service = service_fn(move |request| {
        let room = room.clone();
        async move {
            let answer = room.answer(request).await;
            Ok::<_, io::Error>(answer.unwrap_or_else(|error| refusal(&error)))
        }
    });
    hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}

#[derive(Debug, Deserialize)]
struct Token {
    token: String,
}

impl Room {
    async fn answer(&self, request: Request<Incoming>) -> Result<Answer> {
        let (head, body) = request.into_parts();
        let path = head.uri.path().to_owned();
        let Some(call) = path.strip_prefix("/api/") else {
            // The page's files need no cookie, because they have no secrets.
            return match head.method {
                Method::GET => page::file(&path).ok_or_else(|| nothing(&path)),
                _ => Err(Error::invalid("method", "must be GET")),
            };
        };
        self.door.check_origin(&head.headers)?;
        if call == "stream" && head.method == Method::GET {
            self.door.check_session(&head.headers)?;
            let messages = self.board.clone().view();
            return Ok(answer::stream("text/event-stream", messages));
        }
        if head.method != Method::POST {
            return Err(Error::invalid("method", "must be POST"));
        }
        check_json(&head.headers)?;
        if call == "enter" {
            let Token { token } = read(body).await?;
            let cookie = self.door.enter(&token)?;
            let mut answer = answer::json(&json!({}));
            let cookie = HeaderValue::from_str(&cookie)
                .map_err(|e| Error::internal(format!("cannot set the cookie: {e}")))?;
            answer.headers_mut().insert(SET_COOKIE, cookie);
            return Ok(answer);
        }
        self.door.check_session(&head.headers)?;
        let client = &self.client;
        match call {
            "explain" => {
                let value = calls::explain(client, &read(body).await?).await?;
                return Ok(answer::json(&value));
            }
            "load" => {
                let value = loads::tasks(client, read(body).await?).await?;
                return Ok(answer::json(&value));
            }
            "networks" => return Ok(answer::json(&calls::networks(client).await?)),
            _ if !self.writable => {
                return Err(Error::permission("this page is read-only")
                    .hint("to make changes, run skep dashboard without --listen"));
            }
            _ => {}
        }
        Ok(match call {
            "plan" => answer::json(&calls::plan(client, read(body).await?).await?),
            "do" => answer::json(&calls::make(client, read(body).await?).await?),
            "logs" => answer::lines(logs::follow(client, read(body).await?).await?),
            "shell" => answer::lines(self.shells.open(client, read(body).await?).await?),
            "type" => answer::json(&self.shells.input(read(body).await?).await?),
            "drill" => answer::lines(self.drills.run(client, &read(body).await?).await?),
            _ => return Err(nothing(&path)),
        })
    }
}

fn nothing(path: &str) -> Error {
    Error::new(Code::NotFound, format!("page not found: {path}"))
}

/// Reads a JSON body.
async fn read<T: DeserializeOwned>(body: Incoming) -> Result<T> {
    let whole = Limited::new(body, BODY_BYTES_MAX).collect();
    let whole = tokio::time::timeout(REQUEST_TIMEOUT, whole).await;
    let whole = whole
        .map_err(|_| Error::new(Code::Timeout, "timed out reading the request body"))?
        .map_err(|e| Error::invalid("body", format!("cannot be read: {e}")))?;
    serde_json::from_slice(&whole.to_bytes())
        .map_err(|e| Error::invalid("body", format!("unexpected content: {e}")))
}
