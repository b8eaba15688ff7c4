//! Decodes the protobuf objects that kube-apiserver stores. Fields missing from the schema table are named by number,
//! and their type is guessed.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use kvorum_admin_api::{base64, format};
use prost::encoding::{WireType, decode_key, decode_varint};

use super::schema::{Field, Message, Shape};
use super::{Budget, Node, json};

/// Prefix of every stored object.
pub(super) const MAGIC: &[u8] = b"k8s\0";
/// Prefix of an object that the API server has encrypted.
pub(super) const ENCRYPTED: &[u8] = b"k8s:enc:";
/// Number of bytes shown for an unknown field.
const BYTES_SHOWN: usize = 64;

/// Value in protobuf wire format.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Decodes the envelope that follows [`MAGIC`], and the object inside it.
pub(super) fn object(bytes: &[u8], budget: &mut Budget) -> Node {
    let (envelope, undecoded) = split(bytes, budget);
    let (api_version, kind) = type_meta(bytes);
    let schema = Message::of_object(&api_version, &kind);

    let mut members = vec![
        ("apiVersion".to_owned(), Node::Text(api_version)),
        ("kind".to_owned(), Node::Text(kind)),
    ];
    members.extend(message(content(&envelope, 2), schema, budget));
    members.extend(undecoded.map(corrupt_entry));
    Node::Map(members)
}

/// Returns the kind, name and API version of an object, of which `head` may be only the start.
pub(super) fn title(head: &[u8]) -> Option<String> {
    let (api_version, kind) = type_meta(head);
    let metadata = leading_field(leading_field(head, 2), 1);
    let text = |number| String::from_utf8_lossy(leading_field(metadata, number));

    let name = match (text(3), text(1)) {
        (_, name) if name.is_empty() => String::new(),
        (namespace, name) if namespace.is_empty() => format!(" {name}"),
        (namespace, name) => format!(" {namespace}/{name}"),
    };
    (!kind.is_empty()).then(|| format!("{kind}{name} ({api_version})"))
}

/// Returns the API version and the kind in an envelope.
pub(super) fn type_meta(envelope: &[u8]) -> (String, String) {
    let type_meta = leading_field(envelope, 1);
    let text = |number| String::from_utf8_lossy(leading_field(type_meta, number)).into_owned();
    (text(1), text(2))
}

/// Returns as much of a length-delimited field as a truncated message contains.
pub(super) fn leading_field(mut bytes: &[u8], number: u32) -> &[u8] {
    loop {
        let mut content = bytes;
        if decode_key(&mut content).is_ok_and(|key| key == (number, WireType::LengthDelimited)) {
            let len = decode_varint(&mut content).unwrap_or_default();
            let len = usize::try_from(len).unwrap_or(usize::MAX);
            return content.get(..len).unwrap_or(content);
        }

        match next_field(bytes) {
            Some((_, _, rest)) => bytes = rest,
            None => return &[],
        }
    }
}

/// Decodes the fields of a message: the known ones in the order of their declaration, then the others.
fn message(bytes: &[u8], schema: Message, budget: &mut Budget) -> Vec<(String, Node)> {
    let (mut fields, undecoded) = split(bytes, budget);
    let mut members = Vec::new();
    for (number, field) in schema.fields() {
        if let Some(values) = fields.remove(&number) {
            add_known(field, &values, budget, &mut members);
        }
    }

    for (number, values) in fields {
        let mut nodes = values.iter().map(|value| guess(*value, budget));
        let node = match values.len() {
            1 => nodes.next(),
            _ => Some(Node::List(nodes.collect())),
        };
        members.extend(node.map(|node| (format!("field {number}"), node)));
    }

    members.extend(undecoded.map(corrupt_entry));
    members
}

/// Field values by field number.
type Values<'a> = BTreeMap<u32, Vec<Wire<'a>>>;

