//! Adds up the memory that the messages within an encoded message will need, while it arrives. An empty
//! one has two bytes when encoded, and up to thousands in memory, so a limit of the length alone does not
//! bound the memory.

use bytes::Buf;

use crate::{Error, Result};

// The tables `NESTED`, `SIZES` and `REQUESTS`, which the build script writes.
include!(concat!(env!("OUT_DIR"), "/nested.rs"));

/// Maximum memory of the messages within one, at all depths together, without texts and data; enough for
/// a hello with 50,000 tasks.
const DECODED_BYTES_MAX: usize = 128 << 20;

/// Meaning of the next number in the encoding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum NextVarint {
    /// Number and encoding of a field.
    #[default]
    Key,
    /// Value of a field.
    Value,
    /// Length of a field that contains a message of this type, or else text, bytes or numbers.
    Length(Option<usize>),
}

/// Reader of one encoded message, which may come in parts.
#[derive(Debug, Default)]
pub(super) struct MemoryEstimator {
    /// Type of the message, as its row in `NESTED`.
    root: usize,
    /// End and type of each message that the current field is within, outermost first.
    open: Vec<(usize, usize)>,
    /// Number of bytes read.
    at: usize,
    /// Number of bytes to skip.
    skip: usize,
    next: NextVarint,
    /// Value of the next number so far, and number of its bits.
    number: (u64, u32),
    /// Memory for the messages so far, bytes.
    decoded: usize,
}

impl MemoryEstimator {
    /// Returns a reader of the requests of a gRPC method.
    pub fn for_method(path: &str) -> Self {
        let request = REQUESTS.iter().find(|(known, _)| *known == path);
        Self {
            root: request.map_or(usize::MAX, |(_, root)| *root),
            ..Self::default()
        }
    }

    /// Begins with the next message.
    pub fn start_next_message(&mut self) {
        let root = self.root;
        *self = Self {
            root,
            ..Self::default()
        };
    }

    /// Reads the next part of the message. Returns an error if the messages in it are too large.
    pub fn feed(&mut self, mut data: &[u8]) -> Result<()> {
        while data.has_remaining() {
            if self.skip > 0 {
                let skipped = self.skip.min(data.remaining());
                data.advance(skipped);
                self.skip -= skipped;
                self.at += skipped;
                continue;
            }
            let (value, bits) = self.number;
            if self.next == NextVarint::Key && bits == 0 {
                while self.open.last().is_some_and(|(end, _)| *end <= self.at) {
                    self.open.pop();
                }
            }
            let byte = data.get_u8();
            self.at += 1;
            if bits >= u64::BITS {
                return Err(malformed_error());
            }
            let value = value | u64::from(byte & 0x7f) << bits;
            if byte & 0x80 != 0 {
                self.number = (value, bits + 7);
                continue;
            }
            self.number = (0, 0);
            self.next = self.consume_varint(value)?;
        }
        Ok(())
    }

    /// Takes a complete number, and returns the meaning of the next one.
    fn consume_varint(&mut self, value: u64) -> Result<NextVarint> {
        match self.next {
            NextVarint::Key => match value & 7 {
                0 => return Ok(NextVarint::Value),
                1 => self.skip = 8,
                2 => return Ok(NextVarint::Length(self.nested_message_type(value >> 3))),
                5 => self.skip = 4,
                // Groups, which this protocol does not have.
                _ => return Err(malformed_error()),
            },
            NextVarint::Value => {}
            NextVarint::Length(message) => {
                let length = usize::try_from(value).unwrap_or(usize::MAX);
                let Some(message) = message else {
                    self.skip = length;
                    return Ok(NextVarint::Key);
                };
                self.decoded += SIZES.get(message).copied().unwrap_or_default();
                if self.decoded > DECODED_BYTES_MAX {
                    let mib = DECODED_BYTES_MAX >> 20;
                    let what = format!("would need more than {mib} MiB of memory to decode");
                    return Err(
                        Error::invalid("message", what).hint("split it into several requests")
                    );
                }
                self.open.push((self.at.saturating_add(length), message));
            }
        }
        Ok(NextVarint::Key)
    }

