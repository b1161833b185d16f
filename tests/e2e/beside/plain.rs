//! Normalizes the output of two swarms for comparison: replaces ids, addresses, host names
//! and times.

use regex::{Captures, Regex};

use super::{Beside, Side};

/// Patterns replaced everywhere, and their replacements.
const OWN: &[(&str, &str)] = &[
    (r"SWMTKN-1-[a-z0-9]+-[a-z0-9]+", "<token>"),
    (r"SWMKEY-1-[A-Za-z0-9+/]+", "<key>"),
    (
        r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----",
        "<certificate>",
    ),
    (
        r"\b20\d\d-\d\d-\d\d[T ]\d\d:\d\d:\d\d[0-9.]*(Z| [+-]\d{4} UTC)?",
        "<time>",
    ),
    (
        r"(Less than a second|About a minute|About an hour|\d+ (seconds?|minutes?|hours?)) ago",
        "<ago>",
    ),
    (r"\b(sha256:)?[0-9a-f]{64}\b", "<digest>"),
    (r#""(Index|PID|timeNano|time)": ?\d+"#, r#""$1": <number>"#),
    (
        r#""(TrustRoot|CertIssuerSubject|CertIssuerPublicKey)": ?"[^"]*""#,
        r#""$1": <data>"#,
    ),
];

/// Normalizer for the output of one side.
pub(super) struct Plain {
    hosts: Vec<(String, String)>,
    own: Vec<(Regex, &'static str)>,
    ids: Regex,
    addrs: Regex,
    gaps: Regex,
}

impl Plain {
    pub fn new(beside: &Beside, side: Side) -> Self {
        let hosts = [(1, "one"), (2, "two")]
            .into_iter()
            .flat_map(|(node, name)| {
                let host = Beside::host(side, node);
                [
                    (beside.lab.ip(host), format!("<address of {name}>")),
                    (beside.lab.name(host), format!("<{name}>")),
                ]
            });
        let regex = |text: &str| Regex::new(text).unwrap();
        Self {
            hosts: hosts.collect(),
            own: OWN
                .iter()
                .map(|(own, plain)| (regex(own), *plain))
                .collect(),
            ids: regex(r"\b([a-z0-9]{25}|[a-z0-9]{12})\b"),
            addrs: regex(r"\b\d{1,3}\.\d{1,3}\.\d{1,3}\.\d{1,3}\b"),
            gaps: regex(r"[ \t]{2,}"),
        }
    }

    pub fn text(&self, said: &str) -> String {
        let mut text = said.to_owned();
        for (own, plain) in &self.own {
            text = own.replace_all(&text, *plain).into_owned();
        }
        for (own, plain) in &self.hosts {
            text = text.replace(own, plain);
        }
        // Short matches without a digit are words, not ids.
        let is_id = |text: &str| text.len() > 12 || text.bytes().any(|b| b.is_ascii_digit());
        let id = |found: &Captures<'_>| {
            if is_id(&found[0]) {
                "<id>".to_owned()
            } else {
                found[0].to_owned()
            }
        };
        let text = self.ids.replace_all(&text, id);
        let addr = |found: &Captures<'_>| match &found[0] {
            everyone @ ("0.0.0.0" | "127.0.0.1") => everyone.to_owned(),
            _ => "<address>".to_owned(),
        };
        self.addrs.replace_all(&text, addr).into_owned()
    }

    /// Returns normalized lines. Column widths are dropped, because they depend on the
    /// longest value.
    pub fn lines(&self, said: &str) -> Vec<String> {
        let text = self.text(said);
        let lines = text.lines().map(|line| {
            let indent = line.len() - line.trim_start_matches(' ').len();
            let line = self.gaps.replace_all(line.trim(), "  ");
            format!("{}{line}", &" ".repeat(indent))
        });
        lines.filter(|line| !line.trim().is_empty()).collect()
    }
}
