//! Decodes the protobuf objects that kube-apiserver stores. Fields missing from the schema table are named by number,
//! and their type is guessed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::LazyLock;

use kvorum_console_api::{base64, format};
use prost::encoding::{WireType, decode_key, decode_varint};

use super::{Budget, Node};

/// Prefix of every stored object.
pub(super) const MAGIC: &[u8] = b"k8s\0";
/// Number of bytes shown for an unknown field.
const BYTES_SHOWN: usize = 64;

/// Schema table. Its header explains the notation.
const TABLE: &str = include_str!("kubernetes_fields.txt");

/// Fields of a message by number.
type Fields = BTreeMap<u32, Field>;

/// Field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Field {
    name: &'static str,
    shape: Shape,
    /// Name of a message or scalar type; empty for strings.
    type_name: &'static str,
}

/// How a field's values are laid out in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Single,
    List,
    /// Map with string keys.
    Map,
    /// The nested message's fields are inlined into the parent.
    Embedded,
}

/// Value in protobuf wire format.
#[derive(Clone, Copy, Debug)]
enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

static MESSAGES: LazyLock<BTreeMap<&'static str, Fields>> = LazyLock::new(|| {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
    let message = |line: &'static str| {
        let mut words = line.split_whitespace();
        let name = words.next()?;
        let mut fields = Fields::new();
        while let (Some(number), Some(field)) = (words.next(), words.next()) {
            fields.insert(number.parse().ok()?, Field::parse(field));
        }
        Some((name, fields))
    };
    lines.filter_map(message).collect()
});

impl Field {
    fn parse(text: &'static str) -> Self {
        let (text, type_name) = text.split_once(':').unwrap_or((text, ""));
        let suffixes = [
            ("*", Shape::List),
            ("{}", Shape::Map),
            ("^", Shape::Embedded),
        ];
        let matched = suffixes.iter().find_map(|(suffix, shape)| {
            let name = text.strip_suffix(suffix)?;
            Some((name, *shape))
        });
        let (name, shape) = matched.unwrap_or((text, Shape::Single));
        Self {
            name,
            shape,
            type_name,
        }
    }
}

/// Decodes the envelope that follows [`MAGIC`], and the object inside it.
pub(super) fn object(bytes: &[u8], budget: &mut Budget) -> Node {
    let (envelope, undecoded) = split(bytes, budget);
    let part = |number| match envelope.get(&number).map(Vec::as_slice) {
        Some([Wire::Bytes(bytes), ..]) => *bytes,
        _ => &[],
    };
    let type_meta = part(1);
    let content = part(2);
    let mut members = message(type_meta, "TypeMeta", budget);
    let kind = members.iter().find_map(|(name, value)| match value {
        Node::Text(kind) if name == "kind" => Some(kind.clone()),
        _ => None,
    });
    members.extend(message(content, &kind.unwrap_or_default(), budget));
    members.extend(undecoded.map(corrupt_entry));
    Node::Map(members)
}

