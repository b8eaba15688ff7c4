//! How Go names and encodes the fields of each message. It is derived once, because reflection for each key would take
//! longer than writing it.

use std::collections::HashMap;
use std::sync::LazyLock;

use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

pub(super) static LAYOUTS: LazyLock<Layouts> = LazyLock::new(|| {
    Layouts::new(&DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap_or_default())
});

/// Pairs of protobuf field name and JSON name.
type Names = &'static [(&'static str, &'static str)];

/// Messages that etcd's Go client converts to its own types. These keep zero values, and the lease types inline the
/// header fields.
const CLIENT_TYPES: [(&str, Names); 6] = [
    (
        "LeaseGrantResponse",
        &[("ID", "ID"), ("TTL", "TTL"), ("error", "Error")],
    ),
    ("LeaseKeepAliveResponse", &[("ID", "ID"), ("TTL", "TTL")]),
    (
        "LeaseTimeToLiveResponse",
        &[
            ("ID", "id"),
            ("TTL", "ttl"),
            ("grantedTTL", "granted-ttl"),
            ("keys", "keys"),
        ],
    ),
    ("LeaseLeasesResponse", &[("leases", "leases")]),
    ("LeaseStatus", &[("ID", "id")]),
    (
        "WatchResponse",
        &[
            ("header", "Header"),
            ("events", "Events"),
            ("compact_revision", "CompactRevision"),
            ("canceled", "Canceled"),
            ("created", "Created"),
        ],
    ),
];

pub(super) struct Layouts {
    /// Position in `messages` by the full name.
    pub(super) positions: HashMap<String, usize>,
    /// The fields of each message, in the order in which they are written.
    pub(super) messages: Vec<Vec<Field>>,
}

pub(super) struct Field {
    pub(super) number: u32,
    /// The text before and after its value.
    pub(super) start: String,
    pub(super) end: &'static str,
    pub(super) kind: FieldKind,
    /// For a list, the text of an empty one.
    pub(super) empty_list: Option<&'static str>,
    pub(super) keeps_zero: bool,
}

#[derive(Clone, Copy)]
pub(super) enum FieldKind {
    /// With its position in [`Layouts::messages`].
    Message(usize),
    /// Likewise, for a message whose fields are written in place of this one.
    Inlined(usize),
    String,
    Bytes,
    Bool,
    Unsigned,
    Signed,
}

impl Layouts {
    fn new(pool: &DescriptorPool) -> Self {
        let names = pool
            .all_messages()
            .map(|message| message.full_name().to_owned());
        let mut layouts = Self {
            positions: names.zip(0..).collect(),
            messages: Vec::new(),
        };

        layouts.messages = pool
            .all_messages()
            .map(|message| layouts.fields(&message))
            .collect();
        layouts
    }

    fn fields(&self, message: &MessageDescriptor) -> Vec<Field> {
        let Some((name, names)) = CLIENT_TYPES.iter().find(|own| own.0 == message.name()) else {
            return message
                .fields()
                .map(|field| self.field(&field, field.name()))
                .collect();
        };

        let mut fields = Vec::new();
        if name.starts_with("Lease")
            && let Some(header) = message.get_field_by_name("header")
            && let FieldKind::Message(position) = self.kind(&header)
        {
            fields.push(Field {
                kind: FieldKind::Inlined(position),
                ..self.field(&header, "")
            });
        }

        for (field, name) in *names {
            fields.extend(message.get_field_by_name(field).map(|field| Field {
                keeps_zero: true,
                ..self.field(&field, name)
            }));
        }
        fields
    }

    fn field(&self, field: &FieldDescriptor, name: &str) -> Field {
        // Go represents a oneof as a field whose object contains the selected variant.
        let (start, end) = match field.containing_oneof() {
            Some(group) => (
                format!("\"{}\":{{\"{name}\":", capitalize(group.name())),
                "}",
            ),
            None => (format!("\"{name}\":"), ""),
        };
        // Go's client passes only this list through unchanged, so it is nil when empty.
        let empty_list = if field.name() == "keys" { "null" } else { "[]" };

        Field {
            number: field.number(),
            start,
            end,
            kind: self.kind(field),
            empty_list: field.is_list().then_some(empty_list),
            keeps_zero: false,
        }
    }

    fn kind(&self, field: &FieldDescriptor) -> FieldKind {
        match field.kind() {
            Kind::Message(message) => FieldKind::Message(self.positions[message.full_name()]),
            Kind::String => FieldKind::String,
            Kind::Bytes => FieldKind::Bytes,
            Kind::Bool => FieldKind::Bool,
            Kind::Uint32 | Kind::Uint64 => FieldKind::Unsigned,
            _ => FieldKind::Signed,
        }
    }
}

fn capitalize(name: &str) -> String {
    let (first, rest) = name.split_at(name.len().min(1));
    first.to_uppercase() + rest
}
