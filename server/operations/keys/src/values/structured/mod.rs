//! Renders structured values (JSON and Kubernetes protobuf objects) as YAML.
//!
//! Values are untrusted, so rendering never fails: undecodable parts are shown as bytes, and large values are
//! truncated.

mod json;
mod kubernetes;
pub(crate) mod object;
mod schema;
mod summary;
mod yaml;

pub(crate) use summary::{describe, describe_change, describe_whole, is_kubernetes_object};

/// Maximum size of the output, in bytes.
const TEXT_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of scalars, lists and maps of a value.
const NODES_MAX: usize = 100_000;
/// Maximum nesting depth that is decoded.
const DEPTH_MAX: usize = 32;

/// Structured value.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Node {
    /// Number, boolean or null, verbatim.
    Literal(String),
    Text(String),
    List(Vec<Node>),
    /// Entries in their original order. Names may repeat.
    Map(Vec<(String, Node)>),
}

/// Limits on the work spent decoding one value.
#[derive(Debug)]
struct Budget {
    depth: usize,
    /// Number of nodes that may still be added.
    nodes: usize,
}

impl Budget {
    const fn new() -> Self {
        Self {
            depth: 0,
            nodes: NODES_MAX,
        }
    }

    /// Decodes a nested value, or returns `None` if the depth or node limit is reached.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> Option<T> {
        if self.depth >= DEPTH_MAX || self.nodes == 0 {
            return None;
        }
        self.nodes -= 1;
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        Some(result)
    }
}

/// Returns a value as YAML, or `None` if its format is not recognized.
pub(crate) fn to_yaml(value: &[u8]) -> Option<String> {
    let mut budget = Budget::new();
    let node = match value.strip_prefix(kubernetes::MAGIC) {
        Some(object) => kubernetes::object(object, &mut budget),
        None => json::document(value, &mut budget)?,
    };
    let (mut text, is_truncated) = yaml::write(&node, TEXT_BYTES_MAX);
    if is_truncated || budget.nodes == 0 {
        text.push_str("\n# Value truncated.\n");
    }

    Some(text)
}

#[cfg(test)]
mod tests;
