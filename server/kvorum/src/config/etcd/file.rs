//! Configuration file of etcd, in YAML. JSON is a part of it.

use saphyr::{LoadableYamlNode as _, MarkedYaml, Scalar, YamlData};

/// Value in the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileValue {
    /// Name of the flag that has the same meaning.
    pub(super) name: String,
    /// Text of the value; lists have commas.
    pub(super) value: String,
    /// Line, from 1.
    pub(super) line: usize,
}

/// Reads all values.
///
/// # Errors
/// Returns the line and the reason if the text cannot be read.
pub(super) fn read(text: &str) -> Result<Vec<FileValue>, String> {
    let documents = MarkedYaml::load_from_str(text).map_err(|error| error.to_string())?;
    let mut values = Vec::new();
    match documents.first().map(|root| &root.data) {
        Some(YamlData::Mapping(_)) => {}
        None | Some(YamlData::Value(Scalar::Null)) => return Ok(values),
        Some(_) => return Err("line 1: expected settings, as in `name: node1`".to_owned()),
    }

    if let Some(root) = documents.first() {
        add_map(root, None, &mut values)?;
    }
    Ok(values)
}

/// Adds the values of a map, which has this name unless it is the whole file.
fn add_map(
    map: &MarkedYaml<'_>,
    map_name: Option<&str>,
    values: &mut Vec<FileValue>,
) -> Result<(), String> {
    for (name, value) in map.data.as_mapping().into_iter().flatten() {
        let line = name.span.start.line();
        // Go matches the names of fields in any case.
        let name = &name.data.as_str().unwrap_or_default().to_lowercase();
        if value.data.is_mapping() {
            add_map(value, Some(name), values)?;
            continue;
        }

        let value = text_of(value)
            .ok_or_else(|| format!("line {line}: {name} needs a text, a number or a list"))?;
        values.push(FileValue {
            name: map_name.map_or_else(|| name.to_owned(), |map| flag_name(map, name)),
            value,
            line,
        });
    }
    Ok(())
}

/// Returns the flag for a setting in one of the file's maps.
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
