//! Proves that a saved state was written by this cluster. The backup key cannot: a removed host keeps it, and a restored copy of
//! the site has it too.
//!
//! A state has a proof for each generation of the cluster key, because a reverted disk lacks the later ones. The reader accepts
//! only that of its newest generation, because a removed host has the earlier ones.

use kvorum_member::StateRows;
use kvorum_pki::PkiError;
use kvorum_pki::seal::{self, ClusterKey};

use crate::format::{Digest, Entry, encode_rows};

const PROOF_ROW: &str = "backup/proof";

/// Returns what a proof covers. It includes the place of the state, so that an old one cannot be saved again as a later one.
fn purpose(rows: &StateRows, cluster_id: u64, entry: &Entry) -> String {
    let content = rows.iter().filter(|(name, _)| name != PROOF_ROW);
    let digest = Digest::of(&encode_rows(content.cloned().collect()));
    let (timeline, order) = (entry.timeline.0, entry.order);
    format!("kvorum saved state {cluster_id} {timeline} {order} {digest}")
}

/// Adds the proofs to the complete `rows` of the state `entry`.
pub(super) fn add_proofs(
    rows: &mut StateRows,
    key: &ClusterKey,
    cluster_id: u64,
    entry: &Entry,
) -> Result<(), PkiError> {
    let purpose = purpose(rows, cluster_id, entry);
    for generation in key.generations() {
        let proof = seal::seal(&generation, &[], purpose.as_bytes())?;
        rows.push((PROOF_ROW.to_owned(), proof.into()));
    }
    Ok(())
}

/// Returns `true` if a member of this cluster that holds all of `key` has written the state.
pub(super) fn is_proven(
    rows: &StateRows,
    key: &ClusterKey,
    cluster_id: u64,
    entry: &Entry,
) -> bool {
    let purpose = purpose(rows, cluster_id, entry);
    key.generations().next().is_some_and(|newest| {
        let mut proofs = rows.iter().filter(|(name, _)| name == PROOF_ROW);
        proofs.any(|(_, proof)| seal::open(&newest, proof, purpose.as_bytes()).is_some())
    })
}

#[cfg(test)]
mod tests {
    use kvorum_core::mvcc::HistoryPosition;
    use kvorum_types::Timestamp;

    use super::*;
    use crate::format::{EntryKind, TimelineId};

    #[test]
    fn only_a_current_member_proves_a_state() {
        let entry = Entry {
            order: 5,
            timeline: TimelineId(1),
            kind: EntryKind::State,
            revision: 1,
            time: Timestamp::EPOCH,
            end: HistoryPosition {
                revision: 1,
                digest: 0,
            },
            parent: 0,
            digest: 0,
            tag: 0,
        };
        let saved_with = |key: &ClusterKey| {
            let mut rows = vec![("user".to_owned(), "ada".into())];
            add_proofs(&mut rows, key, 7, &entry).expect("seals");
            rows
        };
        let removed = ClusterKey::generate().expect("random");
        let current = removed.with_new_generation().expect("random");
        let later = current.with_new_generation().expect("random");

        assert!(is_proven(&saved_with(&current), &current, 7, &entry));
        assert!(is_proven(&saved_with(&later), &current, 7, &entry));
        assert!(!is_proven(&saved_with(&removed), &current, 7, &entry));

        let mut rows = saved_with(&current);
        assert!(!is_proven(&rows, &current, 8, &entry));
        assert!(!is_proven(&rows, &current, 7, &Entry { order: 6, ..entry }));
        rows[0].1 = "eve".into();
        assert!(!is_proven(&rows, &current, 7, &entry));
    }
}
