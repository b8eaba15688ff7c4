//! Route table. The router is built from it, so no route can exist without an access rule.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use kvorum_admin_api::applications::{
    ApplicationCredentials, ApplicationsResponse, CreateApplicationRequest,
    DeleteApplicationRequest, GrantAccessRequest, ReissueCredentialsRequest, SetupProgress,
    UpdateAccessRequest,
};
use kvorum_admin_api::backups::{
    BackupListing, BackupOverview, BackupTestRequest, BackupTestResult, BackupViewRef,
    BackupViewStatus, NewRecoveryKey, OpenBackupRequest, RestoreKeysRequest, RestorePreview,
};
use kvorum_admin_api::health::{DismissAdviceRequest, HealthCheck};
use kvorum_admin_api::lockout::{LockoutReport, LockoutRequest, LockoutReview};
use kvorum_admin_api::members::{
    AddMemberRequest, AddedMember, AdmitHostRequest, MemberAddress, MemberUrlsRequest, Membership,
    RelocateRequest,
};
use kvorum_admin_api::notifications::{
    ChannelRef, NotificationsResponse, SaveChannelRequest, SavedChannel,
};
use kvorum_admin_api::recovery::RecoveryPlan;
use kvorum_admin_api::settings::{ClusterConfig, UpdateConfigRequest};
use kvorum_admin_api::upgrade::{FinalizedUpgrade, RestartMemberRequest, UpgradePlan};
use kvorum_admin_api::{
    AccessResponse, Alarm, AuditPage, BackupReport, BrowserCertificate, BulkChange,
    BulkChangeRequest, CaResponse, CancelWatchRequest, ChangeMemberRequest, ChangePasswordRequest,
    CompactRequest, CompactionPlan, CreateJoinTokenRequest, CreateJoinTokenResponse,
    CreateSetupLinkRequest, DeleteKeyRequest, DiskReport, Empty, GrantLeaseRequest,
    HistoryResponse, IssueCertificateRequest, IssuedCertificate, KeyChangeResponse, KeyDetail,
    KeyHistory, KeyListing, KeyOutline, KeySearchPage, LeaderChange, LeaseRef, LeaseReport,
    LockReport, LogPage, LoginRequest, MemberProcess, MemberReport, Overview, OverviewEvent,
    PrefixDeletion, PutKeyRequest, RevisionTime, RevocationList, RevocationTarget,
    RevokeJoinTokenRequest, RevokeRequest, RotateCaRequest, SessionState, SettingReport, SetupLink,
    SetupLinkCheckRequest, SetupLinkCheckResponse, SetupRequest, SlowRequest, SnapshotSummary,
    StatusReport, StopBulkChangeRequest, StorageUsage, TailMessage, TrafficReport, UserChange,
    UsersResponse, WatchReport, events::EventList,
};

use super::docs::{events, file, json};
use super::openapi;
use super::rule::{RouteAccess, RouteRule, changes, reads};
use crate::applications::handlers as applications;
use crate::audit_log::{self, AuditQuery};
use crate::keys::revisions::{self, RevisionQuery};
use crate::keys::{bulk, changes, deletions, export, import, reads, search};
use crate::leases::LeasesQuery;
use crate::maintenance::handlers::PlansQuery;
use crate::maintenance::{self, snapshots};
use crate::metrics::history::{self, HistoryQuery};
use crate::metrics::overview;
use crate::metrics::timeline::{self, EventsQuery};
use crate::metrics::traffic::{self, TrafficQuery};
use crate::process_reports::{self, LogQuery};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::watches::{list, live_tail};
use crate::web::query::{
    AccessQuery, ExportQuery, ImportQuery, KeyQuery, KeysQuery, PrefixQuery, SearchQuery,
    TailQuery, ValueQuery,
};
use crate::web::response::json_response;
use crate::{backups, ca, health, leases, members, notifications, sessions, settings, users};
use RouteAccess::{Administrator, Public, Root, Session, SignedIn, User};

