//! All endpoints of the admin API. Their access rules and handlers are in the route table of `admin-http`.

use crate::access_list::{AcceptCredentialsRequest, AccessList};
use crate::applications::{
    ApplicationCredentials, ApplicationsResponse, CreateApplicationRequest,
    DeleteApplicationRequest, GrantAccessRequest, ReissueCredentialsRequest, SetupProgress,
    UpdateAccessRequest,
};
use crate::availability::Availability;
use crate::backups::{
    BackupListing, BackupOverview, BackupTestRequest, BackupTestResult, BackupViewRef,
    BackupViewStatus, NewRecoveryKey, OpenBackupRequest,
};
use crate::changes::{ChangeCheck, ChangeDetail, ChangeList};
use crate::deliveries::Deliveries;
use crate::endpoint::{Download, Endpoint, Events, Input, Route, endpoints};
use crate::events::EventList;
use crate::health::{DismissAdviceRequest, HealthCheck};
use crate::instances::DismissInstanceRequest;
use crate::lockout::{LockoutReport, LockoutRequest, LockoutReview};
use crate::members::{
    AddMemberRequest, AddedMember, AdmitHostRequest, MemberAddress, MemberUrlsRequest, Membership,
    RelocateRequest, RemovedMember,
};
use crate::notifications::{ChannelRef, NotificationsResponse, SaveChannelRequest, SavedChannel};
use crate::plan::{ApplyPlanRequest, KeyPlan, PlanRequest};
use crate::queries::{
    AccessQuery, AuditQuery, BackupFileQuery, BackupKeysQuery, BackupViewQuery, BulkChangeQuery,
    ChangeCheckQuery, ChangeQuery, ChangesQuery, CompactionQuery, CrlQuery, EventsQuery,
    ExportAuditQuery, ExportQuery, HistoryQuery, ImportQuery, KeyQuery, KeysQuery, LeasesQuery,
    LogQuery, PrefixQuery, ReviewQuery, RevisionQuery, SearchQuery, SessionQuery, TrafficQuery,
    ValueQuery,
};
use crate::recovery::RecoveryPlan;
use crate::settings::{ClusterConfig, UpdateConfigRequest};
use crate::upgrade::{FinalizedUpgrade, RestartMemberRequest, UpgradePlan};
use crate::{
    AccessResponse, Alarm, BrowserCertificate, BulkChange, BulkChangeRequest, CaResponse,
    CancelWatchRequest, ChangeMemberRequest, ChangePasswordRequest, CompactRequest, CompactionPlan,
    CreateJoinTokenRequest, CreateJoinTokenResponse, CreateSetupLinkRequest, DeleteKeyRequest,
    DiskReport, Empty, GrantLeaseRequest, HistoryResponse, IssueCertificateRequest,
    IssuedCertificate, KeyChangeResponse, KeyDetail, KeyHistory, KeyListing, KeyOutline,
    KeySearchPage, LeaderChange, LeaseRef, LeaseReport, LockReport, LogPage, LoginRequest,
    MemberProcess, MemberReport, Overview, OverviewEvent, PrefixDeletion, PutKeyRequest,
    RevisionTime, RevocationList, RevocationTarget, RevokeJoinTokenRequest, RevokeRequest,
    RotateCaRequest, SessionState, SettingReport, SetupLink, SetupLinkCheckRequest,
    SetupLinkCheckResponse, SetupRequest, SlowRequest, StatusReport, StopBulkChangeRequest,
    StorageUsage, TrafficReport, UserChange, UsersResponse, WatchReport,
};

/// The member may have to wait for a remote backup target, or for a copy of unsaved changes.
const BACKUP_TIMEOUT_S: u64 = 300;
/// A plan compares all selected keys before it responds.
const PLAN_TIMEOUT_S: u64 = 600;
/// The response follows the last key of the file.
const IMPORT_TIMEOUT_S: u64 = 3600;

