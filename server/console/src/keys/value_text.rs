//! Readable text of structured values: JSON, and the protobuf objects that Kubernetes stores, as YAML.
//!
//! Any client may have written a value, so that nothing here fails: what cannot be read is shown as bytes, and large
//! values are cut.

mod json;
mod kubernetes;
mod yaml;

/// Maximum size of a text, bytes.
const TEXT_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of scalars, lists and maps of a value.
const NODES_MAX: usize = 100_000;
/// Depth from which on nested values are not taken apart.
const DEPTH_MAX: usize = 32;

/// Structured value.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Node {
    /// Number, truth value or null, as it is written.
    Literal(String),
    Text(String),
    List(Vec<Node>),
    /// Names and values in the order of the original, which may repeat names.
    Map(Vec<(String, Node)>),
}

/// Position in a value that is being read.
#[derive(Debug)]
struct Budget {
    depth: usize,
    /// Number of nodes that may still be added.
    nodes: usize,
}

impl Budget {
    /// Reads a nested value, or returns `None` if it is too deep or there were too many before.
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

/// Returns a value as YAML; `None` if it has no structure that is known.
pub(crate) fn readable(value: &[u8]) -> Option<String> {
    let mut budget = Budget {
        depth: 0,
        nodes: NODES_MAX,
    };
    let node = match value.strip_prefix(kubernetes::MAGIC) {
        Some(object) => kubernetes::object(object, &mut budget),
        None => json::document(value, &mut budget)?,
    };
    let (mut text, is_cut) = yaml::write(&node, TEXT_BYTES_MAX);
    if is_cut || budget.nodes == 0 {
        text.push_str("\n# The value goes on; only its beginning is shown.\n");
    }

    Some(text)
}

#[cfg(test)]
mod tests;
