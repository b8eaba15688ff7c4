//! JSON parser that preserves member order and number formatting.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{Budget, Node};

/// Returns an object or a list; `None` for anything else.
pub(super) fn document(value: &[u8], budget: &mut Budget) -> Option<Node> {
    let raw: &RawValue = serde_json::from_slice(value).ok()?;
    raw.get().starts_with(['{', '[']).then(|| node(raw, budget))
}

/// Returns the member of an object that has this name.
pub(super) fn member<'a>(object: &'a RawValue, name: &str) -> Option<&'a RawValue> {
    let Members(members) = serde_json::from_str(object.get()).ok()?;
    let found = members.into_iter().find(|(found, _)| found == name);
    found.map(|(_, value)| value)
}

fn node(raw: &RawValue, budget: &mut Budget) -> Node {
    let text = raw.get();
    let parsed = budget.nested(|budget| match text.as_bytes().first() {
        Some(b'{') => {
            let Members(members) = serde_json::from_str(text).ok()?;
            let members = members.into_iter();
            Some(Node::Map(
                members
                    .map(|(name, value)| (name, node(value, budget)))
                    .collect(),
            ))
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            Some(Node::List(
                items.into_iter().map(|item| node(item, budget)).collect(),
            ))
        }
        Some(b'"') => serde_json::from_str(text).ok().map(Node::Text),
        _ => None,
    });

    // JSON is valid YAML, so undecoded parts are emitted verbatim on one line. JSON strings cannot contain raw
    // newlines, so replacing them is safe.
    parsed
        .flatten()
        .unwrap_or_else(|| Node::Literal(text.replace(['\n', '\r', '\t'], " ")))
}

/// Object members in their original order.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;

        impl<'de> Visitor<'de> for Object {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }

        deserializer.deserialize_map(Object)
    }
}
