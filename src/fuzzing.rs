//! Decoders of untrusted input, as functions of bytes.
//!
//! Each panics if a guarantee of its decoder does not hold. The tests run them on the seeds in
//! `fuzz/seeds`, which include every input that has found a fault, and on changes of these.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::SystemTime;
use std::{fs, io};

use serde_json::json;
use skep_compose as stack;
use skep_compose::parse;
use skep_compose::text;
use skep_compose::{FileSource, Options};
use skep_core::state::service::cron::CronSchedule;
use skep_core::testing;
use skep_docker as docker;
use skep_kube::api as kube;
use skep_kube::socket::MessageReader;
use skep_kube::spdy::{Connection, Event};
use skep_proto::seal::{Key, sealing_key_id};
use skep_proto::template::{self, ContentSource, TemplateContext};
use skep_proto::token::JoinToken;
use skep_proto::unlock::UnlockKey;
use skep_worker::fuzzing::{checksummed, dns, image, unpack};

use crate::backup::{Header, Identity, Recipient};
use crate::cli::service::reach::cp::archive::UnpackTarget;
use crate::format::{Column, Listing, Template};
use crate::import::{System, import};

/// Decoder with its name, which is also the name of its seeds' folder.
pub type Decoder = (&'static str, fn(&[u8]));

/// All decoders of untrusted input.
pub const DECODERS: &[Decoder] = &[
    ("archive", archive),
    ("backup", backup),
    ("compose", compose),
    ("cron", cron),
    ("dns", dns),
    ("docker", docker::fuzzing::fuzz_request),
    ("flags", flags),
    ("format", format),
    ("image", image),
    ("import", manifests),
    ("kube", kube::fuzzing::fuzz_create),
    ("kube-list", kube::fuzzing::fuzz_selectors),
    ("kube-patch", kube::fuzzing::fuzz_patch),
    ("seal", seal),
    ("spdy", spdy),
    ("template", templates),
    ("token", token),
    ("volume", volume),
    ("websocket", websocket),
    ("writes", testing::writes),
];

fn utf8(data: &[u8]) -> &str {
    std::str::from_utf8(data).unwrap_or_default()
}

/// Unpacks an archive as `service cp` does, and asserts that nothing is written outside the target.
fn archive(data: &[u8]) {
    let data = checksummed(data);
    let Ok(outer) = tempfile::tempdir() else {
        return;
    };
    let folder = outer.path().join("folder");
    let _ = std::fs::create_dir(&folder);
    for to in [folder, outer.path().join("name")] {
        if let Ok(target) = UnpackTarget::from_path(&to) {
            let _ = target.extract(data.as_slice());
        }
    }
    let entries = std::fs::read_dir(outer.path()).into_iter().flatten();
    for entry in entries.flatten() {
        let name = entry.file_name();
        assert!(name == "folder" || name == "name", "{name:?} was written");
    }
}

/// Parses the header of a backup, and keys for one.
fn backup(mut data: &[u8]) {
    let text = utf8(data);
    if let Ok(recipient) = text.parse::<Recipient>() {
        assert_eq!(recipient.to_string(), text.trim().to_ascii_lowercase());
    }
    for identity in Identity::parse_key_file(text).into_iter().flatten() {
        assert!(Identity::parse_key_file(&identity.to_secret_string()).is_ok());
    }
    let _ = Header::read(&mut data).map(|header| header.needs_passphrase());
}

/// Files of a project whose compose file is the fuzzer's input.
#[derive(Debug)]
struct Project<'a>(&'a [u8]);

impl FileSource for Project<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match path.extension().and_then(|end| end.to_str()) {
            Some("yaml") => Ok(self.0.to_vec()),
            Some("env") => Ok(b"TAG=1\nNAME='a $b'\n".to_vec()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        self.read(path).is_ok()
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "HOME").then(|| "/home/me".to_owned())
    }

    fn folder(&self) -> PathBuf {
        "/srv/app".into()
    }
}

/// Loads a compose file, and asserts that the output of `stack config` loads to the same stack.
fn compose(data: &[u8]) {
    let options = Options {
        files: vec!["compose.yaml".into()],
        ..Options::default()
    };
    let files = Project(data);
    let Ok(loaded) = stack::load(&files, &options) else {
        return;
    };
    let _ = stack::convert("shop", &loaded, &files);
    if let Ok(printed) = loaded.to_yaml() {
        let again = stack::load(&Project(printed.as_bytes()), &options);
        let again = again.and_then(|loaded| loaded.to_yaml());
        assert_eq!(again.as_ref(), Ok(&printed));
    }
}