endpoints! {
    // Sessions
    /// OpenAPI description of this API
    GetOpenApiDocument: Get "/openapi.json" (Empty) -> Download, media_type("application/json"), compressed;
    /// Login state of the browser. Counts as session activity, unless it is passive
    GetSession: Get "/session" (SessionQuery) -> SessionState;
    /// Signs in with name and password
    SignIn: Post "/login" (LoginRequest) -> SessionState;
    /// Signs in as the user of the client certificate
    SignInByCertificate: Post "/login/certificate" (Empty) -> SessionState;
    /// Validates a setup link and returns its user
    CheckSetupLink: Post "/setup/check" (SetupLinkCheckRequest) -> SetupLinkCheckResponse;
    /// Sets a password with a setup link, and signs in
    CompleteSetup: Post "/setup" (SetupRequest) -> SessionState;
    /// Creates a link that sets a console password
    CreateSetupLink: Post "/setup/links" (CreateSetupLinkRequest) -> SetupLink;
    /// Signs out
    SignOut: Post "/logout" (Empty) -> SessionState;
    /// Changes the current user's password
    ChangePassword: Post "/password" (ChangePasswordRequest) -> SessionState;

    // Audit log
    /// All matching events of the audit log, as CSV
    ExportAuditEvents: Get "/audit/export" (AuditQuery) -> Download, media_type("text/csv"), compressed;

    // Cluster CA
    /// Cluster CA: certificates, revocations and join tokens
    GetCa: Get "/ca" (Empty) -> CaResponse;
    /// Creates a join token
    CreateJoinToken: Post "/ca/tokens" (CreateJoinTokenRequest) -> CreateJoinTokenResponse;
    /// Revokes a join token
    RevokeJoinToken: Post "/ca/tokens/revoke" (RevokeJoinTokenRequest) -> Empty;
    /// Issues a client certificate
    IssueCertificate: Post "/ca/certificates" (IssueCertificateRequest) -> IssuedCertificate;
    /// CA certificate that is valid only for the consoles' names
    GetBrowserCertificate: Get "/ca/browser-certificate" (Empty) -> BrowserCertificate;
    /// Certificate revocation list
    GetRevocationList: Get "/ca/crl" (CrlQuery) -> RevocationList;
    /// Revokes a certificate or all certificates of a user
    Revoke: Post "/ca/revoke" (RevokeRequest) -> Empty;
    /// Undoes a revocation
    Unrevoke: Post "/ca/unrevoke" (RevocationTarget) -> Empty;
    /// Rotates the root CA
    RotateCa: Post "/ca/rotate" (RotateCaRequest) -> Empty;

    // Health and metrics
    /// Overview, backups and newly evaluated health checks
    GetStatus: Get "/status" (Empty) -> StatusReport;
    /// State of the cluster and of this member
    GetOverview: Get "/overview" (Empty) -> Overview;
    /// Health checks that are failing or unknown, most urgent first
    ListHealthChecks: Get "/health" (Empty) -> Vec<HealthCheck>;
    /// Dismisses or restores advice
    DismissAdvice: Post "/health/dismiss" (DismissAdviceRequest) -> Empty;
    /// State of the cluster, every second
    StreamOverview: Get "/overview/stream" (Empty) -> Events<OverviewEvent>;
    /// Metrics history of all members
    GetMetricsHistory: Get "/metrics/history" (HistoryQuery) -> HistoryResponse, compressed;
    /// Timeline of events, newest first
    ListEvents: Get "/events" (EventsQuery) -> EventList, compressed;
    /// Leader changes with their reasons, newest first
    ListLeaderChanges: Get "/leader-changes" (Empty) -> Vec<LeaderChange>, compressed;
    /// Outages of the cluster and downtime of its hosts in the last 14 days
    GetAvailability: Get "/availability" (Empty) -> Availability, compressed;
    /// Storage usage under a prefix
    GetStorageUsage: Get "/disk/prefixes" (PrefixQuery) -> StorageUsage, compressed;
    /// Slow requests of each member
    ListSlowRequests: Get "/slow-requests" (Empty) -> Vec<MemberReport<Vec<SlowRequest>>>, compressed;
    /// Busiest clients and key prefixes
    GetTraffic: Get "/traffic" (TrafficQuery) -> TrafficReport, compressed;
    /// Disk usage of all members
    ListDisks: Get "/disk" (Empty) -> Vec<MemberReport<DiskReport>>;
    /// Recent log lines of the members
    ListLogLines: Get "/logs" (LogQuery) -> Vec<MemberReport<LogPage>>, compressed;
    /// Archive for a support request, without keys, values or secrets
    DownloadSupportBundle: Get "/support-bundle" (Empty) -> Download, media_type("application/gzip");

    // Members
    /// Members of the cluster
    ListMembers: Get "/members" (Empty) -> Membership;
    /// Version and uptime of all members
    ListProcesses: Get "/members/processes" (Empty) -> Vec<MemberReport<MemberProcess>>;
    /// Adds a member to a cluster without the cluster CA
    AddMember: Post "/members/add" (AddMemberRequest) -> AddedMember;
    /// Replaces a member of a cluster without the cluster CA
    ReplaceMember: Post "/members/replace" (MemberUrlsRequest) -> AddedMember, timeout_s(BACKUP_TIMEOUT_S);
    /// Sets the peer URLs of a member
    UpdateMember: Post "/members/update" (MemberUrlsRequest) -> Empty;
    /// Connects to members at new addresses, without a quorum
    RelocateMembers: Post "/members/relocate" (RelocateRequest) -> Vec<MemberAddress>;
    /// Lets a declared host join again after its removal
    AdmitHost: Post "/members/admit" (AdmitHostRequest) -> Empty;
    /// Promotes a learner to voter
    PromoteMember: Post "/members/promote" (ChangeMemberRequest) -> Empty;
    /// Removes a member permanently
    RemoveMember: Post "/members/remove" (ChangeMemberRequest) -> RemovedMember, timeout_s(BACKUP_TIMEOUT_S);
    /// All that has access, to be confirmed for a lockout
    ReviewLockout: Get "/members/lockout/review" (ReviewQuery) -> LockoutReview;
    /// Removes a compromised member, and replaces all keys
    LockOut: Post "/members/lockout" (LockoutRequest) -> LockoutReport;
    /// Ends the health check of the last lockout
    DismissLockout: Post "/members/lockout/dismiss" (Empty) -> Empty;
    /// Transfers leadership to a member
    TransferLeadership: Post "/members/transfer-leadership" (ChangeMemberRequest) -> Empty;
    /// Installed binary and health of each member, in restart order
    GetUpgradePlan: Get "/upgrade" (Empty) -> UpgradePlan;
    /// Restarts the next member of a rolling upgrade, or any member with the same binary
    RestartMember: Post "/upgrade/restart" (RestartMemberRequest) -> Empty;
    /// Raises the feature level, which prevents a rollback
    FinalizeUpgrade: Post "/upgrade/finalize" (Empty) -> FinalizedUpgrade;
    /// Options and commands for a cluster without a quorum
    GetRecoveryPlan: Get "/recovery" (Empty) -> RecoveryPlan;
    /// Consents to a new cluster although there was an earlier one. Served only while a host waits for the other declared hosts
    StartEmpty: Post "/formation/start-empty" (Empty) -> Empty;

    // Settings
    /// Cluster settings, without the values of secrets
    GetConfig: Get "/config" (Empty) -> ClusterConfig;
    /// Changes cluster settings, if all reachable members can apply them
    UpdateConfig: Post "/config" (UpdateConfigRequest) -> Empty;
    /// Effective settings of all members
    ListSettings: Get "/settings" (Empty) -> Vec<MemberReport<Vec<SettingReport>>>, compressed;
    /// Completed steps of setting up the cluster
    GetSetupProgress: Get "/setup/progress" (Empty) -> SetupProgress;

    // Backups
    /// Backup settings, restorable ranges and snapshots
    GetBackupOverview: Get "/backups/overview" (Empty) -> BackupOverview, timeout_s(BACKUP_TIMEOUT_S);
    /// Tests a backup target on the members
    TestBackupTarget: Post "/backups/test" (BackupTestRequest) -> Vec<BackupTestResult>, timeout_s(BACKUP_TIMEOUT_S);
    /// Generates a recovery key, without storing it
    GenerateRecoveryKey: Post "/backups/recovery-key" (Empty) -> NewRecoveryKey, timeout_s(BACKUP_TIMEOUT_S);
    /// Requests a backup snapshot
    RequestBackup: Post "/backups/snapshot" (Empty) -> Empty, timeout_s(BACKUP_TIMEOUT_S);
    /// Snapshot from the backup target
    DownloadBackup: Get "/backups/download" (BackupFileQuery) -> Download, timeout_s(BACKUP_TIMEOUT_S);
    /// Finds a time or a revision in the backups
    OpenBackup: Post "/backups/view" (OpenBackupRequest) -> BackupViewRef, timeout_s(BACKUP_TIMEOUT_S);
    /// Revision of a view of the backups
    GetBackupView: Get "/backups/view" (BackupViewQuery) -> BackupViewStatus, timeout_s(BACKUP_TIMEOUT_S);
    /// Frees the files that were read for a view of the backups
    CloseBackup: Post "/backups/view/close" (BackupViewRef) -> Empty, timeout_s(BACKUP_TIMEOUT_S);
    /// One page of folders and keys in a view of the backups, including deleted ones
    ListBackupKeys: Get "/backups/keys" (BackupKeysQuery) -> BackupListing, timeout_s(PLAN_TIMEOUT_S);

    // Notifications
    /// Notification channels and history
    ListNotifications: Get "/notifications" (Empty) -> NotificationsResponse;
    /// Adds or replaces a notification channel
    SaveChannel: Post "/notifications/channels" (SaveChannelRequest) -> SavedChannel;
    /// Removes a notification channel
    RemoveChannel: Post "/notifications/channels/remove" (ChannelRef) -> Empty;
    /// Sends a test notification
    TestChannel: Post "/notifications/channels/test" (ChannelRef) -> Empty;
    /// Sends a test notification to an unsaved channel
    TestChannelDraft: Post "/notifications/channels/test-draft" (SaveChannelRequest) -> Empty;

    // Maintenance
    /// Previews of possible compactions
    PlanCompactions: Get "/compactions" (CompactionQuery) -> Vec<CompactionPlan>;
    /// Compacts the history
    Compact: Post "/compactions" (CompactRequest) -> Empty;
    /// Clears an alarm
    ClearAlarm: Post "/alarms/clear" (Alarm) -> Empty;
    /// Snapshot of the store in etcd's file format
    DownloadSnapshot: Get "/snapshot" (Empty) -> Download;

    // Keys
    /// One page of folders and keys
    ListKeys: Get "/keys" (KeysQuery) -> KeyListing;
    /// One page of search results
    SearchKeys: Get "/keys/search" (SearchQuery) -> KeySearchPage;
    /// Size of a listing, and cursors for seeking in it
    GetKeyOutline: Get "/keys/outline" (KeysQuery) -> KeyOutline;
    /// Revision at a time, or time of a revision
    FindRevision: Get "/keys/revision" (RevisionQuery) -> RevisionTime, timeout_s(PLAN_TIMEOUT_S);
    /// Keys and values under a prefix, as JSON Lines or YAML. Audited if it includes masked values
    ExportKeys: Get "/keys/export" (ExportQuery) -> Download, media_type("application/x-ndjson");
    /// Audits a file exporter's read of a prefix through etcd's API, if that includes masked values
    AuditExport: Get "/keys/export/audit" (ExportAuditQuery) -> Empty;
    /// Latest bulk operation on this member
    GetBulkChange: Get "/keys/bulk" (BulkChangeQuery) -> Option<BulkChange>;
    /// Stops a bulk operation
    StopBulkChange: Post "/keys/bulk/stop" (StopBulkChangeRequest) -> Option<BulkChange>;
    /// Deletes the keys with a prefix
    DeletePrefix: Post "/keys/delete" (BulkChangeRequest) -> Option<BulkChange>;
    /// Large deletions that were not undone, newest first
    ListDeletions: Get "/keys/deletions" (Empty) -> Vec<PrefixDeletion>;
    /// Compares keys with a past revision, a backup or other keys, and returns the writes that would make them equal
    PlanKeys: Post "/keys/plan" (PlanRequest) -> KeyPlan, timeout_s(PLAN_TIMEOUT_S);
    /// Starts applying a plan, as a bulk operation
    ApplyPlan: Post "/keys/apply" (ApplyPlanRequest) -> Option<BulkChange>, timeout_s(PLAN_TIMEOUT_S);
    /// Compares a file of keys with the store, or imports it
    ImportKeys: Upload "/keys/import" (ImportQuery) -> Option<BulkChange>, timeout_s(IMPORT_TIMEOUT_S);
    /// Who changed the keys under a prefix, newest first
    ListChanges: Get "/keys/changes" (ChangesQuery) -> ChangeList, timeout_s(PLAN_TIMEOUT_S), compressed;
    /// One entry of the changes, with its values before and after
    GetChange: Get "/keys/changes/entry" (ChangeQuery) -> ChangeDetail, timeout_s(PLAN_TIMEOUT_S);
    /// Whether keys under a prefix have changed after a revision
    CheckChanges: Get "/keys/changes/check" (ChangeCheckQuery) -> ChangeCheck;
    /// One key with its value, or null if it does not exist
    GetKey: Get "/key" (ValueQuery) -> Option<KeyDetail>, timeout_s(PLAN_TIMEOUT_S);
    /// Writes a key unless it was modified since it was read
    PutKey: Post "/key" (PutKeyRequest) -> KeyChangeResponse;
    /// Deletes a key unless it was modified since it was read
    DeleteKey: Post "/key/delete" (DeleteKeyRequest) -> KeyChangeResponse;
    /// Full value of a key
    DownloadValue: Get "/key/value" (ValueQuery) -> Download;
    /// Revisions of a key
    GetKeyHistory: Get "/key/history" (KeyQuery) -> KeyHistory, timeout_s(PLAN_TIMEOUT_S);

    // Leases and watches
    /// Leases with their keys and clients
    ListLeases: Get "/leases" (LeasesQuery) -> LeaseReport;
    /// Grants a lease
    GrantLease: Post "/leases/grant" (GrantLeaseRequest) -> LeaseRef;
    /// Revokes a lease and deletes its keys
    RevokeLease: Post "/leases/revoke" (LeaseRef) -> Empty;
    /// Locks and elections with their queues
    ListLocks: Get "/locks" (Empty) -> LockReport;
    /// Watches of all clients
    ListWatches: Get "/watches" (Empty) -> Vec<MemberReport<WatchReport>>, compressed;
    /// The instances that watch each key or range, and how far its changes were delivered to them
    ListDeliveries: Get "/watches/deliveries" (Empty) -> Deliveries, compressed;
    /// Cancels a watch
    CancelWatch: Post "/watches/cancel" (CancelWatchRequest) -> Empty;

    // Users and applications
    /// Everyone who can get in, with their rights and credentials
    ListAccess: Get "/access" (Empty) -> AccessList, compressed;
    /// Adds withheld or unrecorded credentials to the list of those that get in
    AcceptCredentials: Post "/access/accept" (AcceptCredentialsRequest) -> Empty;
    /// Users and roles
    ListUsers: Get "/users" (Empty) -> UsersResponse;
    /// Explains whether a user may read and write keys
    ExplainAccess: Get "/users/access" (AccessQuery) -> AccessResponse;
    /// Changes users, roles or authentication
    ChangeUsers: Post "/users/change" (UserChange) -> Empty;
    /// Applications with their access, credentials and instances
    ListApplications: Get "/applications" (Empty) -> ApplicationsResponse;
    /// Creates an application's user, role and credentials
    CreateApplication: Post "/applications" (CreateApplicationRequest) -> ApplicationCredentials;
    /// Creates an application without credentials, unless it exists with the same access
    GrantApplicationAccess: Post "/applications/grant" (GrantAccessRequest) -> Empty;
    /// Changes the keys that an application may access
    UpdateApplicationAccess: Post "/applications/access" (UpdateAccessRequest) -> Empty;
    /// Issues new credentials for an application, or a certificate for an observer
    ReissueCredentials: Post "/applications/credentials" (ReissueCredentialsRequest) -> ApplicationCredentials;
    /// Dismisses or restores the warning about a failing instance
    DismissInstance: Post "/applications/dismiss" (DismissInstanceRequest) -> Empty;
    /// Deletes an application and revokes its certificates
    DeleteApplication: Post "/applications/delete" (DeleteApplicationRequest) -> Empty;
}
