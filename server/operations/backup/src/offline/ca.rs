//! Detection of a cluster CA in the files of a stopped member.

use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_proto::kvorumpb::{EntryBatch, command::Op};
use prost::Message as _;

use super::OfflineError;
use super::inspect::OfflineMember;

/// Returns `true` if the replicated state or the unapplied log contains a CA. Always `false` for a member that never
/// started.
///
/// # Errors
/// Fails if the directory holds no member, the member is running, or its files are corrupt.
pub fn has_cluster_ca(data_dir: &Path) -> Result<bool, OfflineError> {
    let files = match OfflineMember::open(data_dir) {
        Ok(files) => files,
        Err(OfflineError::NeverStarted) => return Ok(false),
        Err(error) => return Err(error),
    };
    let mut ca = CaState::default();
    for (key, row) in &files.restored.meta {
        ca.restore(key, row);
    }

    Ok(ca.is_initialized() || files.entries.iter().any(changes_ca))
}

/// Returns `true` if the entry changes the CA state, which implies that a CA exists.
fn changes_ca(entry: &Entry) -> bool {
    let batch = EntryBatch::decode(entry.data.clone());
    entry.kind == EntryKind::Normal
        && batch.is_ok_and(|batch| {
            let mut commands = batch.commands.iter();
            commands.any(|command| matches!(command.op, Some(Op::Ca(_))))
        })
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn missing_directory_is_an_error() {
        let temp = TempDir::new();
        let dir = temp.join("authority");
        let result = has_cluster_ca(&dir);
        assert!(
            matches!(result, Err(OfflineError::Rejected(_))),
            "{result:?}"
        );
    }
}
