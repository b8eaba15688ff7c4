//! Converts encoded messages to JSON with prost-reflect.
//!
//! Its dynamic messages take 35 times the encoded size for a range of short keys, so large messages are converted in
//! parts.

use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde::{
    Serialize, Serializer,
    ser::{Error as _, SerializeMap as _},
};
use serde_json::value;

/// Messages up to this size are converted in one step.
const UNSPLIT_BYTES_MAX: usize = 64 * 1024;

const OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// An encoded message.
pub(super) struct Encoded<'a> {
    pub(super) wire: &'a [u8],
    pub(super) descriptor: &'a MessageDescriptor,
}

/// One value of a field.
struct Record<'a> {
    number: u32,
    /// Encoded value, including its field key.
    wire: &'a [u8],
    /// Content of a message.
    content: &'a [u8],
}

struct List<'a>(&'a [Record<'a>], MessageDescriptor);

impl Serialize for Encoded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let decode = |wire: &[u8]| DynamicMessage::decode(self.descriptor.clone(), wire);
        let is_message = |kind| matches!(kind, Kind::Message(_));
        let mut fields = self.descriptor.fields();
        if self.wire.len() <= UNSPLIT_BYTES_MAX || !fields.any(|field| is_message(field.kind())) {
            let message = decode(self.wire).map_err(S::Error::custom)?;
            return message.serialize_with_options(serializer, &OPTIONS);
        }

        let mut records = records(self.wire).map_err(S::Error::custom)?;
        records.sort_by_key(|record| record.number);
        let mut object = serializer.serialize_map(None)?;
        for records in records.chunk_by(|previous, next| previous.number == next.number) {
            let Some(last) = records.last() else { continue };
            let field = self.descriptor.get_field(last.number);
            match field.as_ref().map(|field| (field, field.kind())) {
                Some((field, Kind::Message(descriptor))) if field.is_list() => {
                    object.serialize_entry(field.name(), &List(records, descriptor))?;
                }
                Some((field, Kind::Message(descriptor))) => {
                    let wire = last.content;
                    let descriptor = &descriptor;
                    object.serialize_entry(field.name(), &Encoded { wire, descriptor })?;
                }
                _ => {
                    let wire: Vec<&[u8]> = records.iter().map(|record| record.wire).collect();
                    let message = decode(&wire.concat()).map_err(S::Error::custom)?;
                    let part = message
                        .serialize_with_options(value::Serializer, &OPTIONS)
                        .map_err(S::Error::custom)?;
                    for (name, value) in part.as_object().into_iter().flatten() {
                        object.serialize_entry(name, value)?;
                    }
                }
            }
        }

        object.end()
    }
}

impl Serialize for List<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(records, descriptor) = self;
        serializer.collect_seq(records.iter().map(|record| Encoded {
            wire: record.content,
            descriptor,
        }))
    }
}

fn records(mut rest: &[u8]) -> Result<Vec<Record<'_>>, DecodeError> {
    let mut records = Vec::new();
    while !rest.is_empty() {
        let start = rest;
        let (number, wire_type) = decode_key(&mut rest)?;
        let mut content = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;

        let (wire, _) = start.split_at(start.len() - rest.len());
        (content, _) = content.split_at(content.len() - rest.len());
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut content)?;
        }

        records.push(Record {
            number,
            wire,
            content,
        });
    }

    Ok(records)
}
