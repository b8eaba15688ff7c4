//! Names and types of the fields of Kubernetes objects.
//!
//! The table has a section for each Go package, such as `[apps/v1]`. Each line in it is the name of a message, followed
//! by the number and the description of each field. A description consists of the name, a marker for the [`Shape`],
//! and, except for strings, a colon and the type. Messages of other packages are qualified: `meta/v1.ObjectMeta`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const TABLE: &str = include_str!("kubernetes_schema.txt");

/// Index into the table by package and message name, built when the first object is decoded.
static MESSAGES: LazyLock<BTreeMap<(&str, &str), Message>> = LazyLock::new(|| {
    let mut messages = BTreeMap::new();
    let mut package = "";
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        if let Some(section) = line.strip_prefix('[') {
            package = section.trim_end_matches(']');
        } else {
            let (name, fields) = line.split_once(' ').unwrap_or((line, ""));
            messages.insert((package, name), Message { package, fields });
        }
    }
    messages
});

/// Protobuf message type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    package: &'static str,
    fields: &'static str,
}

/// Field of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    /// Name of a message or scalar type; empty for strings.
    pub(super) type_name: &'static str,
    package: &'static str,
}

/// How a field's values are laid out in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Single,
    /// `?`: a single value that is omitted if it is zero or empty.
    OmitZero,
    /// `*`
    List,
    /// `[]`: a list that takes the place of its message.
    BareList,
    /// `{}`: a map with string keys.
    Map,
    /// `^`: a message whose fields are inlined into the parent.
    Embedded,
}

impl Message {
    /// Message without known fields.
    pub(super) const UNKNOWN: Self = Self {
        package: "",
        fields: "",
    };

    /// Returns the message of an object. Of an unknown kind, only the metadata is known.
    pub(super) fn of_object(api_version: &str, kind: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
        let directory = match group.strip_suffix(".k8s.io") {
            Some("internal.apiserver") => "apiserverinternal",
            Some(name) => name.split('.').next().unwrap_or(name),
            None => group,
        };

        Self::named(&format!("{directory}/{version}"), kind).unwrap_or(Self {
            package: "meta/v1",
            fields: "1 metadata:ObjectMeta",
        })
    }

    fn named(package: &str, name: &str) -> Option<Self> {
        let messages: &BTreeMap<(&str, &str), Self> = &MESSAGES;
        messages.get(&(package, name)).copied()
    }

    /// Returns the fields with their numbers.
    pub(super) fn fields(self) -> impl Iterator<Item = (u32, Field)> {
        let mut words = self.fields.split(' ');
        std::iter::from_fn(move || {
            let number = words.next()?.parse().ok()?;
            Some((number, Field::parse(words.next()?, self.package)))
        })
    }
}

impl Field {
    fn parse(text: &'static str, package: &'static str) -> Self {
        let (text, type_name) = text.split_once(':').unwrap_or((text, ""));
        let markers = [
            ("?", Shape::OmitZero),
            ("*", Shape::List),
            ("[]", Shape::BareList),
            ("{}", Shape::Map),
            ("^", Shape::Embedded),
        ];
        let marked = markers
            .iter()
            .find_map(|(marker, shape)| Some((text.strip_suffix(marker)?, *shape)));

        let (name, shape) = marked.unwrap_or((text, Shape::Single));
        Self {
            name,
            shape,
            type_name,
            package,
        }
    }

    /// Returns the type of the field if it is a message.
    pub(super) fn message(self) -> Option<Message> {
        let qualified = self.type_name.split_once('.');
        let (package, name) = qualified.unwrap_or((self.package, self.type_name));
        Message::named(package, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_references_only_known_types() {
        let scalars = "bool bytes duration int int_or_string json micro_time quantity size time";

        assert!(MESSAGES.len() > 1000);
        for (name, message) in MESSAGES.iter() {
            let words = message.fields.split_whitespace().count();
            assert_eq!(2 * message.fields().count(), words, "{name:?}");

            for (_, field) in message.fields() {
                let is_known = field.type_name.is_empty()
                    || scalars.split(' ').any(|scalar| scalar == field.type_name)
                    || field.message().is_some();
                assert!(is_known, "{name:?}: {field:?}");
            }
        }
    }
}
