//! Route table. The router is built from it, so no route can exist without an access rule.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::TryFutureExt as _;
use kvorum_admin as admin;
use kvorum_admin_api::endpoints::*;
use kvorum_admin_api::{Empty, Input};
use kvorum_member::AdminError;

use super::handler::Reply;
use super::openapi;
use super::rule::ExtraAccess::{self, DeclaredUsers, KeyCommands, Observers};
use super::rule::RouteAccess::{Administrator, Dashboard, Public, Root, Session, SignedIn, User};
use super::rule::{RouteRule, with_body, with_query};
use crate::call::Call;
use crate::keys::{
    bulk, changes, deletions, export, export_audit, plan, reads, revisions, search, writes,
};
use crate::maintenance::{self, snapshots};
use crate::metrics::{history, overview, timeline, traffic};
use crate::state::ConsoleState;
use crate::{
    audit_log, backups, ca, error, health, leases, members, notifications, process_reports,
    sessions, settings, users, watches,
};

/// Returns the routes of the API, without the check of their access rules.
pub(super) fn router(console: Arc<ConsoleState>) -> Router {
    let mut api = Router::new();
    for rule in RULES.iter() {
        let serve = move |State(console), request| {
            rule.serve(console, request).unwrap_or_else(error::deferred)
        };
        let method = match rule.route.input {
            Input::Get => get(serve),
            Input::Post | Input::Upload => post(serve),
        };
        api = api.route(rule.route.path, method);
    }
    api.with_state(console)
}

/// Returns the paths that admit these users. The client port rejects their other requests before they reach a router.
#[must_use]
pub fn paths_open_to(users: ExtraAccess) -> Vec<&'static str> {
    let open = RULES.iter().filter(|rule| rule.extra == Some(users));
    open.map(|rule| rule.route.path).collect()
}

async fn openapi_document(Call { console, .. }: Call, _: Empty) -> Result<Response, AdminError> {
    let document = openapi::document(&RULES, console.gate.cookie_name().as_deref());
    document.reply().await
}

