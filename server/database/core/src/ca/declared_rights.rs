//! The rights that a `[users]` section gives.

use kvorum_proto::kvorumpb::{DeclaredAccess, DeclaredRole};

/// Returns the rights that both have.
pub(crate) fn lesser(first: DeclaredAccess, second: DeclaredAccess) -> DeclaredAccess {
    match (first.role(), second.role()) {
        _ if first == second => first,
        (DeclaredRole::Administrator, _) => second,
        (_, DeclaredRole::Administrator) => first,
        // An observer has no prefixes.
        _ => {
            let mut prefixes = Vec::new();
            for (own, other) in [(&first, &second), (&second, &first)] {
                let is_covered = |prefix: &&String| {
                    let mut covering = other.prefixes.iter();
                    covering.any(|shorter| prefix.starts_with(shorter))
                };
                prefixes.extend(own.prefixes.iter().filter(is_covered).cloned());
            }
            prefixes.sort();
            prefixes.dedup();

            DeclaredAccess {
                role: DeclaredRole::Keys.into(),
                prefixes,
                is_read_only: first.is_read_only || second.is_read_only,
            }
        }
    }
}
