//! Encodes responses as JSON the way Go encodes etcd's messages: `.proto` field names, no zero values, numeric enums.
//!
//! It writes straight from the wire format, because a tree of a large response takes several times its memory.

use std::io::{self, Write};
use std::mem::replace;
use std::sync::LazyLock;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use prost::Name;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

static MESSAGES: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).ok());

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

/// Formats a response as JSON.
pub(crate) fn format_message<M: Name>(message: &M) -> String {
    let mut json = Vec::new();
    write_message(&mut json, message).expect("a vector has space");
    String::from_utf8_lossy(&json).into_owned()
}

/// Writes a response as JSON.
pub(crate) fn write_message<M: Name>(out: &mut impl Write, message: &M) -> io::Result<()> {
    let descriptor = MESSAGES
        .as_ref()
        .and_then(|pool| pool.get_message_by_name(&M::full_name()));
    match descriptor {
        Some(descriptor) => write_object(out, &descriptor, &message.encode_to_vec()),
        None => out.write_all(b"null"),
    }
}

/// Formats a string as Go does, which also escapes HTML special characters.
pub(crate) fn format_string(text: &str) -> String {
    let mut quoted = serde_json::Value::from(text).to_string();
    for (character, escaped) in [
        ("<", "\\u003c"),
        (">", "\\u003e"),
        ("&", "\\u0026"),
        ("\u{2028}", "\\u2028"),
        ("\u{2029}", "\\u2029"),
    ] {
        quoted = quoted.replace(character, escaped);
    }

    quoted
}

/// Value of a field on the wire. It has one of the two, and the default stands for a field that is not set.
#[derive(Clone, Copy, Default)]
struct WireValue<'a> {
    number: u64,
    bytes: &'a [u8],
}

/// Returns the values of a field in an encoded message. etcd's responses have no fixed-width numbers, packed lists or maps.
fn values<'a>(
    mut message: &'a [u8],
    field: &FieldDescriptor,
) -> impl Iterator<Item = WireValue<'a>> + use<'a> {
    let next_field = move || {
        // Decoding past the end would build an error, which takes longer than the rest.
        message.first()?;
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let number = decode_varint(&mut message).ok()?;
        let bytes = match wire_type {
            WireType::LengthDelimited => message.split_off(..usize::try_from(number).ok()?)?,
            _ => &[],
        };
        Some((tag, WireValue { number, bytes }))
    };

    let wanted = field.number();
    std::iter::from_fn(next_field).filter_map(move |(tag, value)| (tag == wanted).then_some(value))
}

fn write_object(
    out: &mut impl Write,
    descriptor: &MessageDescriptor,
    message: &[u8],
) -> io::Result<()> {
    out.write_all(b"{")?;
    let mut separator = "";
    let Some((name, names)) = CLIENT_TYPES.iter().find(|own| own.0 == descriptor.name()) else {
        write_set_fields(out, descriptor, message, &mut separator)?;
        return out.write_all(b"}");
    };

    if name.starts_with("Lease")
        && let Some(field) = descriptor.get_field_by_name("header")
        && let Kind::Message(descriptor) = field.kind()
        && let Some(header) = values(message, &field).next()
    {
        write_set_fields(out, &descriptor, header.bytes, &mut separator)?;
    }
    for (field, name) in *names {
        if let Some(field) = descriptor.get_field_by_name(field) {
            write!(out, "{}\"{name}\":", replace(&mut separator, ","))?;
            write_field(out, &field, message)?;
        }
    }
    out.write_all(b"}")
}

/// Writes all fields that have a value, in the order of the `.proto` file.
fn write_set_fields(
    out: &mut impl Write,
    descriptor: &MessageDescriptor,
    message: &[u8],
    separator: &mut &str,
) -> io::Result<()> {
    let is_set = |field: &FieldDescriptor| values(message, field).next().is_some();
    for field in descriptor.fields().filter(is_set) {
        out.write_all(replace(separator, ",").as_bytes())?;

        // Go represents a oneof as a field whose object contains the selected variant.
        let group = field.containing_oneof();
        if let Some(group) = &group {
            write!(out, "\"{}\":{{", capitalize(group.name()))?;
        }
        write!(out, "\"{}\":", field.name())?;
        write_field(out, &field, message)?;
        if group.is_some() {
            out.write_all(b"}")?;
        }
    }
    Ok(())
}

fn capitalize(name: &str) -> String {
    let (first, rest) = name.split_at(name.len().min(1));
    first.to_uppercase() + rest
}

fn write_field(out: &mut impl Write, field: &FieldDescriptor, message: &[u8]) -> io::Result<()> {
    let kind = field.kind();
    let mut values = values(message, field).peekable();
    if !field.is_list() {
        return write_value(out, &kind, values.next().unwrap_or_default());
    }

    // Go's client passes only this list through unchanged, so it is nil when empty.
    if values.peek().is_none() && field.name() == "keys" {
        return out.write_all(b"null");
    }

    out.write_all(b"[")?;
    let mut separator = "";
    for value in values {
        out.write_all(replace(&mut separator, ",").as_bytes())?;
        write_value(out, &kind, value)?;
    }
    out.write_all(b"]")
}

fn write_value(out: &mut impl Write, kind: &Kind, value: WireValue<'_>) -> io::Result<()> {
    let WireValue { number, bytes } = value;
    match kind {
        Kind::Message(descriptor) => write_object(out, descriptor, bytes),
        Kind::String => out.write_all(format_string(&String::from_utf8_lossy(bytes)).as_bytes()),
        Kind::Bytes => write!(out, "\"{}\"", Base64Display::new(bytes, &STANDARD)),
        Kind::Bool => write!(out, "{}", number != 0),
        Kind::Uint32 | Kind::Uint64 => write!(out, "{number}"),
        _ => write!(out, "{}", number.cast_signed()),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::etcdserverpb as pb;
    use kvorum_proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn encoding_matches_go() {
        let header = Some(pb::ResponseHeader {
            revision: 7,
            ..Default::default()
        });
        let kv = KeyValue {
            key: "a".into(),
            value: "<1>".into(),
            ..Default::default()
        };

        let put = pb::PutResponse {
            header,
            prev_kv: Some(kv),
        };
        let txn = pb::TxnResponse {
            header: None,
            succeeded: true,
            responses: vec![pb::ResponseOp {
                response: Some(pb::response_op::Response::ResponsePut(put)),
            }],
        };
        assert_eq!(
            format_message(&txn),
            r#"{"succeeded":true,"responses":[{"Response":{"response_put":{"header":{"revision":7},"prev_kv":{"key":"YQ==","value":"PDE+"}}}}]}"#
        );

        let time_to_live = pb::LeaseTimeToLiveResponse {
            header,
            id: 5,
            ttl: -1,
            ..Default::default()
        };
        assert_eq!(
            format_message(&time_to_live),
            r#"{"revision":7,"id":5,"ttl":-1,"granted-ttl":0,"keys":null}"#
        );
        assert_eq!(format_string("a<b&\""), r#""a\u003cb\u0026\"""#);
    }
}
