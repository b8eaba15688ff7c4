//! What a cluster does when a declared host without data requests to join.

use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    AuditEvent, ConsoleOp, HostAdmission, MemberChange, MemberOp, NewMember, console_op,
    member_op::Op,
};

use super::host_list::DeclaredHost;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Actor of the audit events of hosts that have joined with the bootstrap secret.
pub const ADMISSION_ACTOR: &str = "bootstrap secret";

/// Returns the change that adds `host` under the new ID `id`, in place of its former self if it has one. Returns `None`
/// if an earlier request has done that.
///
/// The change is automatic, so the leader rejects it while the former member is connected.
#[must_use]
pub fn plan_admission(
    members: &ClusterMembership,
    host: &DeclaredHost,
    id: MemberId,
    admission: HostAdmission,
) -> Option<MemberChange> {
    if members.get(id).is_some() {
        return None;
    }

    // A member has no name until its first start.
    let url = host.peer_url();
    let is_former = |member: &&pb::Member| {
        member.name == host.name || (member.name.is_empty() && member.peer_urls.contains(&url))
    };
    let remove = members
        .iter()
        .find(is_former)
        .map(|former| Op::Remove(former.id));
    let add = Op::AddLearner(NewMember {
        id: id.0,
        peer_urls: vec![url],
        promote: true,
        arbiter: host.is_arbiter,
    });

    let ops = remove.into_iter().chain([add]);
    Some(MemberChange {
        ops: ops.map(|op| MemberOp { op: Some(op) }).collect(),
        is_automatic: true,
        admission: Some(admission),
        ..MemberChange::default()
    })
}

/// Returns the audit event of a change from [`plan_admission`] that was applied to `before`; `None` for other changes.
pub(crate) fn audit_op(change: &MemberChange, before: &ClusterMembership) -> Option<ConsoleOp> {
    let host = change.admission.as_ref()?;
    let mut ops = change.ops.iter().filter_map(|op| op.op.as_ref());
    let Op::AddLearner(new) = ops.next_back()? else {
        return None;
    };

    let joined = format!("member {:x} ({})", new.id, host.name);
    let has_started = |id| {
        before
            .get(MemberId(id))
            .is_some_and(|old| !old.name.is_empty())
    };
    let (operation, detail) = match ops.next() {
        Some(Op::Remove(old)) if has_started(*old) => (
            AuditOperation::MemberReplaced,
            format!("{joined} in place of {old:x}"),
        ),
        _ => (AuditOperation::MemberJoined, joined),
    };

    Some(ConsoleOp {
        now_unix_ms: host.unix_ms,
        op: Some(console_op::Op::Audit(AuditEvent {
            actor: ADMISSION_ACTOR.to_owned(),
            from: host.from.clone(),
            operation: operation.into(),
            result: "ok".to_owned(),
            detail,
            ..AuditEvent::default()
        })),
    })
}
