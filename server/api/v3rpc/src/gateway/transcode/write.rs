//! Converts encoded messages to JSON by protojson's rules, without decoding them first.
//!
//! prost-reflect provides the descriptors, but its serializer is not used: it needs a dynamic message, which takes 35 times
//! the encoded size for a range of short keys, and most of the request's CPU time. The messages are this server's own, so
//! only a list occurs more than once in one.

use std::fmt::{Arguments, Write as _};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::TranscodeError;

/// One value of a field.
#[derive(Clone, Copy)]
enum Value<'a> {
    Number(u64),
    Content(&'a [u8]),
    /// A wire type that etcd's API does not use.
    Other,
}

/// Appends a message as an object. Unknown fields are skipped.
pub(super) fn message(
    wire: &[u8],
    descriptor: &MessageDescriptor,
    json: &mut String,
) -> Result<(), TranscodeError> {
    let mut records = records(wire).map_err(TranscodeError::proto)?;
    records.sort_by_key(|(number, _)| *number);

    json.push('{');
    for records in records.chunk_by(|(previous, _), (next, _)| previous == next) {
        let (number, last) = records[records.len() - 1];
        let Some(field) = descriptor.get_field(number) else {
            continue;
        };
        let is_default = matches!(last, Value::Number(0) | Value::Content([]));
        if is_default && !field.is_list() && !field.supports_presence() {
            continue;
        }

        separate(json);
        json.extend(["\"", field.name(), "\":"]);
        if field.is_list() {
            list(records, &field, json)?;
        } else {
            value(last, &field.kind(), json)?;
        }
    }

    json.push('}');
    Ok(())
}

fn list(
    records: &[(u32, Value<'_>)],
    field: &FieldDescriptor,
    json: &mut String,
) -> Result<(), TranscodeError> {
    let kind = field.kind();
    let has_numbers = kind.wire_type() == WireType::Varint;

    json.push('[');
    for (_, item) in records {
        if has_numbers && let Value::Content(mut packed) = *item {
            while !packed.is_empty() {
                let number = decode_varint(&mut packed).map_err(TranscodeError::proto)?;
                separate(json);
                value(Value::Number(number), &kind, json)?;
            }
        } else {
            separate(json);
            value(*item, &kind, json)?;
        }
    }

    json.push(']');
    Ok(())
}

fn value(value: Value<'_>, kind: &Kind, json: &mut String) -> Result<(), TranscodeError> {
    // As in every protobuf decoder, the casts keep the low bits.
    match (kind, value) {
        (Kind::Message(descriptor), Value::Content(wire)) => message(wire, descriptor, json)?,
        (Kind::Bytes, Value::Content(bytes)) => {
            json.push('"');
            BASE64_STANDARD.encode_string(bytes, json);
            json.push('"');
        }
        (Kind::String, Value::Content(bytes)) => {
            let text = str::from_utf8(bytes).map_err(TranscodeError::proto)?;
            append(json, format_args!("{}", serde_json::Value::from(text)));
        }
        (Kind::Enum(names), Value::Number(number)) => match names.get_value(number as i32) {
            Some(known) => json.extend(["\"", known.name(), "\""]),
            None => append(json, format_args!("{}", number as i32)),
        },
        (Kind::Bool, Value::Number(number)) => append(json, format_args!("{}", number != 0)),
        (Kind::Int32, Value::Number(number)) => append(json, format_args!("{}", number as i32)),
        (Kind::Uint32, Value::Number(number)) => append(json, format_args!("{}", number as u32)),
        (Kind::Int64, Value::Number(number)) => append(json, format_args!("\"{}\"", number as i64)),
        (Kind::Uint64, Value::Number(number)) => append(json, format_args!("\"{number}\"")),
        _ => return Err(TranscodeError::proto("unexpected wire type")),
    }
    Ok(())
}

/// Writes a comma, unless an object or a list has just begun.
fn separate(json: &mut String) {
    if !json.ends_with(['{', '[']) {
        json.push(',');
    }
}

fn append(json: &mut String, text: Arguments<'_>) {
    json.write_fmt(text).expect("a string takes any text");
}

/// Returns the values of a message with their field numbers.
fn records(mut rest: &[u8]) -> Result<Vec<(u32, Value<'_>)>, DecodeError> {
    let mut records = Vec::new();
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest)?;
        let mut encoded = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
        encoded = &encoded[..encoded.len() - rest.len()];

        let value = match wire_type {
            WireType::Varint => Value::Number(decode_varint(&mut encoded)?),
            WireType::LengthDelimited => {
                decode_varint(&mut encoded)?;
                Value::Content(encoded)
            }
            _ => Value::Other,
        };
        records.push((number, value));
    }

    Ok(records)
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::{Rng, seeds};
    use prost::Message as _;
    use prost_reflect::{DynamicMessage, SerializeOptions};

    use super::*;
    use crate::gateway::transcode::descriptor;

    fn random_value(rng: &mut Rng, kind: &Kind, depth: usize) -> prost_reflect::Value {
        use prost_reflect::Value;

        let number = [0, 1, 2, u64::MAX, rng.u64(..)][rng.usize(..5)];
        let text = ["", "a", "[", "\"{\\\n\u{e9}"][rng.usize(..4)];
        match kind {
            Kind::Message(descriptor) => Value::Message(random_message(rng, descriptor, depth + 1)),
            Kind::Bytes => Value::Bytes(text.into()),
            Kind::String => Value::String(text.into()),
            Kind::Enum(_) => Value::EnumNumber(number as i32),
            Kind::Bool => Value::Bool(number != 0),
            Kind::Int32 => Value::I32(number as i32),
            Kind::Uint32 => Value::U32(number as u32),
            Kind::Int64 => Value::I64(number as i64),
            Kind::Uint64 => Value::U64(number),
            other => panic!("the gateway cannot write {other:?}"),
        }
    }

    fn random_message(
        rng: &mut Rng,
        descriptor: &MessageDescriptor,
        depth: usize,
    ) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields() {
            if rng.usize(..5) <= depth {
                continue;
            }

            let count = rng.usize(..3);
            let mut item = || random_value(rng, &field.kind(), depth);
            let value = if field.is_list() {
                prost_reflect::Value::List(std::iter::repeat_with(item).take(count).collect())
            } else {
                item()
            };
            message.set_field(&field, value);
        }
        message
    }

    #[test]
    fn writes_every_response_like_the_library() {
        let known = descriptor("etcdserverpb.RangeResponse").expect("known");
        let services = known.parent_pool().services();
        let responses: Vec<MessageDescriptor> = services
            .filter(|service| !["kvorumpb", "grpc.health.v1"].contains(&service.package_name()))
            .flat_map(|service| Vec::from_iter(service.methods().map(|method| method.output())))
            .collect();
        assert!(responses.contains(&known));

        let options = SerializeOptions::new().use_proto_field_name(true);
        for seed in seeds(50) {
            let mut rng = Rng::with_seed(seed);
            for descriptor in &responses {
                let response = random_message(&mut rng, descriptor, 0);
                let mut expected = serde_json::Serializer::new(Vec::new());
                response
                    .serialize_with_options(&mut expected, &options)
                    .expect("valid");

                let mut json = String::new();
                message(&response.encode_to_vec(), descriptor, &mut json).expect("valid");
                assert_eq!(
                    json,
                    String::from_utf8_lossy(&expected.into_inner()),
                    "seed {seed}"
                );
            }
        }
    }
}
