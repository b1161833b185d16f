//! Content of a backup: a line of text with the format, its version and the version of Skep that
//! wrote it, then length-delimited messages: a head, the objects, and an end with their number.
//!
//! Encryption and protection against changes are up to whoever stores the backup.
//!
//! The number of the format is the level of the state in it (`manager/core/src/level`), so that an older
//! version refuses a backup of which it would lose a part.

use prost::Message;

pub use crate::compat::backup::*;
use crate::names::NamedEnum;
use crate::v1::backup_entry::Entry;
use crate::v1::{BackupEnd, BackupEntry, BackupHead, BackupStatus, Kind, Object};
use crate::{Error, Result};

/// Newest format that this version of Skep reads.
pub const FORMAT: u32 = crate::LEVEL;
/// Beginning of every backup's content.
pub const MARK: &[u8] = b"skep backup ";
/// `Problem.about` if a manager cannot write to the destination of scheduled backups.
pub const DESTINATION_PROBLEM: &str = "destination of backups";

/// Maximum length of a backup's first line, bytes.
const LINE_BYTES_MAX: usize = 128;
/// Maximum size of a message in a backup, bytes.
const ENTRY_BYTES_MAX: u64 = 16 << 20;

/// Returns the first line of a backup in the newest format.
pub fn format_version_line() -> String {
    format_version_line_for_level(FORMAT)
}

/// Returns the first line of a backup of a state with this level.
pub fn format_version_line_for_level(level: u32) -> String {
    format!("skep backup {level} {}\n", env!("CARGO_PKG_VERSION"))
}

/// Encodes the head of a backup.
pub fn encode_head(head: BackupHead) -> Vec<u8> {
    encode_entry(String::new(), Entry::Head(head))
}

/// Encodes an object of the swarm for a backup.
pub fn encode_object(object: Object) -> Vec<u8> {
    let kind = object.kind().unwrap_or(Kind::Unspecified);
    encode_entry(kind.word().to_owned(), Entry::Object(object))
}

/// Encodes the end of a backup with this many objects.
pub fn encode_end(objects: u64) -> Vec<u8> {
    encode_entry(String::new(), Entry::End(BackupEnd { objects }))
}

fn encode_entry(kind: String, entry: Entry) -> Vec<u8> {
    let entry = Some(entry);
    BackupEntry { kind, entry }.encode_length_delimited_to_vec()
}

impl BackupStatus {
    /// Makes a backup due now, at an operator's request.
    pub fn mark_requested(&mut self, now_ns: i64) {
        (self.due_at_ns, self.retry_at_ns) = (now_ns, now_ns);
    }

    /// Whether a backup was requested and has no outcome yet. Only then are the two times the same.
    pub fn is_requested(&self) -> bool {
        self.due_at_ns != 0 && self.due_at_ns == self.retry_at_ns
    }
}

/// Decoded item of a backup.
#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    /// Head, which comes first.
    Head(BackupHead),
    /// Object of the swarm.
    Object(Box<Object>),
}

/// Decodes a backup that arrives in chunks. Holds at most one message.
#[derive(Debug, Default)]
pub struct Decoder {
    bytes: Vec<u8>,
    /// Offset of the first byte that is not decoded yet.
    at: usize,
    stage: DecodeStage,
    objects: u64,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum DecodeStage {
    #[default]
    Line,
    Head,
    Objects,
    Ended,
}

impl Decoder {
    /// Adds the next bytes. Call [`Self::next_item`] until it returns `None` before adding more.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.at);
        self.at = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next item of the backup; `None` if more bytes are needed, or at the end.
    pub fn next_item(&mut self) -> Result<Option<Item>> {
        if self.stage == DecodeStage::Line && !self.read_first_line()? {
            return Ok(None);
        }
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        if self.stage == DecodeStage::Ended {
            return if rest.is_empty() {
                Ok(None)
            } else {
                Err(corrupt_backup_error("unexpected data after the end marker"))
            };
        }
        let Some((start, end)) = message_bounds(rest)? else {
            return Ok(None);
        };
        let message = rest.get(start..end).unwrap_or_default();
        let entry = BackupEntry::decode(message)
            .map_err(|error| corrupt_backup_error(&format!("cannot read a record: {error}")))?;
        self.at += end;
        match (self.stage, entry.entry) {
            (DecodeStage::Head, Some(Entry::Head(head))) => {
                self.stage = DecodeStage::Objects;
                Ok(Some(Item::Head(head)))
            }
            (DecodeStage::Objects, Some(Entry::Object(object))) if object.object.is_some() => {
                self.objects += 1;
                Ok(Some(Item::Object(Box::new(object))))
            }
            (DecodeStage::Objects, Some(Entry::End(end))) if end.objects == self.objects => {
                self.stage = DecodeStage::Ended;
                self.next_item()
            }
            (DecodeStage::Objects, _) if !entry.kind.is_empty() => {
                Err(Error::unsupported(format!(
                    "the backup contains an object of kind {:?}, which skep {} does not support",
                    entry.kind,
                    env!("CARGO_PKG_VERSION")
                ))
                .hint("use the version of skep that wrote it, or a newer one"))
            }
            _ => Err(corrupt_backup_error("the backup records are out of order")),
        }
    }

    /// Returns an error unless the backup is complete.
    pub fn finish(&self) -> Result<()> {
        if self.stage == DecodeStage::Ended && self.at == self.bytes.len() {
            return Ok(());
        }
        Err(corrupt_backup_error("the end marker is missing"))
    }

