//! Automatic promotion of learners that have caught up.

use kvorum_proto::kvorumpb::{MemberChange, MemberOp, member_op::Op};

use super::cluster_membership::ClusterMembership;
use super::reconfig_check::{ReconfigContext, check};
use crate::types::Index;

/// Maximum number of entries by which a learner may lag when it is promoted. Under load, some are always in flight.
const LAG_ENTRIES: u64 = 1000;

/// Returns the next promotion for the leader to propose. A learner is eligible if it is marked for promotion, has
/// started, is connected, and lags by at most `LAG_ENTRIES`.
#[must_use]
pub fn next_promotion(
    members: &ClusterMembership,
    context: &ReconfigContext,
    committed: Index,
) -> Option<MemberChange> {
    let is_ready = |id: &_| {
        let has_started = members.get(*id).is_some_and(|m| !m.name.is_empty());
        let matched = context.matched.get(id).copied().unwrap_or(Index(0));
        has_started && context.connected.contains(id) && matched.0 + LAG_ENTRIES >= committed.0
    };
    let promotion = |id: crate::types::MemberId| MemberChange {
        is_automatic: false,
        admission: None,
        requester: None,
        request_id: 0,
        ops: vec![MemberOp {
            op: Some(Op::Promote(id.0)),
        }],
        caller: None,
    };
    let mut promotions = members.pending_promotions().filter(is_ready).map(promotion);
    promotions.find(|change| check(members, change, context).is_ok())
}
