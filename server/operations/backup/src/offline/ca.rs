//! Detection of a cluster CA in the files of a stopped member.

use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_proto::kvorumpb::{EntryBatch, ca_op, command::Op};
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

    Ok(ca.is_initialized() || files.entries.iter().any(creates_ca))
}

/// Returns `true` if the entry creates a CA. A cluster without one also changes the CA state, which has its sections.
fn creates_ca(entry: &Entry) -> bool {
    let is_init =
        |op: &Op| matches!(op, Op::Ca(change) if matches!(change.op, Some(ca_op::Op::Init(_))));
    let batch = EntryBatch::decode(entry.data.clone());
    entry.kind == EntryKind::Normal
        && batch.is_ok_and(|batch| {
            let mut commands = batch.commands.iter();
            commands.any(|command| command.op.as_ref().is_some_and(is_init))
        })
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::{CaInit, CaOp, Command, FileReport};
    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn report_of_sections_is_no_ca() {
        let entry = |op| {
            let change = CaOp {
                now_unix_s: 0,
                op: Some(op),
            };
            let command = Command {
                op: Some(Op::Ca(change.into())),
                ..Command::default()
            };
            let batch = EntryBatch {
                commands: vec![command],
                unix_ms: None,
            };
            Entry {
                term: 1,
                index: 2,
                kind: EntryKind::Normal,
                data: batch.encode_to_vec().into(),
            }
        };

        assert!(creates_ca(&entry(ca_op::Op::Init(CaInit::default()))));
        assert!(!creates_ca(&entry(ca_op::Op::FileReport(
            FileReport::default()
        ))));
    }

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
