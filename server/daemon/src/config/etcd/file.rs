//! etcd's configuration file, in YAML or JSON.

use std::collections::BTreeSet;

use saphyr::{LoadableYamlNode as _, MarkedYaml, Scalar, YamlData};
use saphyr_parser::{Event, Parser};

use super::{flags, restrictions};
use crate::config::error::InvalidValue;

/// Key whose mappings are merged into the mapping that has it.
const MERGE_KEY: &str = "<<";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileValue {
    /// Name of the equivalent flag, or else the keys that lead to the value, separated by dots.
    pub(super) name: String,
    /// Raw value; lists are joined with commas.
    pub(super) value: String,
    /// 1-based line number.
    pub(super) line: usize,
    /// True if an alias refers to the value or to a mapping around it, so that it is used in another place.
    pub(super) is_aliased: bool,
}

type Node<'a> = &'a MarkedYaml<'a>;

pub(crate) fn read(text: &str) -> Result<Vec<FileValue>, InvalidValue> {
    let documents = MarkedYaml::load_from_str(text).map_err(InvalidValue::new)?;
    match documents.first().map(|root| &root.data) {
        None | Some(YamlData::Mapping(_) | YamlData::Value(Scalar::Null)) => {}
        Some(_) => return Err("line 1: expected a mapping, such as `name: node1`".into()),
    }

    let mut reader = Reader {
        aliased: aliased_nodes(text),
        values: Vec::new(),
    };
    for (number, root) in (1..).zip(&documents) {
        // etcd reads only the first document, so the settings of the others are unknown.
        let path = (number > 1).then(|| format!("document-{number}"));
        reader.add_map(root, path.as_deref(), false)?;
    }
    Ok(reader.values)
}

/// Returns the positions of the nodes that an alias refers to.
fn aliased_nodes(text: &str) -> BTreeSet<usize> {
    let events = || Parser::new_from_str(text).map_while(Result::ok);
    let used: BTreeSet<usize> = events()
        .filter_map(|(event, _)| match event {
            Event::Alias(anchor) => Some(anchor),
            _ => None,
        })
        .collect();

    let position = |(event, span): (Event<'_>, saphyr_parser::Span)| match event {
        Event::Scalar(_, _, anchor, _)
        | Event::SequenceStart(anchor, _)
        | Event::MappingStart(anchor, _) => used.contains(&anchor).then(|| span.start.index()),
        _ => None,
    };
    events().filter_map(position).collect()
}

struct Reader {
    aliased: BTreeSet<usize>,
    values: Vec<FileValue>,
}

impl Reader {
    /// Adds the values of a mapping. `path` is `None` for the top level.
    fn add_map(
        &mut self,
        map: Node<'_>,
        path: Option<&str>,
        is_aliased: bool,
    ) -> Result<(), InvalidValue> {
        for (key, value) in entries(map, path)? {
            let line = key.span.start.line();
            let name = name_of(key, path);
            let is_aliased = is_aliased || self.aliased.contains(&value.span.start.index());
            if value.data.is_mapping() {
                self.add_map(value, Some(&name), is_aliased)?;
                continue;
            }

            let has_comma =
                |item: Node<'_>| item.data.as_str().is_some_and(|text| text.contains(','));
            if name.ends_with("allowed-cn")
                && value.data.as_vec().into_iter().flatten().any(has_comma)
            {
                return Err(
                    format!("line {line}: a name in {name} must not contain a comma").into(),
                );
            }

            let value = text_of(value).ok_or_else(|| {
                format!("line {line}: {name} must be a string, a number or a list")
            })?;
            self.values.push(FileValue {
                name,
                value,
                line,
                is_aliased,
            });
        }
        Ok(())
    }
}

/// Returns the keys and values of a mapping, with those of its merge key.
///
/// etcd applies a merge where it stands, so it replaces the keys above it. The YAML specification keeps those, so the
/// file is ambiguous if one of them is a restriction.
fn entries<'a>(
    map: Node<'a>,
    path: Option<&str>,
) -> Result<Vec<(Node<'a>, Node<'a>)>, InvalidValue> {
    let mut all: Vec<(Node<'a>, Node<'a>)> = Vec::new();
    for (key, value) in map.data.as_mapping().into_iter().flatten() {
        let line = key.span.start.line();
        if key.data.as_str() != Some(MERGE_KEY) {
            all.retain(|(earlier, _)| earlier.data != key.data);
            all.push((key, value));
            continue;
        }

        let sources = value
            .data
            .as_vec()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        let mut merged: Vec<(Node<'a>, Node<'a>)> = Vec::new();
        for source in sources {
            if !source.data.is_mapping() {
                return Err(
                    format!("line {line}: {MERGE_KEY} takes a mapping, or a list of them").into(),
                );
            }

            // Of several mappings, the first takes precedence.
            let mut added = entries(source, path)?;
            added.retain(|(key, _)| merged.iter().all(|(earlier, _)| earlier.data != key.data));
            merged.append(&mut added);
        }

        for (key, value) in merged {
            let name = name_of(key, path);
            let is_restriction =
                restrictions::is_flag(&name) || name.ends_with("-transport-security");
            let differs = |(earlier, own): &(Node<'a>, Node<'a>)| {
                earlier.data == key.data && own.data != value.data
            };
            if is_restriction && all.iter().any(differs) {
                return Err(format!(
                    "line {line}: {MERGE_KEY} would replace {name} above it; make {MERGE_KEY} the first key of its mapping"
                )
                .into());
            }

            all.retain(|(earlier, _)| earlier.data != key.data);
            all.push((key, value));
        }
    }
    Ok(all)
}

/// Returns the name of the flag that a key stands for, or else its path.
fn name_of(key: Node<'_>, path: Option<&str>) -> String {
    // Go matches field names case-insensitively.
    let mut key = key.data.as_str().unwrap_or_default().to_lowercase();
    // Without a space after the colon, a key includes its value, which may be a password.
    if let Some(end) = key.find([':', '=']) {
        key.replace_range(end + 1.., kvorum_pki::redact::HIDDEN);
    }

    let Some(path) = path else { return key };
    let flag = match (path, key.as_str()) {
        ("client-transport-security", "allowed-cn" | "allowed-hostname") => {
            format!("client-cert-{key}")
        }
        ("peer-transport-security", "allowed-cn" | "allowed-hostname") => {
            format!("peer-cert-{key}")
        }
        // etcd has the key in both mappings, and uses it only for peers.
        ("client-transport-security", "skip-client-san-verification") => return key,
        ("client-transport-security", _) => key.clone(),
        ("peer-transport-security", _) => format!("peer-{key}"),
        ("discovery-config", _) => format!("discovery-{key}"),
        ("socket-options", _) => format!("socket-{key}"),
        _ => String::new(),
    };

    match flags::find(&flag) {
        Some(_) => flag,
        None => format!("{path}.{key}"),
    }
}

fn text_of(value: &MarkedYaml<'_>) -> Option<String> {
    match &value.data {
        YamlData::Value(Scalar::Null) => Some(String::new()),
        YamlData::Value(Scalar::Boolean(value)) => Some(value.to_string()),
        YamlData::Value(Scalar::Integer(value)) => Some(value.to_string()),
        YamlData::Value(Scalar::FloatingPoint(value)) => Some(value.to_string()),
        YamlData::Value(Scalar::String(value)) => Some(value.to_string()),
        YamlData::Sequence(items) => {
            let items: Option<Vec<_>> = items.iter().map(text_of).collect();
            Some(items?.join(","))
        }
        _ => None,
    }
}
