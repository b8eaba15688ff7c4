//! The epoch of a user's console sessions. A session is valid only in the epoch in which it was opened.
//!
//! Sessions are not stored, so a revocation only suspends them: they would be accepted again once it is undone. Undoing it
//! therefore starts a new epoch. The epoch is the version of a task record, which every release replicates.

use kvorum_admin_api::ErrorCode;
use kvorum_member::MemberHandle;
use kvorum_proto::kvorumpb::{RecordPut, console_op::Op};

use crate::error::AdminError;

fn record_name(user: &str) -> String {
    format!("session-epoch/{user}")
}

/// Returns the epoch of a user, as this member has applied it. The first one is 0.
#[must_use]
pub fn current(member: &MemberHandle, user: &str) -> u64 {
    let console = member.console();
    let record = console.record(&record_name(user));
    record.map_or(0, |record| record.version)
}

/// Ends all sessions of a user.
pub(crate) async fn advance(member: &MemberHandle, user: &str) -> Result<(), AdminError> {
    let record = RecordPut {
        name: record_name(user),
        expected_version: current(member, user),
        ..RecordPut::default()
    };

    let changed = member.console_change(Op::Record(record)).await;
    changed.map_err(|error| {
        let message = format!("failed to end the user's sessions: {error}; try again");
        AdminError::new(ErrorCode::Unavailable, message)
    })
}
