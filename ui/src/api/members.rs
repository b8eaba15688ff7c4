//! Membership, settings and log requests.

use kvorum_admin_api::lockout::{LockoutReport, LockoutRequest, LockoutReview};
use kvorum_admin_api::{
    ChangeMemberRequest, Empty, LogPage, MemberAction, MemberProcess, MemberReport, SettingReport,
};

use super::{ApiError, get, post};

/// Returns each member's version and uptime.
pub(crate) async fn member_processes() -> Result<Vec<MemberReport<MemberProcess>>, ApiError> {
    get("/admin/v1/members/processes").await
}

/// Returns each member's effective settings.
pub(crate) async fn settings() -> Result<Vec<MemberReport<Vec<SettingReport>>>, ApiError> {
    get("/admin/v1/settings").await
}

/// Returns new log lines from all members. `query` holds the filter and the last line read from each member.
pub(crate) async fn log(query: &str) -> Result<Vec<MemberReport<LogPage>>, ApiError> {
    get(&format!("/admin/v1/logs?{query}")).await
}

/// Returns all that has access, for the lockout of a member. Changes from `since_unix_ms` on are marked.
pub(crate) async fn lockout_review(
    member_id: &str,
    since_unix_ms: u64,
) -> Result<LockoutReview, ApiError> {
    let member = crate::keys_url::escape(member_id);
    get(&format!(
        "/admin/v1/members/lockout/review?member={member}&since_unix_ms={since_unix_ms}"
    ))
    .await
}

/// Locks out a stolen host. This ends all sessions.
pub(crate) async fn lock_out(request: &LockoutRequest) -> Result<LockoutReport, ApiError> {
    post("/admin/v1/members/lockout", request).await
}

/// Ends the health check of the last lockout.
pub(crate) async fn dismiss_lockout() -> Result<Empty, ApiError> {
    post("/admin/v1/members/lockout/dismiss", &Empty {}).await
}

/// Transfers leadership to a member, promotes it, or removes it.
pub(crate) async fn change_member(
    action: MemberAction,
    member_id: String,
) -> Result<Empty, ApiError> {
    let path = match action {
        MemberAction::TransferLeadership => "/admin/v1/members/transfer-leadership",
        MemberAction::Promote => "/admin/v1/members/promote",
        MemberAction::Remove => "/admin/v1/members/remove",
    };
    post(path, &ChangeMemberRequest { member_id }).await
}
