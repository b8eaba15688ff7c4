//! etcd's configuration file, in YAML or JSON.

use saphyr::{LoadableYamlNode as _, MarkedYaml, Scalar, YamlData};

use crate::config::error::InvalidValue;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileValue {
    /// Name of the equivalent flag.
    pub(super) name: String,
    /// Raw value; lists are joined with commas.
    pub(super) value: String,
    /// 1-based line number.
    pub(super) line: usize,
}

pub(crate) fn read(text: &str) -> Result<Vec<FileValue>, InvalidValue> {
    let documents = MarkedYaml::load_from_str(text).map_err(InvalidValue::new)?;
    let mut values = Vec::new();
    match documents.first().map(|root| &root.data) {
        Some(YamlData::Mapping(_)) => {}
        None | Some(YamlData::Value(Scalar::Null)) => return Ok(values),
        Some(_) => return Err("line 1: expected a mapping, such as `name: node1`".into()),
    }

    if let Some(root) = documents.first() {
        add_map(root, None, &mut values)?;
    }
    Ok(values)
}

/// Adds the values of a mapping. `map_name` is `None` for the top level.
fn add_map(
    map: &MarkedYaml<'_>,
    map_name: Option<&str>,
    values: &mut Vec<FileValue>,
) -> Result<(), InvalidValue> {
    for (name, value) in map.data.as_mapping().into_iter().flatten() {
        let line = name.span.start.line();
        // Go matches field names case-insensitively.
        let name = &name.data.as_str().unwrap_or_default().to_lowercase();
        if value.data.is_mapping() {
            add_map(value, Some(name), values)?;
            continue;
        }

        let value = text_of(value)
            .ok_or_else(|| format!("line {line}: {name} must be a string, a number or a list"))?;
        values.push(FileValue {
            name: map_name.map_or_else(|| name.to_owned(), |map| flag_name(map, name)),
            value,
            line,
        });
    }
    Ok(())
}

/// Returns the flag name for a key in a nested mapping.
fn flag_name(map: &str, name: &str) -> String {
    let prefix = match map {
        "client-transport-security" => "",
        "peer-transport-security" => "peer-",
        "discovery-config" => "discovery-",
        "socket-options" => "socket-",
        _ => return format!("{map}.{name}"),
    };
    match (prefix, name) {
        ("", "allowed-cn" | "allowed-hostname") => format!("client-cert-{name}"),
        ("peer-", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{name}"),
        _ => format!("{prefix}{name}"),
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
