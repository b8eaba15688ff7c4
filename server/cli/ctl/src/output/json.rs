//! Encodes responses as JSON the way Go encodes etcd's messages: `.proto` field names, no zero values, numeric enums.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use prost::Name;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, ReflectMessage as _, Value};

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
    let descriptor = MESSAGES
        .as_ref()
        .and_then(|pool| pool.get_message_by_name(&M::full_name()));
    // Decoding cannot fail: the message and the descriptor come from the same `.proto` files.
    let decoded = descriptor.map(|d| DynamicMessage::decode(d, message.encode_to_vec().as_slice()));
    match decoded {
        Some(Ok(message)) => object(&message),
        _ => "null".to_owned(),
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

fn object(message: &DynamicMessage) -> String {
    let descriptor = message.descriptor();
    let client_type = CLIENT_TYPES.iter().find(|own| own.0 == descriptor.name());
    let mut fields = Vec::new();
    if let Some((name, names)) = client_type {
        if name.starts_with("Lease")
            && let Some(header) = message.get_field_by_name("header")
            && let Value::Message(header) = header.as_ref()
        {
            fields = set_fields(header);
        }
        for (field, name) in *names {
            if let Some(field) = descriptor.get_field_by_name(field) {
                let value = format_value(&message.get_field(&field), &field);
                fields.push(format!("\"{name}\":{value}"));
            }
        }
    } else {
        fields = set_fields(message);
    }

    format!("{{{}}}", fields.join(","))
}

/// Formats all fields that have a value, in the order of the `.proto` file.
fn set_fields(message: &DynamicMessage) -> Vec<String> {
    let descriptor = message.descriptor();
    let fields = descriptor.fields().filter(|field| message.has_field(field));
    let format = |field: FieldDescriptor| {
        let value = format_value(&message.get_field(&field), &field);
        let pair = format!("\"{}\":{value}", field.name());
        match field.containing_oneof() {
            // Go represents a oneof as a field whose object contains the selected variant.
            Some(group) => format!("\"{}\":{{{pair}}}", capitalize(group.name())),
            None => pair,
        }
    };
    fields.map(format).collect()
}

fn capitalize(name: &str) -> String {
    let (first, rest) = name.split_at(name.len().min(1));
    first.to_uppercase() + rest
}

fn format_value(value: &Value, field: &FieldDescriptor) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) | Value::EnumNumber(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => value.to_string(),
        Value::F64(value) => value.to_string(),
        Value::String(value) => format_string(value),
        Value::Bytes(value) => format!("\"{}\"", STANDARD.encode(value)),
        Value::Message(message) => object(message),
        // Go's client passes only this list through unchanged, so it is nil when empty.
        Value::List(values) if values.is_empty() && field.name() == "keys" => "null".to_owned(),
        Value::List(values) => {
            let values = values.iter().map(|value| format_value(value, field));
            format!("[{}]", values.collect::<Vec<_>>().join(","))
        }
        // etcd's responses contain no maps.
        Value::Map(_) => "null".to_owned(),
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
