//! Detection of a cluster CA in the files of a stopped member.

use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_proto::kvorumpb::{EntryBatch, command::Op};
use prost::Message as _;

use super::OfflineError;
use super::inspect::OfflineMember;

/// Returns `true` if the replicated state contains a CA, or the log may. Always `false` for a member that never
/// started.
///
/// # Errors
/// Returns an error if the directory holds no member, the member is running, or its files are damaged.
pub fn has_cluster_ca(data_dir: &Path) -> Result<bool, OfflineError> {
    let files = match OfflineMember::open(data_dir) {
        Ok(files) => files,
        Err(OfflineError::NeverStarted) => return Ok(false),
        Err(error) => return Err(error),
    };
    let mut trust = CaState::default();
    for (key, row) in &files.restored.meta {
        trust.restore(key, row);
    }

    Ok(trust.is_initialized() || files.entries.iter().any(brings_one))
}

/// Returns `true` if the entry changes the CA state, which implies that a CA exists.
fn brings_one(entry: &Entry) -> bool {
    let batch = EntryBatch::decode(entry.data.clone());
    entry.kind == EntryKind::Normal
        && batch.is_ok_and(|batch| {
            let mut commands = batch.commands.iter();
            commands.any(|command| matches!(command.op, Some(Op::Trust(_))))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_tells_nothing_is_not_one_without_an_authority() {
        let dir = std::env::temp_dir().join(format!("kvorum-authority-{}", std::process::id()));
        let told = has_cluster_ca(&dir);
        assert!(matches!(told, Err(OfflineError::Refused(_))), "{told:?}");
    }
}
