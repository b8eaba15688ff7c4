//! One rule for the `[applications]`, `[users]` and `[notifications]` sections of the members' configuration files, from feature
//! level 5 on. **An edit on one host takes effect for the site. A file that arrives with a host does so only if the others agree.**
//! `server/decisions/sections.md` has the reasons.
//!
//! Start reading at [`settle`]. `agreement` decides what the files change together, `changes` applies a decision, and
//! `applications` keeps the accounts of applications. [`crate::declared_users`] keeps those of users.

mod agreement;
mod applications;
mod changes;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use kvorum_proto::kvorumpb::{AuditEvent, CaOp, ConsoleOp, ca_op::Op, console_op};

use crate::auth::AuthStore;
use crate::backend::MetadataWrite;
use crate::ca::CaState;
use crate::declared_users::{self, Settled};
use crate::membership::ClusterMembership;
use crate::types::MemberId;
use changes::Changes;

pub use applications::is_foreign_user;

/// Returns `false` if a report of the leader, with these `unreachable` members, would change a section or an account.
#[must_use]
pub fn is_settled(
    ca: &CaState,
    auth: &AuthStore,
    members: &ClusterMembership,
    unreachable: &[u64],
) -> bool {
    let mut ids = ca.section_ids().into_iter();
    ids.all(|id| agreement::decide(ca, &id, members, unreachable).is_none())
        && declared_users::is_settled(ca, auth)
        && applications::is_settled(ca, auth)
}

/// Returns `true` if [`settle`] must follow this change.
pub(crate) const fn is_affected_by(change: &CaOp) -> bool {
    matches!(
        change.op,
        Some(
            Op::FileReport(_)
                | Op::SectionLimit(_)
                | Op::UsersDeclare(_)
                | Op::Revoke(_)
                | Op::Unrevoke(_)
                | Op::LockoutAdvance(_)
        )
    )
}

/// Completes a change that the CA state has accepted: decides on all sections, and gives the accounts the resulting access.
pub(crate) fn settle(
    change: &CaOp,
    ca: &mut CaState,
    auth: &mut Arc<AuthStore>,
    members: &ClusterMembership,
    writes: &mut Vec<MetadataWrite>,
) -> Settled {
    let has_sections = ca.has_sections();
    let mut changes = Changes::new(ca, members, change.now_unix_s);
    let mut unreachable: &[u64] = &[];
    match &change.op {
        Some(Op::FileReport(report)) => {
            changes.apply_report(report, auth);
            unreachable = &report.unreachable;
        }
        Some(Op::SectionLimit(later)) => changes.limit(later),
        Some(Op::LockoutAdvance(_)) if has_sections => changes.keep_what_remains(),
        _ => {}
    }
    changes.apply_agreements(unreachable);
    let changed = changes.finish(writes);

    let mut settled = declared_users::settle(ca, auth, writes);
    if ca.has_sections() {
        applications::settle(ca, auth, &changed, &mut settled, writes);
        settled.events.extend(
            changed
                .iter()
                .filter_map(|id| changes::channel_event(ca, id)),
        );
    }
    settled
}

/// Returns the commands that record `events` if `cause` is a member's report. A revocation and a lockout have their own.
pub(crate) fn audit_ops(
    events: Vec<AuditEvent>,
    cause: &CaOp,
    members: &ClusterMembership,
) -> Vec<ConsoleOp> {
    let reporter = match &cause.op {
        Some(Op::FileReport(report)) => report.file.as_ref().map(|file| file.member_id),
        Some(Op::UsersDeclare(report)) => report.file.as_ref().map(|file| file.member_id),
        _ => None,
    };
    let Some(member) = reporter.and_then(|id| members.get(MemberId(id))) else {
        return Vec::new();
    };

    let audit_op = |event| ConsoleOp {
        now_unix_ms: cause.now_unix_s.saturating_mul(1000),
        op: Some(console_op::Op::Audit(AuditEvent {
            actor: "configuration file".to_owned(),
            from: member.name.clone(),
            ..event
        })),
    };
    events.into_iter().map(audit_op).collect()
}