/// Returns the routes of the API, without the check of their access rules.
pub(super) fn router(console: Arc<ConsoleState>) -> Router {
    let mut api = Router::new();
    for rule in RULES {
        api = api.route(rule.path, (rule.handler)());
    }
    api.with_state(console)
}

fn openapi_document(console: &ConsoleState) -> Response {
    json_response(&openapi::document(RULES, console.gate.cookie_name()))
}

/// All routes of the API. A GET never changes data.
pub(crate) const RULES: &[RouteRule] = &[
    reads(
        "/admin/v1/openapi.json",
        SignedIn,
        || get(async |State(console): ConsoleStateExt| openapi_document(&console)),
        || file("This document", "application/json"),
    ),
    reads(
        "/admin/v1/session",
        Public,
        || get(sessions::session),
        || json::<SessionState>("Login state of the browser. Counts as session activity"),
    ),
    changes(
        "/admin/v1/login",
        Public,
        || post(sessions::sign_in),
        || json::<SessionState>("Signs in with name and password").body::<LoginRequest>(),
    ),
    changes(
        "/admin/v1/login/certificate",
        Public,
        || post(sessions::sign_in_by_certificate),
        || json::<SessionState>("Signs in as the user of the client certificate").body::<Empty>(),
    ),
    changes(
        "/admin/v1/setup/check",
        Public,
        || post(sessions::set_up_check),
        || {
            json::<SetupLinkCheckResponse>("Validates a setup link and returns its user")
                .body::<SetupLinkCheckRequest>()
        },
    ),
    changes(
        "/admin/v1/setup",
        Public,
        || post(sessions::set_up),
        || {
            json::<SessionState>("Sets a password with a setup link, and signs in")
                .body::<SetupRequest>()
        },
    ),
    changes(
        "/admin/v1/setup/links",
        Administrator,
        || post(sessions::create_setup_link),
        || {
            json::<SetupLink>("Creates a link that sets a console password")
                .body::<CreateSetupLinkRequest>()
        },
    ),
    changes(
        "/admin/v1/logout",
        Public,
        || post(sessions::sign_out),
        || json::<SessionState>("Signs out").body::<Empty>(),
    ),
    changes(
        "/admin/v1/password",
        Session,
        || post(sessions::change_password),
        || {
            json::<SessionState>("Changes the current user's password")
                .body::<ChangePasswordRequest>()
        },
    ),
    reads(
        "/admin/v1/audit",
        Root,
        || get(audit_log::list),
        || json::<AuditPage>("One page of the audit log, newest event first").query::<AuditQuery>(),
    ),
    reads(
        "/admin/v1/audit/export",
        Root,
        || get(audit_log::export),
        || file("All matching events of the audit log, as CSV", "text/csv").query::<AuditQuery>(),
    ),
    reads(
        "/admin/v1/ca",
        Root,
        || get(ca::status),
        || json::<CaResponse>("Cluster CA: certificates, revocations and join tokens"),
    ),
    changes(
        "/admin/v1/ca/tokens",
        Root,
        || post(ca::create_token),
        || json::<CreateJoinTokenResponse>("Creates a join token").body::<CreateJoinTokenRequest>(),
    ),
    changes(
        "/admin/v1/ca/tokens/revoke",
        Root,
        || post(ca::revoke_token),
        || json::<Empty>("Revokes a join token").body::<RevokeJoinTokenRequest>(),
    ),
    changes(
        "/admin/v1/ca/certificates",
        Root,
        || post(ca::issue),
        || {
            json::<IssuedCertificate>("Issues a client certificate")
                .body::<IssueCertificateRequest>()
        },
    ),
    reads(
        "/admin/v1/ca/browser-certificate",
        Root,
        || get(ca::browser_certificate),
        || json::<BrowserCertificate>("CA certificate that is valid only for the consoles' names"),
    ),
    reads(
        "/admin/v1/ca/crl",
        Root,
        || get(ca::revocation_list),
        || json::<RevocationList>("Certificate revocation list").query::<ca::CrlQuery>(),
    ),
    changes(
        "/admin/v1/ca/revoke",
        Root,
        || post(ca::revoke),
        || {
            json::<Empty>("Revokes a certificate or all certificates of a user")
                .body::<RevokeRequest>()
        },
    ),
    changes(
        "/admin/v1/ca/unrevoke",
        Root,
        || post(ca::unrevoke),
        || json::<Empty>("Undoes a revocation").body::<RevocationTarget>(),
    ),
    changes(
        "/admin/v1/ca/rotate",
        Root,
        || post(ca::rotate),
        || json::<Empty>("Rotates the root CA").body::<RotateCaRequest>(),
    ),
    reads(
        "/admin/v1/status",
        Root,
        || get(health::status),
        || json::<StatusReport>("Overview, backups and newly evaluated health checks"),
    ),
    reads(
        "/admin/v1/overview",
        SignedIn,
        || get(overview::overview),
        || json::<Overview>("State of the cluster and of this member"),
    ),
    reads(
        "/admin/v1/health",
        SignedIn,
        || get(health::list),
        || json::<Vec<HealthCheck>>("Health checks that are failing or unknown, most urgent first"),
    ),
    changes(
        "/admin/v1/health/dismiss",
        Root,
        || post(health::dismiss),
        || json::<Empty>("Dismisses or restores advice").body::<DismissAdviceRequest>(),
    ),
    reads(
        "/admin/v1/overview/stream",
        SignedIn,
        || get(overview::events),
        || events::<OverviewEvent>("State of the cluster, every second"),
    ),
    reads(
        "/admin/v1/metrics/history",
        SignedIn,
        || get(history::history),
        || json::<HistoryResponse>("Metrics history of all members").query::<HistoryQuery>(),
    ),
    reads(
        "/admin/v1/events",
        SignedIn,
        || get(timeline::list),
        || json::<EventList>("Timeline of events, newest first").query::<EventsQuery>(),
    ),
    reads(
        "/admin/v1/leader-changes",
        SignedIn,
        || get(timeline::leaders),
        || json::<Vec<LeaderChange>>("Leader changes with their reasons, newest first"),
    ),
    reads(
        "/admin/v1/disk/prefixes",
        SignedIn,
        || get(history::prefixes),
        || json::<StorageUsage>("Storage usage under a prefix").query::<PrefixQuery>(),
    ),
    reads(
        "/admin/v1/slow-requests",
        SignedIn,
        || get(history::slow),
        || json::<Vec<MemberReport<Vec<SlowRequest>>>>("Slow requests of each member"),
    ),
    reads(
        "/admin/v1/traffic",
        SignedIn,
        || get(traffic::traffic),
        || json::<TrafficReport>("Busiest clients and key prefixes").query::<TrafficQuery>(),
    ),
    reads(
        "/admin/v1/disk",
        SignedIn,
        || get(history::disk),
        || json::<Vec<MemberReport<DiskReport>>>("Disk usage of all members"),
    ),
    reads(
        "/admin/v1/members",
        Root,
        || get(members::list),
        || json::<Membership>("Members of the cluster"),
    ),
    reads(
        "/admin/v1/members/processes",
        SignedIn,
        || get(members::processes),
        || json::<Vec<MemberReport<MemberProcess>>>("Version and uptime of all members"),
    ),
    changes(
        "/admin/v1/members/add",
        Root,
        || post(members::add),
        || {
            json::<AddedMember>("Adds a member to a cluster without the cluster CA")
                .body::<AddMemberRequest>()
        },
    ),
    changes(
        "/admin/v1/members/replace",
        Root,
        || post(members::replace),
        || {
            json::<AddedMember>("Replaces a member of a cluster without the cluster CA")
                .body::<MemberUrlsRequest>()
        },
    ),
    changes(
        "/admin/v1/members/update",
        Root,
        || post(members::update),
        || json::<Empty>("Sets the peer URLs of a member").body::<MemberUrlsRequest>(),
    ),
    changes(
        "/admin/v1/members/relocate",
        Root,
        || post(members::relocate),
        || {
            json::<Vec<MemberAddress>>("Connects to members at new addresses, without a quorum")
                .body::<RelocateRequest>()
        },
    ),
    changes(
        "/admin/v1/members/admit",
        Root,
        || post(members::admit),
        || {
            json::<Empty>("Lets a fleet host join again after its removal")
                .body::<AdmitHostRequest>()
        },
    ),
    changes(
        "/admin/v1/members/promote",
        Root,
        || post(members::promote),
        || json::<Empty>("Promotes a learner to voter").body::<ChangeMemberRequest>(),
    ),
    changes(
        "/admin/v1/members/remove",
        Root,
        || post(members::remove),
        || json::<Empty>("Removes a member permanently").body::<ChangeMemberRequest>(),
    ),
    reads(
        "/admin/v1/members/lockout/review",
        Root,
        || get(members::lockout_review),
        || {
            json::<LockoutReview>("All that has access, to be confirmed for a lockout")
                .query::<members::ReviewQuery>()
        },
    ),
    changes(
        "/admin/v1/members/lockout",
        Root,
        || post(members::lock_out),
        || {
            json::<LockoutReport>("Removes a compromised member, and replaces all keys")
                .body::<LockoutRequest>()
        },
    ),
    changes(
        "/admin/v1/members/lockout/dismiss",
        Root,
        || post(members::dismiss_lockout),
        || json::<Empty>("Ends the health check of the last lockout").body::<Empty>(),
    ),
    changes(
        "/admin/v1/members/transfer-leadership",
        Root,
        || post(members::transfer_leadership),
        || json::<Empty>("Transfers leadership to a member").body::<ChangeMemberRequest>(),
    ),
    reads(
        "/admin/v1/upgrade",
        Root,
        || get(members::upgrade_plan),
        || json::<UpgradePlan>("Installed binary and health of each member, in restart order"),
    ),
    changes(
        "/admin/v1/upgrade/restart",
        Root,
        || post(members::restart),
        || {
            json::<Empty>("Restarts the next member of a rolling upgrade")
                .body::<RestartMemberRequest>()
        },
    ),
    changes(
        "/admin/v1/upgrade/finalize",
        Root,
        || post(members::finalize_upgrade),
        || {
            json::<FinalizedUpgrade>("Raises the feature level, which prevents a rollback")
                .body::<Empty>()
        },
    ),
    reads(
        "/admin/v1/config",
        Root,
        || get(settings::list),
        || json::<ClusterConfig>("Cluster settings, without the values of secrets"),
    ),
    changes(
        "/admin/v1/config",
        Root,
        || post(settings::change),
        || {
            json::<Empty>("Changes cluster settings, if all reachable members can apply them")
                .body::<UpdateConfigRequest>()
        },
    ),
    reads(
        "/admin/v1/settings",
        Root,
        || get(process_reports::settings),
        || json::<Vec<MemberReport<Vec<SettingReport>>>>("Effective settings of all members"),
    ),
    reads(
        "/admin/v1/backups",
        Root,
        || get(process_reports::backups),
        || json::<Vec<MemberReport<Vec<BackupReport>>>>("Backup status of each member"),
    ),
    reads(
        "/admin/v1/backups/overview",
        Root,
        || get(backups::handlers::overview),
        || json::<BackupOverview>("Backup settings, restorable ranges and snapshots"),
    ),
    changes(
        "/admin/v1/backups/test",
        Root,
        || post(backups::handlers::test),
        || {
            json::<Vec<BackupTestResult>>("Tests a backup target on the members")
                .body::<BackupTestRequest>()
        },
    ),
    changes(
        "/admin/v1/backups/recovery-key",
        Root,
        || post(backups::handlers::recovery_key),
        || json::<NewRecoveryKey>("Generates a recovery key, without storing it").body::<Empty>(),
    ),
    changes(
        "/admin/v1/backups/snapshot",
        Root,
        || post(backups::handlers::snapshot),
        || json::<Empty>("Requests a backup snapshot").body::<Empty>(),
    ),
    reads(
        "/admin/v1/backups/download",
        Root,
        || get(backups::handlers::download),
        || {
            file(
                "Snapshot from the backup target",
                "application/octet-stream",
            )
            .query::<backups::handlers::DownloadQuery>()
        },
    ),
    changes(
        "/admin/v1/backups/view",
        Root,
        || post(backups::browse::open),
        || {
            json::<BackupViewRef>("Starts opening the backups at a time or revision")
                .body::<OpenBackupRequest>()
        },
    ),
    reads(
        "/admin/v1/backups/view",
        Root,
        || get(backups::browse::status),
        || {
            json::<BackupViewStatus>("Progress of opening a backup")
                .query::<backups::browse::ViewQuery>()
        },
    ),
    changes(
        "/admin/v1/backups/view/close",
        Root,
        || post(backups::browse::close),
        || json::<Empty>("Closes an open backup").body::<BackupViewRef>(),
    ),
    reads(
        "/admin/v1/backups/keys",
        Root,
        || get(backups::browse::list),
        || {
            json::<BackupListing>("One page of folders and keys in an open backup")
                .query::<backups::browse::ListQuery>()
        },
    ),
    changes(
        "/admin/v1/backups/restore/preview",
        Root,
        || post(backups::restore::preview),
        || {
            json::<RestorePreview>("Compares keys in an open backup with the store")
                .body::<RestoreKeysRequest>()
        },
    ),
    changes(
        "/admin/v1/backups/restore",
        Root,
        || post(backups::restore::start),
        || {
            json::<Option<BulkChange>>("Restores a key or prefix from an open backup")
                .body::<RestoreKeysRequest>()
        },
    ),
    reads(
        "/admin/v1/logs",
        Root,
        || get(process_reports::log),
        || {
            json::<Vec<MemberReport<LogPage>>>("Recent log lines of the members")
                .query::<LogQuery>()
        },
    ),
    reads(
        "/admin/v1/notifications",
        Root,
        || get(notifications::list),
        || json::<NotificationsResponse>("Notification channels and history"),
    ),
    changes(
        "/admin/v1/notifications/channels",
        Root,
        || post(notifications::save),
        || {
            json::<SavedChannel>("Adds or replaces a notification channel")
                .body::<SaveChannelRequest>()
        },
    ),
    changes(
        "/admin/v1/notifications/channels/remove",
        Root,
        || post(notifications::remove),
        || json::<Empty>("Removes a notification channel").body::<ChannelRef>(),
    ),
    changes(
        "/admin/v1/notifications/channels/test",
        Root,
        || post(notifications::test),
        || json::<Empty>("Sends a test notification").body::<ChannelRef>(),
    ),
    changes(
        "/admin/v1/notifications/channels/test-draft",
        Root,
        || post(notifications::test_draft),
        || {
            json::<Empty>("Sends a test notification to an unsaved channel")
                .body::<SaveChannelRequest>()
        },
    ),
    reads(
        "/admin/v1/compactions",
        Root,
        || get(maintenance::handlers::plans),
        || json::<Vec<CompactionPlan>>("Previews of possible compactions").query::<PlansQuery>(),
    ),
    changes(
        "/admin/v1/compactions",
        Root,
        || post(maintenance::handlers::compact),
        || json::<Empty>("Compacts the history").body::<CompactRequest>(),
    ),
    changes(
        "/admin/v1/alarms/clear",
        Root,
        || post(maintenance::handlers::clear_alarm),
        || json::<Empty>("Clears an alarm").body::<Alarm>(),
    ),
    reads(
        "/admin/v1/snapshot",
        Root,
        || get(snapshots::download),
        || {
            file(
                "Snapshot of the store in etcd's file format",
                "application/octet-stream",
            )
        },
    ),
    changes(
        "/admin/v1/snapshot/verify",
        Root,
        || post(snapshots::check),
        || json::<SnapshotSummary>("Verifies a snapshot file").upload(),
    ),
    reads(
        "/admin/v1/keys",
        SignedIn,
        || get(reads::keys),
        || json::<KeyListing>("One page of folders and keys").query::<KeysQuery>(),
    ),
    reads(
        "/admin/v1/keys/search",
        SignedIn,
        || get(search::search),
        || json::<KeySearchPage>("One page of search results").query::<SearchQuery>(),
    ),
    reads(
        "/admin/v1/keys/outline",
        SignedIn,
        || get(search::outline),
        || {
            json::<KeyOutline>("Size of a listing, and cursors for seeking in it")
                .query::<KeysQuery>()
        },
    ),
    reads(
        "/admin/v1/keys/revision",
        SignedIn,
        || get(revisions::revision),
        || {
            json::<RevisionTime>("Revision at a time, or time of a revision")
                .query::<RevisionQuery>()
        },
    ),
    reads(
        "/admin/v1/keys/export",
        SignedIn,
        || get(export::export),
        || {
            file(
                "Keys and values under a prefix, as JSON Lines or YAML. Audited if it includes masked values",
                "application/x-ndjson",
            )
            .query::<ExportQuery>()
        },
    ),
    reads(
        "/admin/v1/keys/bulk",
        SignedIn,
        || get(bulk::status),
        || json::<Option<BulkChange>>("Latest bulk operation on this member"),
    ),
    changes(
        "/admin/v1/keys/bulk/stop",
        User,
        || post(bulk::stop),
        || json::<Option<BulkChange>>("Stops a bulk operation").body::<StopBulkChangeRequest>(),
    ),
    changes(
        "/admin/v1/keys/delete",
        User,
        || post(bulk::delete),
        || json::<Option<BulkChange>>("Deletes the keys with a prefix").body::<BulkChangeRequest>(),
    ),
    reads(
        "/admin/v1/keys/deletions",
        SignedIn,
        || get(deletions::deletions),
        || json::<Vec<PrefixDeletion>>("Large deletions that were not undone, newest first"),
    ),
    changes(
        "/admin/v1/keys/restore",
        User,
        || post(bulk::restore),
        || {
            json::<Option<BulkChange>>("Restores the keys with a prefix from an earlier revision")
                .body::<BulkChangeRequest>()
        },
    ),
    changes(
        "/admin/v1/keys/import",
        User,
        || post(import::import),
        || {
            json::<Option<BulkChange>>("Compares a file of keys with the store, or imports it")
                .query::<ImportQuery>()
                .upload()
        },
    ),
    reads(
        "/admin/v1/key",
        SignedIn,
        || get(reads::key),
        || {
            json::<Option<KeyDetail>>("One key with its value, or null if it does not exist")
                .query::<ValueQuery>()
        },
    ),
    changes(
        "/admin/v1/key",
        User,
        || post(changes::put),
        || {
            json::<KeyChangeResponse>("Writes a key unless it was modified since it was read")
                .body::<PutKeyRequest>()
        },
    ),
    changes(
        "/admin/v1/key/delete",
        User,
        || post(changes::delete),
        || {
            json::<KeyChangeResponse>("Deletes a key unless it was modified since it was read")
                .body::<DeleteKeyRequest>()
        },
    ),
    reads(
        "/admin/v1/key/value",
        SignedIn,
        || get(reads::value),
        || file("Full value of a key", "application/octet-stream").query::<ValueQuery>(),
    ),
    reads(
        "/admin/v1/key/history",
        SignedIn,
        || get(reads::history),
        || json::<KeyHistory>("Revisions of a key").query::<KeyQuery>(),
    ),
    reads(
        "/admin/v1/leases",
        SignedIn,
        || get(leases::list),
        || json::<LeaseReport>("Leases with their keys and clients").query::<LeasesQuery>(),
    ),
    changes(
        "/admin/v1/leases/grant",
        User,
        || post(leases::grant),
        || json::<LeaseRef>("Grants a lease").body::<GrantLeaseRequest>(),
    ),
    changes(
        "/admin/v1/leases/renew",
        User,
        || post(leases::keep_alive),
        || json::<Empty>("Renews a lease once").body::<LeaseRef>(),
    ),
    changes(
        "/admin/v1/leases/revoke",
        User,
        || post(leases::revoke),
        || json::<Empty>("Revokes a lease and deletes its keys").body::<LeaseRef>(),
    ),
    reads(
        "/admin/v1/locks",
        SignedIn,
        || get(leases::locks),
        || json::<LockReport>("Locks and elections with their queues"),
    ),
    reads(
        "/admin/v1/users",
        Root,
        || get(users::list),
        || json::<UsersResponse>("Users and roles"),
    ),
    reads(
        "/admin/v1/users/access",
        Root,
        || get(users::access),
        || {
            json::<AccessResponse>("Explains whether a user may read and write keys")
                .query::<AccessQuery>()
        },
    ),
    changes(
        "/admin/v1/users/change",
        Root,
        || post(users::change),
        || json::<Empty>("Changes users, roles or authentication").body::<UserChange>(),
    ),
    reads(
        "/admin/v1/applications",
        Root,
        || get(applications::list),
        || json::<ApplicationsResponse>("Applications with their access, credentials and denials"),
    ),
    changes(
        "/admin/v1/applications",
        Root,
        || post(applications::create),
        || {
            json::<ApplicationCredentials>("Creates an application's user, role and credentials")
                .body::<CreateApplicationRequest>()
        },
    ),
    changes(
        "/admin/v1/applications/grant",
        Root,
        || post(applications::grant),
        || {
            json::<Empty>(
                "Creates an application without credentials, unless it exists with the same access",
            )
            .body::<GrantAccessRequest>()
        },
    ),
    changes(
        "/admin/v1/applications/access",
        Root,
        || post(applications::update_access),
        || {
            json::<Empty>("Changes the keys that an application may access")
                .body::<UpdateAccessRequest>()
        },
    ),
    changes(
        "/admin/v1/applications/credentials",
        Root,
        || post(applications::reissue),
        || {
            json::<ApplicationCredentials>("Issues new credentials for an application")
                .body::<ReissueCredentialsRequest>()
        },
    ),
    changes(
        "/admin/v1/applications/delete",
        Root,
        || post(applications::delete),
        || {
            json::<Empty>("Deletes an application and revokes its certificates")
                .body::<DeleteApplicationRequest>()
        },
    ),
    reads(
        "/admin/v1/setup/progress",
        Root,
        || get(applications::setup_progress),
        || json::<SetupProgress>("Completed steps of setting up the cluster"),
    ),
    reads(
        "/admin/v1/recovery",
        Root,
        || get(members::recovery_plan),
        || json::<RecoveryPlan>("Options and commands for a cluster without a quorum"),
    ),
    reads(
        "/admin/v1/watches",
        SignedIn,
        || get(list::list),
        || json::<Vec<MemberReport<WatchReport>>>("Watches of all clients"),
    ),
    changes(
        "/admin/v1/watches/cancel",
        Root,
        || post(list::cancel),
        || json::<Empty>("Cancels a watch").body::<CancelWatchRequest>(),
    ),
    reads(
        "/admin/v1/watches/tail",
        SignedIn,
        || get(live_tail::tail),
        || events::<TailMessage>("Live changes to a key or prefix").query::<TailQuery>(),
    ),
];