/// Parses a cron expression and, on the next line, a time zone; asserts that due times only grow.
fn cron(data: &[u8]) {
    let (cron, zone) = utf8(data).split_once('\n').unwrap_or((utf8(data), ""));
    let Ok(timetable) = CronSchedule::parse(cron, zone) else {
        return;
    };
    for start in [0, 1_700_000_000_000_000_000, i64::MIN, i64::MAX] {
        let mut after = start;
        for _ in 0..3 {
            let Some(due) = timetable.next(after) else {
                break;
            };
            assert!(due > after, "{due} is not after {after}");
            after = due;
        }
    }
}

/// Parses the input as values of command-line flags.
fn flags(data: &[u8]) {
    let text = utf8(data);
    let _ = (
        parse::parse_file_reference(text),
        parse::parse_device(text),
        parse::parse_mount(text),
    );
    let _ = (
        parse::parse_security_option(text),
        parse::parse_swappiness(text),
    );
    let _ = (
        parse::parse_swap_limit(text),
        parse::parse_byte_size(text),
        parse::parse_nano_cpus(text),
    );
    let _ = (
        parse::parse_timestamp_or_duration(text, 0),
        parse::parse_until_filter(text),
    );
    let _ = (
        parse::parse_network_attachment(text),
        parse::parse_address_range(text),
    );
    let _ = (
        parse::parse_duration_ns(text),
        parse::parse_ratio(text),
        parse::parse_env_var(text),
    );
    let _ = (parse::parse_key_value(text), parse::parse_filter_term(text));
    let _ = (
        parse::parse_host_entry(text),
        parse::parse_host_entry_removal(text),
    );
    let _ = (
        parse::parse_ulimit(text),
        parse::parse_port_spec(text),
        parse::split_shell_words(text),
    );
    let _ = (
        parse::parse_percentage(text),
        parse::parse_scheduled_minimum(text),
    );
    let _ = (
        parse::parse_prometheus_query(text),
        parse::parse_placement_strategy(text),
    );
}

/// Columns of the rows that [`format()`] renders.
const COLUMNS: &[Column] = &[
    Column::visible("ID", "ID"),
    Column::visible("Name", "NAME"),
    Column::hidden("Labels", "LABELS"),
];

/// Renders the input as a `--format` template, for a list and for a single object.
fn format(data: &[u8]) {
    let text = utf8(data);
    let mut rows = Listing::new(COLUMNS);
    rows.push(["a1", "web\tfront", "a=b,c=d"].map(str::to_owned).into());
    let _ = rows.render(Some(text));
    let object = json!({
        "ID": "a1", "Spec": {"Labels": {"a": "b"}, "Args": ["x", "y"], "Replicas": 3, "None": null},
    });
    let _ = Template::parse(text).and_then(|template| template.render(&object));
}

/// Imports manifests of other orchestrators, and asserts that the resulting stack file loads.
fn manifests(data: &[u8]) {
    let Ok(text) = text::decode(data.to_vec()) else {
        return;
    };
    let options = Options {
        files: vec!["compose.yaml".into()],
        ..Options::default()
    };
    for system in [System::Kube, System::Nomad, System::Marathon] {
        let file = import(system, &text).and_then(|imported| imported.file.to_yaml());
        if let Ok(file) = file {
            let loaded = stack::load(&Project(file.as_bytes()), &options);
            assert!(loaded.is_ok(), "{:?}\n{file}", loaded.err());
        }
    }
}

/// Encrypts and decrypts the input, and asserts that a modified ciphertext is refused.
fn seal(data: &[u8]) {
    let Ok(key) = Key::from_secret([7; 32]) else {
        return;
    };
    let _ = (sealing_key_id(data), key.open(b"here", data));
    let Ok(mut sealed) = key.seal(b"here", data) else {
        return;
    };
    assert_eq!(sealing_key_id(&sealed), Some(key.id()));
    assert_eq!(key.open(b"here", &sealed).as_deref(), Some(data));
    assert_eq!(key.open(b"there", &sealed), None);
    let at = data.len().wrapping_mul(31) % sealed.len();
    if let Some(byte) = sealed.get_mut(at) {
        *byte ^= 1;
    }
    assert_eq!(key.open(b"here", &sealed), None, "byte {at} is changed");
}

/// Reads the messages of a client that uses SPDY, and asserts that they do not depend on the pieces in
/// which its bytes arrive.
fn spdy(data: &[u8]) {
    let read = |piece: usize| {
        let mut connection = Connection::default();
        let (mut events, mut streams) = (Vec::new(), BTreeMap::new());
        for piece in data.chunks(piece) {
            connection.feed(piece);
            loop {
                match connection.next_event() {
                    Ok(None) => break,
                    Ok(Some(Event::Data { stream, data, .. })) => {
                        let all: &mut Vec<u8> = streams.entry(stream).or_default();
                        all.extend(data);
                    }
                    Ok(Some(event)) => events.push(event),
                    Err(malformed) => return (events, streams, Some(malformed)),
                }
            }
        }
        (events, streams, None)
    };
    assert_eq!(read(1), read(data.len().max(1)));
}

