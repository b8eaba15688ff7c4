//! Encodes responses as JSON the way Go encodes etcd's messages: `.proto` field names, no zero values, numeric enums.
//!
//! It writes straight from the wire format, because a tree of a large response takes several times its memory.

use std::io::{self, Write};
use std::mem::replace;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost::Name;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::output::json_layout::{Field, FieldKind, LAYOUTS};

/// Formats a response as JSON.
pub(crate) fn format_message<M: Name>(message: &M) -> String {
    let mut json = Vec::new();
    write_message(&mut json, message).expect("a vector has space");
    String::from_utf8_lossy(&json).into_owned()
}

/// Writes a response as JSON.
pub(crate) fn write_message<M: Name>(out: &mut impl Write, message: &M) -> io::Result<()> {
    match LAYOUTS.positions.get(&M::full_name()) {
        Some(layout) => write_object(out, *layout, &message.encode_to_vec()),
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
fn values(mut message: &[u8], wanted: u32) -> impl Iterator<Item = WireValue<'_>> {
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

    std::iter::from_fn(next_field).filter_map(move |(tag, value)| (tag == wanted).then_some(value))
}

fn write_object(out: &mut impl Write, layout: usize, message: &[u8]) -> io::Result<()> {
    out.write_all(b"{")?;
    write_fields(out, layout, message, &mut "")?;
    out.write_all(b"}")
}

fn write_fields(
    out: &mut impl Write,
    layout: usize,
    message: &[u8],
    separator: &mut &str,
) -> io::Result<()> {
    for field in &LAYOUTS.messages[layout] {
        let mut values = values(message, field.number);
        let first = values.next();

        if let FieldKind::Inlined(layout) = field.kind {
            write_fields(out, layout, first.unwrap_or_default().bytes, separator)?;
        } else if first.is_some() || field.keeps_zero {
            out.write_all(replace(separator, ",").as_bytes())?;
            out.write_all(field.start.as_bytes())?;
            write_field(out, field, first, values)?;
            out.write_all(field.end.as_bytes())?;
        }
    }
    Ok(())
}

fn write_field<'a>(
    out: &mut impl Write,
    field: &Field,
    first: Option<WireValue<'a>>,
    others: impl Iterator<Item = WireValue<'a>>,
) -> io::Result<()> {
    let Some(empty_list) = field.empty_list else {
        return write_value(out, field.kind, first.unwrap_or_default());
    };
    let Some(first) = first else {
        return out.write_all(empty_list.as_bytes());
    };

    out.write_all(b"[")?;
    write_value(out, field.kind, first)?;
    for value in others {
        out.write_all(b",")?;
        write_value(out, field.kind, value)?;
    }
    out.write_all(b"]")
}

fn write_value(out: &mut impl Write, kind: FieldKind, value: WireValue<'_>) -> io::Result<()> {
    let WireValue { number, bytes } = value;
    match kind {
        FieldKind::Message(layout) | FieldKind::Inlined(layout) => write_object(out, layout, bytes),
        FieldKind::String => {
            out.write_all(format_string(&String::from_utf8_lossy(bytes)).as_bytes())
        }
        FieldKind::Bytes => write!(out, "\"{}\"", Base64Display::new(bytes, &STANDARD)),
        FieldKind::Bool => write!(out, "{}", number != 0),
        FieldKind::Unsigned => Ok(serde_json::to_writer(out, &number)?),
        FieldKind::Signed => Ok(serde_json::to_writer(out, &number.cast_signed())?),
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
