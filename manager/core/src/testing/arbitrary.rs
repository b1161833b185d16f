//! Writes that are made of arbitrary bytes, for the fuzzer.
//!
//! Random protobuf is hardly ever valid. So each byte is a choice instead: of a field, a word, a
//! number. Few bytes make a whole service.

use std::sync::LazyLock;

use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Change, WriteRequest};

use super::{SECOND, Swarm, node, report};

/// Fields of `WriteRequest` with the verbs of users. The other ones have what a manager has checked.
const VERBS: &[&str] = &[
    "create_service",
    "update_service",
    "scale_service",
    "remove_service",
    "steer_update",
    "run_service",
    "restart_service",
    "set_stopped",
    "rebalance_service",
    "update_node",
    "remove_node",
    "update_cluster",
    "create_file",
    "update_file",
    "remove_file",
    "prune_files",
    "create_network",
    "remove_network",
    "prune_networks",
    "hold_slot",
    "revoke_context",
];
/// Words that are valid somewhere; the first ones name objects.
const WORDS: &[&str] = &[
    "web",
    "db",
    "n1",
    "n2",
    "key",
    "back",
    "alpine:3",
    "/data",
    "data",
    "10.1.0.0/29",
    "10.1.0.1",
    "fd00::/64",
    "overlay",
    "node.labels.zone==eu",
    "node.role!=manager",
    "node.labels.zone",
    "zone",
    "eu",
    "0 3 * * *",
    "@every 1s",
    "Europe/Berlin",
    "{{.Task.Slot}}",
    "A=b",
    "gpu",
    "json-file",
    "NET_ADMIN",
    "ingress",
    "a.b:10.0.0.1",
    "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    "../..",
    "\0",
    "ü",
];
/// Numbers above those of a byte: times, sizes, ports and extremes.
const NUMBERS: &[i64] = &[
    -1,
    i64::MIN,
    i64::MAX,
    i32::MAX as i64,
    500_000_000,
    SECOND,
    60 * SECOND,
    8 << 20,
    1 << 30,
    8_080,
    65_536,
    0o444,
];
/// Maximum writes of one input.
const WRITES_MAX: usize = 8;
/// Maximum replicas up to which the planner decides everything at once.
const REPLICAS_MAX: u64 = 200;
/// Maximum nesting of messages.
const DEPTH_MAX: usize = 12;

static REQUEST: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(skep_proto::DESCRIPTORS).unwrap();
    pool.get_message_by_name("skep.v1.WriteRequest").unwrap()
});

/// Returns an item for a byte.
fn pick<T>(items: &[T], byte: u8) -> &T {
    items.get(usize::from(byte) % items.len()).unwrap()
}

/// Bytes that are still to be read; zeros follow them.
struct FuzzInput<'a>(&'a [u8]);

impl FuzzInput<'_> {
    fn byte(&mut self) -> u8 {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        *first
    }

    fn bytes(&mut self, length: u8) -> Vec<u8> {
        let length = usize::from(length).min(self.0.len());
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken.into()
    }

    /// Reads a word, or up to 31 letters.
    fn text(&mut self) -> String {
        match self.byte() {
            byte @ 0..224 => (*pick(WORDS, byte)).to_owned(),
            byte => String::from_utf8_lossy(&self.bytes(byte - 224)).into_owned(),
        }
    }

    fn number(&mut self) -> i64 {
        match self.byte() {
            byte @ 0..224 => byte.into(),
            byte => *pick(NUMBERS, byte - 224),
        }
    }

    /// Reads a single value, an item of a list or an entry of a map.
    fn value(&mut self, kind: &Kind, depth: usize) -> Value {
        match kind {
            Kind::Message(inner) => Value::Message(self.message(inner, depth + 1)),
            Kind::String => Value::String(self.text()),
            Kind::Bytes => Value::Bytes(self.text().into()),
            Kind::Bool => Value::Bool(self.byte() % 2 == 1),
            Kind::Enum(_) => Value::EnumNumber((self.byte() % 16).into()),
            Kind::Double => Value::F64(self.number() as f64 / 100.0),
            Kind::Int32 => Value::I32(self.number() as i32),
            Kind::Int64 => Value::I64(self.number()),
            Kind::Uint32 => Value::U32(self.number() as u32),
            Kind::Uint64 => Value::U64(self.number() as u64),
            kind => panic!("{kind:?}: say here how it is made"),
        }
    }

    fn read_field(&mut self, message: &mut DynamicMessage, field: &FieldDescriptor, depth: usize) {
        let kind = match field.kind() {
            Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
            kind => kind,
        };
        let key = field.is_map().then(|| MapKey::String(self.text()));
        let value = self.value(&kind, depth);
        match (message.get_field_mut(field), key) {
            (Value::List(items), _) => items.push(value),
            (Value::Map(entries), Some(key)) => drop(entries.insert(key, value)),
            (field, _) => *field = value,
        }
    }

    /// Reads fields until a zero.
    fn message(&mut self, of: &MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(of.clone());
        let fields: Vec<FieldDescriptor> = of.fields().collect();
        while let Some(byte) = self.byte().checked_sub(1)
            && !fields.is_empty()
            && depth < DEPTH_MAX
        {
            self.read_field(&mut message, pick(&fields, byte), depth);
        }
        message
    }

    fn verb(&mut self) -> Verb {
        let mut request = DynamicMessage::new(REQUEST.clone());
        let name = *pick(VERBS, self.byte());
        let field = REQUEST.get_field_by_name(name).unwrap();
        self.read_field(&mut request, &field, 0);
        let request: WriteRequest = request.transcode_to().unwrap();
        request.verb.unwrap()
    }
}

/// Executes writes on a small swarm. Asserts that each is refused, or followed by a complete decision
/// that keeps the invariants.
pub fn writes(data: &[u8]) {
    let mut swarm = Swarm::founded();
    swarm.put(node("n1"));
    swarm.put(node("n2"));
    let mut bytes = FuzzInput(data);
    for _ in 0..WRITES_MAX {
        if bytes.0.is_empty() {
            return;
        }
        let verb = bytes.verb();
        if swarm.run(verb).is_err() {
            continue;
        }
        let replicas = swarm.world.services().map(|service| service.replicas());
        if replicas.fold(0, u64::saturating_add) > REPLICAS_MAX {
            swarm.step();
            return;
        }
        swarm.decide();
        let reports = swarm.world.tasks().filter_map(|task| {
            let state = swarm.next_report(task)?;
            Some(report(task, state, swarm.now))
        });
        let reports: Vec<Change> = reports.collect();
        swarm.apply(reports);
        swarm.now += SECOND;
        swarm.decide();
    }
}
