//! One-line descriptions of Kubernetes objects and their changes, for listings, history and diffs.

use std::collections::BTreeMap;

use super::object::Object;
use super::{Budget, Node, json, kubernetes};
use crate::values::HEAD_BYTES;

/// Size of the largest objects that are compared, in bytes.
const COMPARED_BYTES_MAX: usize = 64 * 1024;
/// Number of nodes from which an object is not compared. One response decodes hundreds of objects.
const COMPARED_NODES_MAX: usize = 5000;
/// Length at which the path of a field is truncated, in bytes.
const PATH_BYTES_MAX: usize = 200;
/// Maximum number of changed fields that are named.
const FIELDS_MAX: usize = 4;
/// Maximum length of a value that is shown next to its field, in bytes.
const VALUE_BYTES_MAX: usize = 40;

/// Returns `true` for a value that kube-apiserver has encoded as protobuf or, for a custom resource, as JSON.
pub(crate) fn is_kubernetes_object(value: &[u8]) -> bool {
    value.starts_with(kubernetes::MAGIC) || Object::read(value).is_some()
}

/// Returns the kind and name of a Kubernetes object, given at least its first [`HEAD_BYTES`].
pub(crate) fn describe(head: &[u8]) -> Option<String> {
    if let Some(encrypted) = head.strip_prefix(kubernetes::ENCRYPTED) {
        let full_name = encrypted.split(|byte| *byte == b':').next()?;
        let provider = full_name.get(..VALUE_BYTES_MAX).unwrap_or(full_name);
        return Some(format!(
            "Encrypted by Kubernetes ({})",
            provider.escape_ascii()
        ));
    }

    let head = head.get(..HEAD_BYTES).unwrap_or(head);
    kubernetes::title(head.strip_prefix(kubernetes::MAGIC)?)
}

/// Like [`describe`], for a full value, which may also be a custom resource.
pub(crate) fn describe_whole(value: &[u8]) -> Option<String> {
    describe(value).or_else(|| {
        let is_small = value.len() <= COMPARED_BYTES_MAX;
        Some(is_small.then(|| Object::read(value))??.title())
    })
}

/// Like [`describe_whole`], but names the fields that differ from `before`, if there is such a version. Takes full values.
pub(crate) fn describe_change(before: Option<&[u8]>, after: &[u8]) -> Option<String> {
    let decode = |value: &[u8]| {
        if value.len() > COMPARED_BYTES_MAX || !is_kubernetes_object(value) {
            return None;
        }

        let mut budget = Budget {
            nodes: COMPARED_NODES_MAX,
            ..Budget::new()
        };
        let node = match value.strip_prefix(kubernetes::MAGIC) {
            Some(object) => Some(kubernetes::object(object, &mut budget)),
            None => json::document(value, &mut budget),
        };
        node.filter(|_| budget.nodes > 0)
    };

    let mut fields = Vec::new();
    if let Some(before) = before.and_then(decode)
        && let Some(after) = decode(after)
    {
        compare("", Some(&before), Some(&after), &mut fields);
    }
    if fields.is_empty() {
        return describe_whole(after);
    }

    if fields.len() > FIELDS_MAX {
        fields.truncate(FIELDS_MAX);
        fields.push("…".to_owned());
    }
    Some(fields.join(", "))
}

/// Adds the paths at which two nodes differ to `fields`, until there are more than [`FIELDS_MAX`].
fn compare(path: &str, before: Option<&Node>, after: Option<&Node>, fields: &mut Vec<String>) {
    // The bookkeeping of the API server changes with almost every write.
    let is_noise = matches!(path, "metadata.managedFields" | "metadata.generation");
    if is_noise || fields.len() > FIELDS_MAX || before == after {
        return;
    }

    match (before, after) {
        // Every child would copy the path.
        _ if path.len() > PATH_BYTES_MAX => {
            let start = &path[..path.floor_char_boundary(PATH_BYTES_MAX)];
            fields.push(format!("{start}…"));
        }
        (Some(Node::Map(before)), Some(Node::Map(after))) => {
            let (before, after) = (by_name(before), by_name(after));
            let removed = before.keys().filter(|name| !after.contains_key(*name));
            for name in after.keys().chain(removed) {
                let dot = if path.is_empty() { "" } else { "." };
                let (old, new) = (before.get(name).copied(), after.get(name).copied());
                compare(&format!("{path}{dot}{name}"), old, new, fields);
            }
        }
        (Some(Node::List(before)), Some(Node::List(after))) if before.len() == after.len() => {
            for (index, (old, new)) in before.iter().zip(after).enumerate() {
                compare(&format!("{path}[{index}]"), Some(old), Some(new), fields);
            }
        }
        (_, Some(Node::Literal(text) | Node::Text(text))) if text.len() <= VALUE_BYTES_MAX => {
            fields.push(format!("{path}: {text}"));
        }
        (_, Some(_)) => fields.push(path.to_owned()),
        (_, None) => fields.push(format!("{path} removed")),
    }
}

fn by_name(members: &[(String, Node)]) -> BTreeMap<&str, &Node> {
    members.iter().map(|(name, node)| (&**name, node)).collect()
}