/// Returns the values of all fields, and the number of trailing bytes that failed to decode.
fn split<'a>(mut bytes: &'a [u8], budget: &mut Budget) -> (Values<'a>, Option<usize>) {
    let mut fields = Values::new();
    while !bytes.is_empty() && budget.nodes > 0 {
        let Some((number, value, rest)) = next_field(bytes) else {
            return (fields, Some(bytes.len()));
        };
        budget.nodes -= 1;
        fields.entry(number).or_default().push(value);
        bytes = rest;
    }

    (fields, None)
}

pub(super) fn next_field(mut bytes: &[u8]) -> Option<(u32, Wire<'_>, &[u8])> {
    let (number, wire_type) = decode_key(&mut bytes).ok()?;
    let (value, rest) = match wire_type {
        WireType::Varint => (Wire::Number(decode_varint(&mut bytes).ok()?), bytes),
        WireType::SixtyFourBit => {
            let (value, rest) = bytes.split_first_chunk()?;
            (Wire::Number(u64::from_le_bytes(*value)), rest)
        }
        WireType::ThirtyTwoBit => {
            let (value, rest) = bytes.split_first_chunk()?;
            (Wire::Number(u32::from_le_bytes(*value).into()), rest)
        }
        WireType::LengthDelimited => {
            let len = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
            let (value, rest) = bytes.split_at_checked(len)?;
            (Wire::Bytes(value), rest)
        }
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, value, rest))
}

fn add_known(
    field: Field,
    values: &[Wire<'_>],
    budget: &mut Budget,
    members: &mut Vec<(String, Node)>,
) {
    // Of a field that is not repeated, the last occurrence wins.
    let node = match (field.shape, values.last()) {
        (Shape::List | Shape::BareList, _) => {
            let items = values.iter().map(|value| typed(*value, field, budget));
            Node::List(items.collect())
        }
        (Shape::Map, _) => {
            let entries = values.iter().map(|value| entry(*value, field, budget));
            Node::Map(entries.collect())
        }
        (Shape::Embedded, Some(Wire::Bytes(bytes))) => {
            let schema = field.message().unwrap_or(Message::UNKNOWN);
            let inner = budget.nested(|budget| message(bytes, schema, budget));
            members.extend(inner.unwrap_or_default());
            return;
        }
        // Kubernetes encodes unset fields as zero values.
        (Shape::OmitZero, Some(Wire::Bytes([]) | Wire::Number(0))) | (_, None) => return,
        (_, Some(value)) => typed(*value, field, budget),
    };
    members.push((field.name.to_owned(), node));
}

/// Decodes a map entry, which is a message with a key and a value field.
fn entry(value: Wire<'_>, field: Field, budget: &mut Budget) -> (String, Node) {
    let Wire::Bytes(bytes) = value else {
        return (String::new(), guess(value, budget));
    };

    let (fields, _) = split(bytes, budget);
    let key = String::from_utf8_lossy(content(&fields, 1)).into_owned();
    let value = fields.get(&2).and_then(|values| values.last().copied());
    (key, typed(value.unwrap_or(Wire::Bytes(&[])), field, budget))
}

/// Decodes a value of a known type. On a wire type mismatch, the type is guessed instead.
fn typed(value: Wire<'_>, field: Field, budget: &mut Budget) -> Node {
    let bytes = match (field.type_name, value) {
        ("bool", Wire::Number(number)) => return Node::Literal((number != 0).to_string()),
        (_, Wire::Number(_)) => return guess(value, budget),
        (_, Wire::Bytes(bytes)) => bytes,
    };

    match field.type_name {
        "" => string(bytes),
        "bytes" => Node::Text(base64::encode(bytes)),
        "size" => Node::Text(format::bytes(bytes.len() as u64)),
        "time" | "micro_time" if bytes.is_empty() => Node::Literal("null".to_owned()),
        name => match field.message() {
            Some(schema) => budget.nested(|budget| nested_message(bytes, schema, budget)),
            None => scalar_message(name, &split(bytes, budget).0, budget),
        }
        .unwrap_or_else(|| hex_preview(bytes)),
    }
}

fn nested_message(bytes: &[u8], schema: Message, budget: &mut Budget) -> Node {
    let mut members = message(bytes, schema, budget);
    let first = schema.fields().next();
    if members.len() <= 1 && first.is_some_and(|(_, field)| field.shape == Shape::BareList) {
        return members
            .pop()
            .map_or(Node::List(Vec::new()), |(_, list)| list);
    }
    Node::Map(members)
}

/// Decodes a message that has its own JSON form. Returns `None` for other types.
fn scalar_message(type_name: &str, fields: &Values<'_>, budget: &mut Budget) -> Option<Node> {
    let moment = || format::moment(number(fields, 1).saturating_mul(1000));
    Some(match type_name {
        "time" => Node::Text(moment()),
        "micro_time" => {
            let micros = number(fields, 2) / 1000;
            Node::Text(format!("{}.{micros:06}Z", moment().trim_end_matches('Z')))
        }
        "duration" => Node::Text(format!("{}s", number(fields, 1) as f64 / 1e9)),
        "int_or_string" if number(fields, 1) == 1 => string(content(fields, 3)),
        "int_or_string" => Node::Literal(number(fields, 2).to_string()),
        "quantity" => string(content(fields, 1)),
        "json" => match content(fields, 1) {
            [] => Node::Literal("null".to_owned()),
            raw => json::document(raw, budget).unwrap_or_else(|| string(raw)),
        },
        _ => return None,
    })
}

fn string(bytes: &[u8]) -> Node {
    let text = std::str::from_utf8(bytes);
    text.map_or_else(|_| hex_preview(bytes), |text| Node::Text(text.to_owned()))
}

/// Returns a length-delimited field; empty if it is missing.
fn content<'a>(fields: &Values<'a>, number: u32) -> &'a [u8] {
    match fields.get(&number).and_then(|values| values.last()) {
        Some(Wire::Bytes(bytes)) => bytes,
        _ => &[],
    }
}