/// Decodes the fields of message type `name`, which need not be in the table.
fn message(bytes: &[u8], name: &str, budget: &mut Budget) -> Vec<(String, Node)> {
    let known = MESSAGES.get(name);
    let (fields, undecoded) = split(bytes, budget);
    let mut members = Vec::new();
    for (number, values) in fields {
        match known.and_then(|fields| fields.get(&number)) {
            Some(field) => add_known(field, &values, budget, &mut members),
            None => {
                let mut nodes = values.iter().map(|value| guess(*value, budget));
                let node = match values.len() {
                    1 => nodes.next(),
                    _ => Some(Node::List(nodes.collect())),
                };
                members.extend(node.map(|node| (format!("field {number}"), node)));
            }
        }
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

fn next_field(mut bytes: &[u8]) -> Option<(u32, Wire<'_>, &[u8])> {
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
    field: &Field,
    values: &[Wire<'_>],
    budget: &mut Budget,
    members: &mut Vec<(String, Node)>,
) {
    let node = match field.shape {
        Shape::List => {
            let items = values
                .iter()
                .map(|value| typed(*value, field.type_name, budget));
            Node::List(items.collect())
        }
        Shape::Map => Node::Map(
            values
                .iter()
                .map(|value| entry(*value, field.type_name, budget))
                .collect(),
        ),
        // In protobuf, the last occurrence wins.
        Shape::Embedded => {
            if let Some(Wire::Bytes(bytes)) = values.last() {
                let inner = budget.nested(|budget| message(bytes, field.type_name, budget));
                members.extend(inner.unwrap_or_default());
            }
            return;
        }
        // Kubernetes encodes unset strings as empty ones.
        Shape::Single => match values.last() {
            Some(Wire::Bytes([])) | None => return,
            Some(value) => typed(*value, field.type_name, budget),
        },
    };
    members.push((field.name.to_owned(), node));
}

/// Decodes a map entry, which is a message with a key and a value field.
fn entry(value: Wire<'_>, type_name: &str, budget: &mut Budget) -> (String, Node) {
    let Wire::Bytes(bytes) = value else {
        return (String::new(), guess(value, budget));
    };

    let (fields, _) = split(bytes, budget);
    let part = |number| {
        fields
            .get(&number)
            .and_then(|values| values.last().copied())
    };
    let key = match part(1) {
        Some(Wire::Bytes(key)) => String::from_utf8_lossy(key).into_owned(),
        _ => String::new(),
    };
    let value = part(2).unwrap_or(Wire::Bytes(&[]));
    (key, typed(value, type_name, budget))
}

/// Decodes a value of a known type. On a wire type mismatch, the type is guessed instead.
fn typed(value: Wire<'_>, type_name: &str, budget: &mut Budget) -> Node {
    let literal = |text: String| Node::Literal(text);
    match (type_name, value) {
        ("int", Wire::Number(number)) => literal(number.cast_signed().to_string()),
        ("bool", Wire::Number(number)) => literal((number != 0).to_string()),
        ("bytes", Wire::Bytes(bytes)) => Node::Text(base64::encode(bytes)),
        ("time", Wire::Bytes(bytes)) => {
            let (fields, _) = split(bytes, budget);
            let seconds = number(&fields, 1).saturating_mul(1000);
            Node::Text(format::moment(seconds))
        }
        ("int_or_string", Wire::Bytes(bytes)) => {
            let (fields, _) = split(bytes, budget);
            match (number(&fields, 1), fields.get(&3).map(Vec::as_slice)) {
                (1, Some([text, ..])) => typed(*text, "", budget),
                _ => literal(number(&fields, 2).to_string()),
            }
        }
        ("wrapped", Wire::Bytes(bytes)) => {
            let (fields, _) = split(bytes, budget);
            let inner = fields.get(&1).and_then(|values| values.last().copied());
            typed(inner.unwrap_or(Wire::Bytes(&[])), "", budget)
        }
        ("size", Wire::Bytes(bytes)) => Node::Text(format::bytes(bytes.len() as u64)),
        (name, Wire::Bytes(bytes)) if MESSAGES.contains_key(name) => budget
            .nested(|budget| Node::Map(message(bytes, name, budget)))
            .unwrap_or_else(|| hex_preview(bytes)),
        _ => guess(value, budget),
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
    let text = std::str::from_utf8(bytes).ok();
    let text =
        text.filter(|text| !text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c)));
    if let Some(line) = text.filter(|text| !text.contains(char::is_control)) {
        return Node::Text(line.to_owned());
    }

    let (_, undecoded) = split(bytes, budget);
    let inner = match undecoded {
        None => budget.nested(|budget| Node::Map(message(bytes, "", budget))),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_references_only_known_types() {
        let scalars = [
            "",
            "int",
            "bool",
            "bytes",
            "time",
            "int_or_string",
            "size",
            "wrapped",
        ];

        let lines = TABLE
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        assert_eq!(MESSAGES.len(), lines.clone().count());

        for line in lines {
            let name = line.split(' ').next().expect("a name");
            let fields = &MESSAGES[name];
            assert_eq!(2 * fields.len() + 1, line.split(' ').count(), "{line}");
            for field in fields.values() {
                let is_known =
                    scalars.contains(&field.type_name) || MESSAGES.contains_key(field.type_name);
                assert!(is_known, "{name}: {field:?}");
            }
        }
    }
}
