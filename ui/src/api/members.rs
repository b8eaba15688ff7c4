//! Membership, settings and log requests.

use kvorum_admin_api::lockout::LockoutReview;
use kvorum_admin_api::queries::ReviewQuery;
use kvorum_admin_api::{ChangeMemberRequest, Empty, MemberAction, MemberId, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Returns all that has access, for the lockout of a member. Changes from `since_unix_ms` on are marked.
pub(crate) async fn lockout_review(
    member_id: MemberId,
    since_unix_ms: u64,
) -> Result<LockoutReview, ApiError> {
    let query = ReviewQuery {
        member: member_id.to_string(),
        since_unix_ms: since_unix_ms.cast_signed(),
    };
    call(endpoints::ReviewLockout, &query).await
}

/// Ends the health check of the last lockout.
pub(crate) async fn dismiss_lockout() -> Result<Empty, ApiError> {
    call(endpoints::DismissLockout, &Empty {}).await
}

/// Transfers leadership to a member, promotes it, or removes it.
pub(crate) async fn change_member(
    action: MemberAction,
    member_id: MemberId,
) -> Result<Empty, ApiError> {
    let request = ChangeMemberRequest { member_id };
    match action {
        MemberAction::TransferLeadership => call(endpoints::TransferLeadership, &request).await,
        MemberAction::Promote => call(endpoints::PromoteMember, &request).await,
        MemberAction::Remove => {
            // The events show its warning.
            let removed = call(endpoints::RemoveMember, &request).await;
            removed.map(|_| Empty {})
        }
    }
}
