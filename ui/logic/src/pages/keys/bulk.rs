//! Status of a bulk operation (delete, restore, import), and its description.

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState, format};

use crate::text::bytes;

/// Returns the operation to display after a poll. A member forgets its operations when it restarts; in that case the
/// last known operation is kept, and marked as failed if it was running.
pub fn merge_status(known: Option<BulkChange>, latest: Option<BulkChange>) -> Option<BulkChange> {
    latest.or_else(|| {
        let mut known = known?;
        if known.state == BulkChangeState::Running {
            known.state = BulkChangeState::Failed;
            known.error = "the member restarted and progress is unknown".to_owned();
        }
        Some(known)
    })
}

/// Returns `true` if the panel of this prefix shows the operation: its own, or one that is changing its keys now.
pub fn belongs_to(change: &BulkChange, prefix: &[u8]) -> bool {
    let changed = change.prefix.bytes();
    let overlaps = changed.starts_with(prefix) || prefix.starts_with(&changed);
    changed == prefix || overlaps && change.state == BulkChangeState::Running
}

/// Names the keys under a prefix, such as `keys under /app/`.
pub fn describe_keys(prefix: &[u8]) -> String {
    match prefix {
        [] => "all keys".to_owned(),
        prefix => format!("keys under {}", bytes::escaped(prefix)),
    }
}

/// Describes a running operation or the result of a finished one.
pub fn describe(change: &BulkChange) -> String {
    let keys = describe_keys(&change.prefix.bytes());
    let operation = match change.kind {
        BulkChangeKind::Delete => format!("Deletion of {keys}"),
        BulkChangeKind::Restore => format!("Rollback of {keys}"),
        BulkChangeKind::RestoreBackup => format!("Rollback of {keys} from a backup"),
        BulkChangeKind::Copy => format!("Copy to {keys}"),
        BulkChangeKind::Rename => format!("Rename to {keys}"),
        BulkChangeKind::Compare => "Import preview".to_owned(),
        BulkChangeKind::Import => "Import".to_owned(),
    };
    let end = match change.state {
        BulkChangeState::Running => return format!("{operation} in progress."),
        BulkChangeState::Done => String::new(),
        BulkChangeState::Stopped => ", then stopped".to_owned(),
        BulkChangeState::Failed => format!(". Failed: {}", change.error),
    };

    let counts = counts(change);
    match change.kind {
        BulkChangeKind::Compare => {
            format!("{operation}: {counts}{end}. No keys have been written.")
        }
        _ => format!("{operation}: {counts}{end}."),
    }
}

/// Formats the operation's non-zero key counts.
pub fn counts(change: &BulkChange) -> String {
    let counts = match change.kind {
        BulkChangeKind::Compare => [
            (change.created, "new"),
            (change.replaced, "changed"),
            (change.unchanged, "unchanged"),
            (change.skipped, "skipped (leased)"),
        ],
        _ => [
            (change.deleted, "deleted"),
            (change.created + change.replaced, "written"),
            (change.skipped, "skipped"),
            (change.unchanged, "unchanged"),
        ],
    };

    let counts: Vec<String> = counts
        .iter()
        .filter(|(keys, _)| *keys > 0)
        .map(|(keys, label)| format!("{} {label}", format::count(*keys)))
        .collect();
    if counts.is_empty() {
        "no keys".to_owned()
    } else {
        counts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::ByteString;

    use super::*;

    #[test]
    fn describes_operation() {
        let change = BulkChange {
            number: 1,
            started_unix_ms: 0,
            kind: BulkChangeKind::Delete,
            prefix: ByteString::new(b"app/"),
            revision: 9,
            state: BulkChangeState::Running,
            error: String::new(),
            done: 0,
            total: 0,
            created: 0,
            replaced: 0,
            deleted: 1200,
            unchanged: 0,
            skipped: 3,
            keys: Vec::new(),
            plan: None,
            conflicts: Vec::new(),
            written_revisions: Vec::new(),
        };

        let text = "Deletion of keys under app/ in progress.";
        assert_eq!(describe(&change), text);
        let interrupted = merge_status(Some(change.clone()), None).expect("the operation is kept");
        let text = "Deletion of keys under app/: 1,200 deleted, 3 skipped. \
                    Failed: the member restarted and progress is unknown.";
        assert_eq!(describe(&interrupted), text);

        assert!(belongs_to(&change, b"") && !belongs_to(&change, b"other/"));
        assert!(belongs_to(&interrupted, b"app/") && !belongs_to(&interrupted, b""));

        let compared = BulkChange {
            kind: BulkChangeKind::Compare,
            state: BulkChangeState::Failed,
            error: "line 7 is not JSON".into(),
            created: 2,
            ..change
        };

        let text = "Import preview: 2 new, 3 skipped (leased). Failed: line 7 is not JSON. No keys have been written.";
        assert_eq!(describe(&compared), text);
    }
}