/// The access rule and the handler of every endpoint.
#[rustfmt::skip]
pub(crate) static RULES: LazyLock<Vec<RouteRule>> = LazyLock::new(|| vec![
    // Sessions
    with_query(GetOpenApiDocument, SignedIn, openapi_document),
    with_query(GetSession, Public, sessions::session),
    with_body(SignIn, Public, sessions::sign_in),
    with_body(SignInByCertificate, Public, sessions::sign_in_by_certificate),
    with_body(CheckSetupLink, Public, sessions::set_up_check),
    with_body(CompleteSetup, Public, sessions::set_up),
    with_body(CreateSetupLink, Administrator, sessions::create_setup_link).also(DeclaredUsers),
    with_body(SignOut, Public, sessions::sign_out),
    with_body(ChangePassword, Session, sessions::change_password),

    // Audit log
    with_query(ExportAuditEvents, Root, audit_log::export),

    // Cluster CA
    with_query(GetCa, Root, ca::status),
    with_body(CreateJoinToken, Root, admin::ca::create_token),
    with_body(RevokeJoinToken, Root, ca::revoke_token),
    with_body(IssueCertificate, Root, ca::issue),
    with_query(GetBrowserCertificate, Root, ca::browser_certificate),
    with_query(GetRevocationList, Root, ca::revocation_list),
    with_body(Revoke, Root, admin::ca::revoke),
    with_body(Unrevoke, Root, admin::ca::unrevoke),
    with_body(RotateCa, Root, admin::ca::rotate),

    // Health and metrics
    with_query(GetStatus, Root, health::status).also(Observers),
    with_query(GetOverview, Dashboard, overview::overview).also(Observers),
    with_query(ListHealthChecks, Dashboard, health::list).also(Observers),
    with_body(DismissAdvice, Root, health::dismiss),
    with_query(StreamOverview, Dashboard, overview::events),
    with_query(GetMetricsHistory, Dashboard, history::history).also(Observers),
    with_query(ListEvents, Dashboard, timeline::list).also(Observers),
    with_query(ListLeaderChanges, Dashboard, timeline::leaders).also(Observers),
    with_query(GetAvailability, Dashboard, timeline::availability).also(Observers),
    with_query(GetStorageUsage, SignedIn, history::prefixes),
    with_query(ListSlowRequests, SignedIn, history::slow),
    with_query(GetTraffic, SignedIn, traffic::traffic),
    with_query(ListDisks, SignedIn, history::disk).also(Observers),
    with_query(ListLogLines, Root, process_reports::log),
    with_query(DownloadSupportBundle, Root, process_reports::support_bundle),

    // Members
    with_query(ListMembers, Root, members::list).also(Observers),
    with_query(ListProcesses, SignedIn, members::processes).also(Observers),
    with_body(AddMember, Root, admin::members::add),
    with_body(ReplaceMember, Root, admin::members::replace),
    with_body(UpdateMember, Root, admin::members::update),
    with_body(RelocateMembers, Root, admin::members::relocate),
    with_body(AdmitHost, Root, members::admit),
    with_body(PromoteMember, Root, members::promote),
    with_body(RemoveMember, Root, members::remove),
    with_query(ReviewLockout, Root, members::lockout_review),
    with_body(LockOut, Root, admin::lockout::lock_out),
    with_body(DismissLockout, Root, members::dismiss_lockout),
    with_body(TransferLeadership, Root, members::transfer_leadership),
    with_query(GetUpgradePlan, Root, members::upgrade_plan),
    with_body(RestartMember, Root, admin::upgrade::restart),
    with_body(FinalizeUpgrade, Root, members::finalize_upgrade),
    with_query(GetRecoveryPlan, Root, members::recovery_plan),

    // Settings
    with_query(GetConfig, Root, settings::list),
    with_body(UpdateConfig, Root, settings::change).accepting(|_| settings::BODY_BYTES_MAX),
    with_query(ListSettings, Root, process_reports::settings),
    with_query(GetSetupProgress, Root, users::setup_progress),

    // Backups
    with_query(GetBackupOverview, Root, backups::handlers::overview).also(Observers),
    with_body(TestBackupTarget, Root, backups::handlers::test).accepting(|_| backups::handlers::TEST_BYTES_MAX),
    with_body(GenerateRecoveryKey, Root, backups::handlers::recovery_key),
    with_body(RequestBackup, Root, backups::handlers::snapshot),
    with_query(DownloadBackup, Root, backups::handlers::download).reading_outside(),
    with_body(OpenBackup, Root, backups::browse::open),
    with_query(GetBackupView, Root, backups::browse::status),
    with_body(CloseBackup, Root, backups::browse::close),
    with_query(ListBackupKeys, Root, backups::browse::list).reading_outside(),

    // Notifications
    with_query(ListNotifications, Root, notifications::list),
    with_body(SaveChannel, Root, notifications::save),
    with_body(RemoveChannel, Root, notifications::remove),
    with_body(TestChannel, Root, notifications::test),
    with_body(TestChannelDraft, Root, admin::notifications::test_draft),

    // Maintenance
    with_query(PlanCompactions, Root, maintenance::handlers::plans),
    with_body(Compact, Root, maintenance::handlers::compact),
    with_body(ClearAlarm, Root, maintenance::handlers::clear_alarm),
    with_query(DownloadSnapshot, Root, snapshots::download),

    // Keys
    with_query(ListKeys, SignedIn, reads::keys).also(KeyCommands),
    with_query(SearchKeys, SignedIn, search::search),
    with_query(GetKeyOutline, SignedIn, search::outline),
    with_query(FindRevision, SignedIn, revisions::revision).also(KeyCommands),
    with_query(ExportKeys, SignedIn, export::export).also(KeyCommands),
    with_query(AuditExport, SignedIn, export_audit::audit).also(KeyCommands),
    with_query(GetBulkChange, SignedIn, bulk::status).also(KeyCommands),
    with_body(StopBulkChange, User, bulk::stop),
    with_body(DeletePrefix, User, bulk::delete).also(KeyCommands),
    with_query(ListDeletions, SignedIn, deletions::deletions).also(KeyCommands),
    with_body(PlanKeys, User, plan::preview).also(KeyCommands).accepting(writes::body_bytes_max).read_only(),
    with_body(ApplyPlan, User, plan::apply).also(KeyCommands).accepting(writes::body_bytes_max),
    with_query(ImportKeys, User, plan::import).also(KeyCommands),
    with_query(ListChanges, SignedIn, changes::list).also(KeyCommands),
    with_query(GetChange, SignedIn, changes::entry).also(KeyCommands),
    with_query(CheckChanges, SignedIn, changes::check),
    with_query(GetKey, SignedIn, reads::key).also(KeyCommands),
    with_body(PutKey, User, writes::put).accepting(writes::body_bytes_max),
    with_body(DeleteKey, User, writes::delete).accepting(writes::body_bytes_max),
    with_query(DownloadValue, SignedIn, reads::value).also(KeyCommands),
    with_query(GetKeyHistory, SignedIn, reads::history).also(KeyCommands),

    // Leases and watches
    with_query(ListLeases, SignedIn, leases::list),
    with_body(GrantLease, User, leases::grant),
    with_body(RevokeLease, User, leases::revoke),
    with_query(ListLocks, SignedIn, leases::locks),
    with_query(ListWatches, SignedIn, watches::list),
    with_query(ListDeliveries, SignedIn, watches::deliveries),
    with_body(CancelWatch, Root, watches::cancel),

    // Users and applications
    with_query(ListAccess, Root, users::list_access),
    with_body(AcceptCredentials, Root, admin::access_list::accept),
    with_query(ListUsers, Root, users::list),
    with_query(ExplainAccess, Root, users::access),
    with_body(ChangeUsers, Root, admin::user_changes::change),
    with_query(ListApplications, Root, users::list_applications),
    with_body(CreateApplication, Root, admin::applications::create),
    with_body(GrantApplicationAccess, Root, admin::applications::grant),
    with_body(UpdateApplicationAccess, Root, admin::applications::update_access),
    with_body(ReissueCredentials, Root, admin::applications::reissue),
    with_body(DismissInstance, Root, admin::applications::dismiss),
    with_body(DeleteApplication, Root, admin::applications::delete),
]);

#[cfg(test)]
mod tests {
    use kvorum_admin_api::Endpoint as _;

    use super::*;

    #[test]
    fn has_every_endpoint_of_a_running_member() {
        let defined = ALL.iter().filter(|route| **route != StartEmpty::ROUTE);
        assert!(defined.eq(RULES.iter().map(|rule| &rule.route)));
    }
}