/// Secret, config and environment variable of a task, for template functions.
struct Values;

const SECRET: &str = "s3cr3t";

impl ContentSource for Values {
    fn secret(&self, _: &str) -> Option<Vec<u8>> {
        Some(SECRET.into())
    }
    fn config(&self, _: &str) -> Option<Vec<u8>> {
        Some("a: b".into())
    }
    fn env(&self, _: &str) -> Option<String> {
        Some("value".to_owned())
    }
}

/// Renders a template, and asserts that output is bounded and no error quotes a secret.
fn templates(data: &[u8]) {
    let text = utf8(data);
    // Loops of thousands of rounds would take nearly all of the fuzzer's time.
    let is_digit = |byte: &u8| byte.is_ascii_digit();
    if cfg!(fuzzing)
        && text.contains("range")
        && data.windows(4).any(|four| four.iter().all(is_digit))
    {
        return;
    }
    let facts = TemplateContext {
        service_name: "web".to_owned(),
        service_labels: [("a".to_owned(), "b".to_owned())].into(),
        slot: "1".to_owned(),
        ..TemplateContext::default()
    };
    if template::validate_field(text).is_ok() {
        match template::expand(text, &facts) {
            Ok(expanded) if template::has_placeholder(text) => assert!(expanded.len() <= 256 << 10),
            Ok(expanded) => assert_eq!(expanded, text),
            Err(_) => {}
        }
    }
    if template::validate_file(data).is_err() {
        return;
    }
    match template::expand_file(data, &facts, Rc::new(Values)) {
        Ok(expanded) => assert!(expanded.len() <= template::EXPANDED_BYTES_MAX),
        Err(fault) => assert!(
            text.contains(SECRET) || !fault.message.contains(SECRET),
            "{fault}"
        ),
    }
}

/// Parses join tokens and unlock keys, and asserts that a valid one is printed as it was typed.
fn token(data: &[u8]) {
    let text = utf8(data);
    if let Ok(token) = JoinToken::parse(text) {
        assert_eq!(token.to_string(), text.trim());
        assert!(token.matches(text.trim()));
    }
    if let Ok(key) = UnlockKey::parse(text) {
        let printed = key.to_string();
        assert!(UnlockKey::parse(&printed).is_ok_and(|again| again == key));
    }
    let _ = skep_proto::image::is_reference(text);
}

/// Unpacks the archive of a volume, and asserts that it reaches nothing outside, by way of links of an
/// earlier pass neither.
fn volume(data: &[u8]) {
    let Ok(outer) = tempfile::tempdir() else {
        return;
    };
    let at = |name: &str| outer.path().join(name);
    let made = ["new", "earlier", "outside"].map(|name| fs::create_dir(at(name)));
    let file = |path: &str| {
        fs::write(at(path), "1234")?;
        let file = fs::File::options().write(true).open(at(path))?;
        file.set_modified(SystemTime::UNIX_EPOCH)
    };
    let made = made.into_iter().chain([
        file("earlier/file"),
        file("outside/file"),
        symlink("../outside", at("earlier/link")),
    ]);
    if made.into_iter().any(|made| made.is_err()) {
        return;
    }
    let state = |path: &str| {
        let meta = fs::symlink_metadata(at(path)).ok();
        meta.map(|m| (m.nlink(), m.mode(), m.uid(), m.size(), m.mtime()))
    };
    let before = [state("outside"), state("outside/file")];
    unpack(data, &at("new"), &at("earlier"));
    assert_eq!([state("outside"), state("outside/file")], before);
    assert_eq!(fs::read_dir(outer.path()).into_iter().flatten().count(), 3);
}

/// Reads WebSocket messages, and asserts that they do not depend on the pieces in which the bytes
/// arrive.
fn websocket(data: &[u8]) {
    let read = |piece: usize| {
        let (mut reader, mut messages) = (MessageReader::default(), Vec::new());
        for piece in data.chunks(piece) {
            reader.feed(piece);
            loop {
                match reader.next_message() {
                    Ok(None) => break,
                    Ok(Some(message)) => messages.push(message),
                    Err(malformed) => return (messages, Some(malformed)),
                }
            }
        }
        (messages, None)
    };
    assert_eq!(read(1), read(data.len().max(1)));
}

#[cfg(fuzzing)]
mod target;
#[cfg(test)]
mod tests;
