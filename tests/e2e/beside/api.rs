//! A plain client of Docker's API, and its responses as lines that two swarms can have in common.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use crate::view::CONVERGE;
use crate::wait::eventually;

/// Values that each swarm chooses for itself, and their replacements.
const CHOSEN: &[(&str, &str)] = &[
    (r#"(Index|PID) = \d+$"#, "$1 = <number>"),
    (r"PublishedPort = 3\d{4}$", "PublishedPort = <port>"),
    (r#""20\d\d-\d\d-\d\dT[^"]+""#, "<time>"),
    (r"SWMTKN-1-[a-z0-9-]+", "<token>"),
    (r"(TLSInfo/\w+|MacAddress) = .+", "$1 = <data>"),
    (r"\b[0-9a-f]{64}\b", "<long id>"),
    (r"\b[a-z0-9]{25}\b", "<id>"),
    (r"\b[0-9a-f]{12}\b", "<short id>"),
    (r"\b10\.\d+\.\d+\.\d+", "<address>"),
];

static PATTERNS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let compile = |(pattern, plain): &(&str, &'static str)| (Regex::new(pattern).unwrap(), *plain);
    CHOSEN.iter().map(compile).collect()
});

/// Client of one swarm.
pub(super) struct Api {
    socket: String,
    /// API version of the requests.
    pub version: String,
    /// Ids and host names, by the names that stand for them in requests and lines: `<name>`.
    pub names: BTreeMap<String, String>,
}

impl Api {
    /// Connects to `socket`, with the newest API version that it offers.
    pub fn new(socket: String) -> Self {
        let mut api = Self {
            socket,
            version: "1.41".into(),
            names: BTreeMap::new(),
        };
        api.version = text(&api.get("/version")["ApiVersion"]);
        api
    }

    /// Sends a request. Returns the status and the JSON of the response, which is null if it is
    /// empty.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let (mut path, mut body) = (path.to_owned(), body.to_string());
        for (name, id) in &self.names {
            path = path.replace(&format!("<{name}>"), id);
            body = body.replace(&format!("<{name}>"), id);
        }
        if body == "null" {
            body.clear();
        }
        let request = format!(
            "{method} /v{}{path} HTTP/1.0\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            self.version,
            body.len()
        );
        let mut stream = UnixStream::connect(&self.socket).unwrap();
        stream.set_read_timeout(Some(CONVERGE)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        match body {
            "" => (status, Value::Null),
            body => (status, serde_json::from_str(body).expect(&response)),
        }
    }

    pub fn get(&self, path: &str) -> Value {
        self.send("GET", path, &Value::Null).1
    }

    /// Sends a POST that has to succeed.
    pub fn post(&self, path: &str, body: &Value) -> Value {
        let (status, response) = self.send("POST", path, body);
        assert!(status < 300, "{path}: {status} {response}");
        response
    }

    /// Replaces the spec of an object by what `edit` makes of it. Returns the status.
    pub fn update(&self, path: &str, query: &str, edit: impl Fn(&mut Value)) -> u16 {
        eventually(CONVERGE, "the object has the version that was read", || {
            let mut object = self.get(path);
            let version = &object["Version"]["Index"];
            let target = format!("{path}/update?version={version}{query}");
            edit(&mut object["Spec"]);
            match self.send("POST", &target, &object["Spec"]) {
                (_, error) if error.to_string().contains("out of sequence") => Err(error),
                (status, _) => Ok(status),
            }
        })
    }

    /// Returns a line `PATH = VALUE` for each plain value, empty object and empty list.
    pub fn lines(&self, value: &Value) -> Vec<String> {
        let mut lines = Vec::new();
        flatten("", value, &mut lines);
        for line in &mut lines {
            for (name, id) in &self.names {
                *line = line.replace(id, &format!("<{name}>"));
            }
            for (pattern, plain) in PATTERNS.iter() {
                *line = pattern.replace_all(line, *plain).into_owned();
            }
        }
        lines.sort();
        lines
    }
}

fn flatten(path: &str, value: &Value, lines: &mut Vec<String>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                flatten(&format!("{path}/{key}"), value, lines);
            }
        }
        Value::Array(values) if !values.is_empty() => {
            for (at, value) in values.iter().enumerate() {
                flatten(&format!("{path}/{at}"), value, lines);
            }
        }
        plain => lines.push(format!("{path} = {plain}")),
    }
}

#[track_caller]
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}
