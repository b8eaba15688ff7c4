//! How the Keys and Changes pages treat Kubernetes objects.

use kvorum_admin_api::KeyDetail;
use kvorum_admin_api::changes::ChangeDetail;
use kvorum_admin_api::kubernetes::ObjectKey;

use crate::text::bytes::is_kubernetes_key;

/// Starts of the lines of two fields of `metadata`, in the server's YAML.
const MANAGED_FIELDS: &str = "  managedFields:\n";
const DELETION_TIMESTAMP: &str = "  deletionTimestamp:";

/// Returns `true` if a key has an object of the API server, which may be encrypted or masked.
pub fn is_object(detail: &KeyDetail) -> bool {
    let is_custom_resource = detail.yaml.as_ref().is_some_and(|yaml| {
        let mut lines = yaml.lines();
        lines.any(|line| line.starts_with("apiVersion: "))
    });
    let is_possible = detail.summary.is_masked || is_custom_resource;
    detail.summary.decoded.is_some()
        || is_possible && is_kubernetes_key(&detail.summary.key.bytes())
}

/// Returns the name of the namespace that an entry deletes or marks for deletion, if it changes nothing else.
pub fn deleted_namespace(detail: &ChangeDetail) -> Option<String> {
    let [diff] = &detail.diffs[..] else {
        return None;
    };

    let is_deleted = diff.after.as_ref().is_none_or(|after| {
        let mut lines = after.yaml.iter().flat_map(|yaml| yaml.lines());
        lines.any(|line| line.starts_with(DELETION_TIMESTAMP))
    });
    let key = diff.key.bytes();
    let name =
        ObjectKey::namespace_at(&key).filter(|_| is_deleted && detail.entry.key_count() == 1);
    name.map(str::to_owned)
}

/// Replaces the items of `metadata.managedFields` with an ellipsis. Returns `None` if an object has none.
pub fn fold_managed_fields(yaml: &str) -> Option<String> {
    let mut folded = String::with_capacity(yaml.len());
    let (mut is_in_metadata, mut is_in_items, mut has_items) = (false, false, false);

    for line in yaml.split_inclusive('\n') {
        if !line.starts_with([' ', '\n']) {
            is_in_metadata = line == "metadata:\n";
        }
        is_in_items &= line.starts_with("  - ") || line.starts_with("    ");

        if is_in_metadata && line == MANAGED_FIELDS {
            (is_in_items, has_items) = (true, true);
            folded += "  managedFields: …\n";
        } else if !is_in_items {
            folded += line;
        }
    }
    has_items.then_some(folded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folds_only_the_managed_fields_of_the_metadata() {
        let rest = "  name: web\nspec:\n  managedFields:\n  - kept\n";
        let yaml = format!(
            "metadata:\n  managedFields:\n  - manager: a\n    time: b\n  - manager: c\n{rest}"
        );

        let folded = format!("metadata:\n  managedFields: …\n{rest}");
        assert_eq!(fold_managed_fields(&yaml), Some(folded));
        assert_eq!(fold_managed_fields(&format!("metadata:\n{rest}")), None);
    }
}
