//! Compares the rights that two versions of a section give.

use kvorum_proto::kvorumpb::{DeclaredAccess, DeclaredRole, Section};

/// Returns `true` if both are missing, or say the same. Each encryption of a channel has other bytes.
#[must_use]
pub fn is_same_section(first: Option<&Section>, second: Option<&Section>) -> bool {
    match (first, second) {
        (Some(first), Some(second)) => first.key == second.key && first.access == second.access,
        (first, second) => first.is_none() && second.is_none(),
    }
}

/// Returns `true` if `first` gives all that `second` gives. A missing section gives nothing.
pub(crate) fn covers(first: Option<&Section>, second: Option<&Section>) -> bool {
    let (Some(first), Some(second)) = (first, second) else {
        return second.is_none();
    };
    let rights = first.access.as_ref().zip(second.access.as_ref());
    first.key == second.key && rights.is_some_and(|(first, second)| includes(first, second))
}

/// Returns what both versions give; `None` if they have different keys.
pub(crate) fn lesser_section(first: &Section, second: &Section) -> Option<Section> {
    if covers(Some(second), Some(first)) {
        return Some(first.clone());
    }
    if covers(Some(first), Some(second)) {
        return Some(second.clone());
    }

    let rights = first.access.clone().zip(second.access.clone());
    (first.key == second.key).then(|| Section {
        access: rights.map(|(first, second)| lesser(first, second)),
        ..first.clone()
    })
}

fn includes(first: &DeclaredAccess, second: &DeclaredAccess) -> bool {
    match (first.role(), second.role()) {
        (DeclaredRole::Administrator, _) => true,
        (role, DeclaredRole::Administrator | DeclaredRole::Observer) => role == second.role(),
        (_, DeclaredRole::Keys) => second.prefixes.iter().all(|prefix| {
            let mut covering = first.prefixes.iter();
            (second.is_read_only || !first.is_read_only)
                && covering.any(|shorter| prefix.starts_with(shorter))
        }),
    }
}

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
