//! The admin API, shared by the server, the browser and the command line. Start reading at [`endpoints`].
//!
//! Contains the endpoints, serde types, the encoding of byte strings, and the texts that the console and the command line share
//! (formatted numbers, the health summary, explanations). The crate builds for the server and for wasm32. IDs are
//! hexadecimal strings, because JSON readers may round large integers. Keys and values are base64, with the text in
//! addition if they are valid UTF-8.
//!
//! Use serde's `tag`, `flatten` and `untagged` only on small types: they duplicate the deserialization code of the
//! contained types in the WebAssembly binary.

#![warn(missing_docs)]

pub mod access_list;
mod assessment;
pub mod availability;
pub mod backups;
pub mod base64;
mod bulk;
mod byte_string;
mod ca;
pub mod deliveries;
mod endpoint;
pub mod endpoints;
mod error;
mod event;
pub mod format;
mod health_check;
mod health_summary;
mod history;
mod keys;
mod leases;
pub mod lockout;
mod log;
mod login;
mod maintenance;
mod member_report;
pub mod members;
pub mod notifications;
mod observer;
mod overview;
pub mod queries;
mod secret;
pub mod settings;
mod status;
mod users;
mod verdict;
mod watches;
mod workflows;

pub use assessment::explain;
pub use assessment::health;
pub use assessment::quorum;
pub use assessment::slowness;
pub use assessment::space;
pub use backups::BackupReport;
pub use bulk::{
    BulkChange, BulkChangeKind, BulkChangeRequest, BulkChangeState, PrefixDeletion,
    StopBulkChangeRequest,
};
pub use byte_string::ByteString;
pub use ca::{
    BrowserCertificate, CaResponse, CertificateIssuer, CertificateKind, CertificateState,
    CertificateSummary, ClusterCaStatus, CreateJoinTokenRequest, CreateJoinTokenResponse,
    IssueCertificateRequest, IssuedCertificate, JoinTokenRole, JoinTokenSummary,
    PermanentRevocation, PublicCertificateStatus, Revocation, RevocationList, RevocationScopes,
    RevocationTarget, RevokeJoinTokenRequest, RevokeRequest, RootCertificate, RootState,
    RotateCaRequest, RotationStage, RotationStatus, TokenState,
};
pub use endpoint::{Download, Endpoint, Events, Input, Route, STALE_HEADER};
pub use error::{ErrorBody, ErrorCode};
pub use event::OverviewEvent;
pub use history::{
    ClientOrigin, CommitStages, DiskReport, ErrorRate, Forecast, HistoryPoint, HistoryResponse,
    Latency, LatencyQuantiles, LeaderChange, LeaderChangeCause, NetworkRates, PrefixUsage,
    Pressure, Rate, RequestRates, RoundTrip, STATUS_CODE_NAMES, Series, SlowRequest, SpaceSample,
    StorageUsage, TrafficEntry, TrafficRates, TrafficReport, Trend, UnreachableMember, events,
};
pub use keys::mask::{KUBERNETES_PREFIX, KeyMask};
pub use keys::{
    ChangeAuthor, ChangeKind, CommonPrefix, DeleteKeyRequest, KeyChangeResponse, KeyDetail,
    KeyHistory, KeyListing, KeyOutline, KeySearchPage, KeySummary, KeyVersion, PutKeyRequest,
    RevisionTime, changes, display, kubernetes, past, plan,
};
pub use kvorum_types::{ClusterId, Date, LeaseId, MemberId, ParseTimeError, Timestamp};
pub use leases::{
    GrantLeaseRequest, LeaseRef, LeaseRenewal, LeaseReport, LeaseSummary, LockEntry, LockReport,
    LockSummary,
};
pub use log::{LogLevel, LogLine, LogPage, LogRequest};
pub use login::{
    AuditEvent, ChangePasswordRequest, CreateSetupLinkRequest, Empty, LoginRequest, SessionState,
    SetupLink, SetupLinkCheckRequest, SetupLinkCheckResponse, SetupRequest,
};
pub use maintenance::{Alarm, CompactRequest, CompactionPlan, HistoryRetention};
pub use member_report::{MemberReport, MemberResponse};
pub use members::{ChangeMemberRequest, MemberAction, MemberProcess};
pub use observer::{Audience, DECLARED_ROLE_PREFIX, OBSERVER_ROLE};
pub use overview::{
    ClusterActivity, FeatureLevelStatus, MemberIdentity, MemberRole, MemberStatus, MetricsSample,
    Overview, QuotaDisk, QuotaSource, RaftStatus, StoreStatus,
};
pub use secret::Secret;
pub use settings::SettingReport;
pub use status::StatusReport;
pub use users::{
    AccessDecision, AccessResponse, GrantedAccess, KeyPermission, KeyRange, RolePermission,
    RoleSummary, UserChange, UserSummary, UsersResponse,
};
pub use verdict::{Finding, Verdict};
pub use watches::{CancelWatchRequest, WatchClient, WatchReport, WatchSummary};
pub use workflows::{applications, instances, recovery, upgrade};

#[cfg(test)]
mod tests;