fn number(fields: &Values<'_>, number: u32) -> i64 {
    match fields.get(&number).and_then(|values| values.last()) {
        Some(Wire::Number(number)) => number.cast_signed(),
        _ => 0,
    }
}

/// Decodes a value of unknown type. Tries a single-line string, a message and a multi-line string, then falls back to
/// bytes.
fn guess(value: Wire<'_>, budget: &mut Budget) -> Node {
    let bytes = match value {
        Wire::Number(number) => return Node::Literal(number.cast_signed().to_string()),
        Wire::Bytes(bytes) => bytes,
    };
    let text = std::str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c)));
    if let Some(line) = text.filter(|text| !text.contains(char::is_control)) {
        return Node::Text(line.to_owned());
    }

    let (_, undecoded) = split(bytes, budget);
    let inner = match undecoded {
        None => budget.nested(|budget| Node::Map(message(bytes, Message::UNKNOWN, budget))),
        Some(_) => text.map(|text| Node::Text(text.to_owned())),
    };
    inner.unwrap_or_else(|| hex_preview(bytes))
}

/// Formats the first bytes as hexadecimal, followed by the total length if truncated.
fn hex_preview(bytes: &[u8]) -> Node {
    let mut text = String::from("0x");
    for byte in bytes.iter().take(BYTES_SHOWN) {
        let _ = write!(text, "{byte:02x}");
    }
    if bytes.len() > BYTES_SHOWN {
        let _ = write!(text, "… ({} bytes)", bytes.len());
    }
    Node::Literal(text)
}

fn corrupt_entry(bytes: usize) -> (String, Node) {
    let text = format!("failed to decode the last {bytes} bytes of this message");
    ("corrupt".to_owned(), Node::Text(text))
}