    /// Returns the type of the message that a field of the current message contains, if it does.
    fn nested_message_type(&self, field: u64) -> Option<usize> {
        let current = self.open.last().map_or(self.root, |(_, message)| *message);
        let mut fields = NESTED.get(current)?.iter();
        let found = fields.find(|(number, _)| u64::from(*number) == field)?;
        Some(found.1)
    }
}

fn malformed_error() -> Error {
    Error::invalid("message", "is not a valid protobuf message")
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::access::METHODS;
    use crate::v1::worker_message::Message as Up;
    use crate::v1::{
        CompanionStatus, ContainerStatus, Hello, NetworkAddress, NodeDescription, PortConfig,
        StatusBatch, TaskPlace, TaskReport, TaskStatus, WorkerMessage,
    };

    const SESSION: &str = "/skep.v1.Dispatch/Session";

    fn task() -> TaskReport {
        let container = Some(ContainerStatus {
            container_id: "c".repeat(64),
            pid: 4_000_000,
            ..ContainerStatus::default()
        });
        TaskReport {
            task_id: "t".repeat(25),
            status: Some(TaskStatus {
                at_ns: i64::MAX,
                container: container.clone(),
                ports: vec![PortConfig::default(); 2],
                companions: vec![CompanionStatus {
                    container,
                    ..CompanionStatus::default()
                }],
                ..TaskStatus::default()
            }),
            place: Some(TaskPlace {
                addresses: vec![NetworkAddress::default(); 3],
                ..TaskPlace::default()
            }),
        }
    }

    #[test]
    fn nested_messages_are_counted_with_any_chunking() {
        let hello = Hello {
            description: Some(NodeDescription::default()),
            tasks: vec![task(), task()],
            version: "1".into(),
            ..Hello::default()
        };
        let message = WorkerMessage {
            message: Some(Up::Hello(hello)),
        };
        let encoded = message.encode_to_vec();
        let mut whole = MemoryEstimator::for_method(SESSION);
        whole.feed(&encoded).unwrap();
        let of_task = [size_of::<TaskReport>(), size_of::<TaskStatus>()];
        assert!(whole.decoded > 2 * of_task.iter().sum::<usize>());
        assert!(whole.decoded / 2 * 50_000 < DECODED_BYTES_MAX);
        for length in 1..=encoded.len() {
            let mut nested = MemoryEstimator::for_method(SESSION);
            for part in encoded.chunks(length) {
                nested.feed(part).unwrap();
            }
            assert_eq!(nested.decoded, whole.decoded);
            nested.start_next_message();
            nested.feed(&encoded).unwrap();
            assert_eq!(nested.decoded, whole.decoded);
        }
    }

    #[test]
    fn the_first_message_beyond_the_limit_is_refused() {
        let send = |reports: usize| {
            let batch = StatusBatch {
                sequence: 1,
                reports: vec![TaskReport::default(); reports],
            };
            let message = WorkerMessage {
                message: Some(Up::Statuses(batch)),
            };
            let mut nested = MemoryEstimator::for_method(SESSION);
            // Space for the batch and two reports.
            let space = size_of::<StatusBatch>() + 2 * size_of::<TaskReport>();
            nested.decoded = DECODED_BYTES_MAX - space;
            nested.feed(&message.encode_to_vec())
        };
        send(2).unwrap();
        assert_eq!(send(3).unwrap_err().field, "message");
    }

    #[test]
    fn unfollowable_input_is_rejected() {
        // The beginning of a group, and a number of more than 64 bits.
        for data in [&[0x0b][..], &[0xff; 11]] {
            assert!(MemoryEstimator::for_method(SESSION).feed(data).is_err());
        }
    }

    #[test]
    fn every_method_has_a_known_request_type() {
        for method in METHODS {
            assert!(
                MemoryEstimator::for_method(method.path).root < NESTED.len(),
                "{}",
                method.path
            );
        }
    }
}