    /// Reads the backup's first line. Returns false if it is not complete yet.
    fn read_first_line(&mut self) -> Result<bool> {
        let known = self.bytes.len().min(MARK.len());
        if self.bytes.get(..known) != MARK.get(..known) {
            return Err(not_a_backup_error());
        }
        let Some(end) = self.bytes.iter().position(|byte| *byte == b'\n') else {
            return if self.bytes.len() > LINE_BYTES_MAX {
                Err(not_a_backup_error())
            } else {
                Ok(false)
            };
        };
        let line = self.bytes.get(MARK.len()..end).unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        let (format, version) = line.split_once(' ').ok_or_else(not_a_backup_error)?;
        let format: u32 = format.parse().map_err(|_| not_a_backup_error())?;
        if format > FORMAT {
            return Err(Error::unsupported(format!(
                "the backup has format {format}, written by skep {version}; skep {} reads formats up \
                 to {FORMAT}",
                env!("CARGO_PKG_VERSION")
            ))
            .hint(format!("install skep {version} or newer, then try again")));
        }
        self.at = end + 1;
        self.stage = DecodeStage::Head;
        Ok(true)
    }
}

fn not_a_backup_error() -> Error {
    Error::precondition("the file is not a swarm backup")
        .hint("create one with skep swarm backup FILE")
}

fn corrupt_backup_error(what: &str) -> Error {
    Error::precondition(format!("the backup is damaged or incomplete: {what}"))
        .hint("use another backup, or copy this one again from its original location")
}

/// Returns start and end of the first message in `bytes`; `None` if it is not complete.
fn message_bounds(bytes: &[u8]) -> Result<Option<(usize, usize)>> {
    let (mut length, mut start) = (0u64, 0);
    loop {
        let Some(byte) = bytes.get(start) else {
            return Ok(None);
        };
        length |= u64::from(byte & 0x7f) << (7 * start);
        start += 1;
        if byte & 0x80 == 0 {
            break;
        }
        if start > 4 {
            return Err(corrupt_backup_error("invalid record length"));
        }
    }
    if length > ENTRY_BYTES_MAX {
        return Err(corrupt_backup_error("invalid record length"));
    }
    let end = start + usize::try_from(length).unwrap_or(usize::MAX - start);
    Ok((end <= bytes.len()).then_some((start, end)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{Meta, Service};

    fn service(id: &str) -> Object {
        Service {
            meta: Some(Meta {
                id: id.to_owned(),
                version: 7,
                ..Meta::default()
            }),
            ..Service::default()
        }
        .into()
    }

    fn content() -> Vec<u8> {
        [
            format_version_line().into_bytes(),
            encode_head(BackupHead {
                version: 12,
                ..BackupHead::default()
            }),
            encode_object(service("a")),
            encode_object(service("b")),
            encode_end(2),
        ]
        .concat()
    }

    fn read(content: &[u8], piece: usize) -> Result<Vec<Item>> {
        let (mut decoder, mut items) = (Decoder::default(), Vec::new());
        for piece in content.chunks(piece) {
            decoder.push(piece);
            while let Some(item) = decoder.next_item()? {
                items.push(item);
            }
        }
        decoder.finish().map(|()| items)
    }

    #[test]
    fn backup_is_read_with_any_chunking() {
        let content = content();
        for piece in [1, 3, 64, content.len()] {
            let items = read(&content, piece).unwrap();
            assert!(matches!(&items[0], Item::Head(head) if head.version == 12));
            assert_eq!(
                items[1..],
                [
                    Item::Object(Box::new(service("a"))),
                    Item::Object(Box::new(service("b")))
                ]
            );
        }
    }

    #[test]
    fn a_missing_part_is_noticed_wherever_it_is() {
        let content = content();
        for length in 0..content.len() {
            assert!(read(&content[..length], 7).is_err(), "{length} bytes");
        }
        let one_less = [
            format_version_line().into_bytes(),
            encode_head(BackupHead::default()),
            encode_object(service("a")),
            encode_end(2),
        ];
        assert!(read(&one_less.concat(), 50).is_err());
        assert!(read(&[content, vec![1]].concat(), 50).is_err());
    }

    #[test]
    fn a_newer_format_and_an_unknown_kind_are_refused_by_name() {
        let newer = read(b"skep backup 9 7.1.0\nwhatever", 50).unwrap_err();
        for part in ["format 9", "7.1.0", &format!("up to {FORMAT}")] {
            assert!(newer.message.contains(part), "{newer}");
        }
        assert!(newer.hint.contains("7.1.0"));
        let role = BackupEntry {
            kind: "role".to_owned(),
            entry: None,
        };
        let unknown = [
            format_version_line().into_bytes(),
            encode_head(BackupHead::default()),
            role.encode_length_delimited_to_vec(),
        ];
        let refused = read(&unknown.concat(), 50).unwrap_err();
        assert!(refused.message.contains("\"role\""), "{refused}");
    }

    #[test]
    fn non_backup_files_are_rejected() {
        for bytes in [
            &b"PK\x03\x04"[..],
            b"skep backup x\n",
            b"skep backup one 1\n",
        ] {
            let error = read(bytes, 50).unwrap_err();
            assert!(error.message.contains("not a swarm backup"), "{error}");
        }
        let endless = [MARK, &[b'1'; 500]].concat();
        assert!(
            read(&endless, 50)
                .unwrap_err()
                .message
                .contains("not a swarm backup")
        );
        let huge = [format_version_line().as_bytes(), &[0xff; 9]].concat();
        assert!(read(&huge, 50).unwrap_err().message.contains("length"));
    }
}
