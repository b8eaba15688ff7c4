//! Health checks: their names, results and remedies.

use serde::{Deserialize, Serialize};

use crate::{Alarm, CancelWatchRequest, CompactRequest};

/// Stable name of a health check. Checks of equal severity are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CheckName {
    /// A majority of the voters is unreachable. Replaces `no-leader` and `member-down`.
    Quorum,
    /// A majority is reachable, but there is no leader.
    NoLeader,
    /// An etcd alarm is active. The subject is its type.
    Alarm,
    /// Clients reject the certificate of a member.
    ServerCertificate,
    /// A member is unreachable, or a host that should vote does not.
    MemberDown,
    /// The disk of a member is full, or will be soon.
    DiskSpace,
    /// The database is close to its quota.
    Quota,
    /// The key index of a member is close to its share of the memory limit.
    MemoryLimit,
    /// The WAL fsync latency of a member is high.
    SlowDisk,
    /// Many requests to a member fail.
    ErrorRate,
    /// The leader fails repeatedly.
    FrequentElections,
    /// A voter is far behind the leader.
    MemberLag,
    /// The members run different versions.
    MixedVersions,
    /// A new binary is installed, but the member still runs the old one.
    RestartPending,
    /// The cluster has fewer voters than before a forced recovery.
    ForcedRecovery,
    /// A member has lost writes, or may have.
    DataLoss,
    /// A member has replaced its corrupt files.
    MemberRebuilt,
    /// A host has returned without its data, and has replaced its member. Notified, although it is only advice.
    MemberReplaced,
    /// A new cluster waits for its hosts, or the bootstrap secret admits none.
    Formation,
    /// A stolen host is being locked out, or tasks remain afterward.
    CompromisedHost,
    /// A clock is wrong.
    ClockOffset,
    /// A member cannot renew its own certificates, or the client certificates that it manages.
    CertificateRenewal,
    /// A client certificate in use expires soon.
    ClientCertificate,
    /// Roles restrict a user, but a member accepts clients without enforcing them.
    AccessControl,
    /// A client of a member does not read its watch events.
    StuckWatcher,
    /// Backups are configured, but there is no recent one.
    StaleBackups,
    /// Expired backups cannot be deleted. Only advice once it is dismissed.
    BackupPruning,
    /// This is a restored cluster whose backups and notifications are paused.
    RestoreDrill,
    /// A member could not apply a cluster setting, or set up a declared application.
    SettingNotApplied,
    /// Backups are not configured.
    NoBackups,
    /// The backups are on the same disk as the data.
    BackupDisk,
    /// No notification channel is configured.
    NoNotifications,
}

impl CheckName {
    /// All checks, in order.
    pub const ALL: [Self; 32] = [
        Self::Quorum,
        Self::NoLeader,
        Self::Alarm,
        Self::ServerCertificate,
        Self::MemberDown,
        Self::DiskSpace,
        Self::Quota,
        Self::MemoryLimit,
        Self::SlowDisk,
        Self::ErrorRate,
        Self::FrequentElections,
        Self::MemberLag,
        Self::MixedVersions,
        Self::RestartPending,
        Self::ForcedRecovery,
        Self::DataLoss,
        Self::MemberRebuilt,
        Self::MemberReplaced,
        Self::Formation,
        Self::CompromisedHost,
        Self::ClockOffset,
        Self::CertificateRenewal,
        Self::ClientCertificate,
        Self::AccessControl,
        Self::StuckWatcher,
        Self::StaleBackups,
        Self::BackupPruning,
        Self::RestoreDrill,
        Self::SettingNotApplied,
        Self::NoBackups,
        Self::BackupDisk,
        Self::NoNotifications,
    ];

    /// Returns the name as it appears in JSON, in metrics and as a heading of the manual's `health-checks` page.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::NoLeader => "no-leader",
            Self::Alarm => "alarm",
            Self::ServerCertificate => "server-certificate",
            Self::MemberDown => "member-down",
            Self::DiskSpace => "disk-space",
            Self::Quota => "quota",
            Self::MemoryLimit => "memory-limit",
            Self::SlowDisk => "slow-disk",
            Self::ErrorRate => "error-rate",
            Self::FrequentElections => "frequent-elections",
            Self::MemberLag => "member-lag",
            Self::MixedVersions => "mixed-versions",
            Self::RestartPending => "restart-pending",
            Self::ForcedRecovery => "forced-recovery",
            Self::DataLoss => "data-loss",
            Self::MemberRebuilt => "member-rebuilt",
            Self::MemberReplaced => "member-replaced",
            Self::Formation => "formation",
            Self::CompromisedHost => "compromised-host",
            Self::ClockOffset => "clock-offset",
            Self::CertificateRenewal => "certificate-renewal",
            Self::ClientCertificate => "client-certificate",
            Self::AccessControl => "access-control",
            Self::StuckWatcher => "stuck-watcher",
            Self::StaleBackups => "stale-backups",
            Self::BackupPruning => "backup-pruning",
            Self::RestoreDrill => "restore-drill",
            Self::BackupDisk => "backup-disk",
            Self::SettingNotApplied => "setting-not-applied",
            Self::NoBackups => "no-backups",
            Self::NoNotifications => "no-notifications",
        }
    }

    /// Returns `true` if the check's advice can be hidden permanently, because it concerns a choice of configuration.
    /// Other advice reports an event, and hiding it would also hide the next such event.
    #[must_use]
    pub const fn is_dismissible(self) -> bool {
        matches!(
            self,
            Self::BackupPruning | Self::NoBackups | Self::BackupDisk | Self::NoNotifications
        )
    }

    /// Returns `true` if release 0.1.0 has the check. Its members and clients reject a response that names any other.
    #[must_use]
    pub fn is_in_first_release(self) -> bool {
        const RELEASED: [CheckName; 31] = [
            CheckName::Quorum,
            CheckName::NoLeader,
            CheckName::Alarm,
            CheckName::ServerCertificate,
            CheckName::MemberDown,
            CheckName::DiskSpace,
            CheckName::Quota,
            CheckName::MemoryLimit,
            CheckName::SlowDisk,
            CheckName::ErrorRate,
            CheckName::FrequentElections,
            CheckName::MemberLag,
            CheckName::MixedVersions,
            CheckName::RestartPending,
            CheckName::ForcedRecovery,
            CheckName::DataLoss,
            CheckName::MemberRebuilt,
            CheckName::MemberReplaced,
            CheckName::Formation,
            CheckName::CompromisedHost,
            CheckName::ClockOffset,
            CheckName::CertificateRenewal,
            CheckName::ClientCertificate,
            CheckName::AccessControl,
            CheckName::StuckWatcher,
            CheckName::StaleBackups,
            CheckName::RestoreDrill,
            CheckName::SettingNotApplied,
            CheckName::NoBackups,
            CheckName::BackupDisk,
            CheckName::NoNotifications,
        ];
        RELEASED.contains(&self)
    }

    /// Returns `true` if only root may see the check, because it concerns keys, clients, certificates, backups or
    /// settings.
    #[must_use]
    pub const fn requires_root(self) -> bool {
        !matches!(
            self,
            Self::Quorum
                | Self::NoLeader
                | Self::Alarm
                | Self::MemberDown
                | Self::DiskSpace
                | Self::Quota
                | Self::MemoryLimit
                | Self::SlowDisk
                | Self::ErrorRate
                | Self::FrequentElections
                | Self::MemberLag
                | Self::MixedVersions
                | Self::ForcedRecovery
                | Self::ClockOffset
        )
    }
}

/// Severity of a health check that does not pass, least urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CheckSeverity {
    /// The check cannot be evaluated. It is neither failing nor resolved.
    Unknown,
    /// No one needs to act now: the setup could be safer, or a restart, a join or an election is in progress.
    Advice,
    /// The cluster is serving requests, but something needs attention.
    Warning,
    /// Requests fail or are blocked.
    Critical,
}

impl CheckSeverity {
    /// Returns the lowercase name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Advice => "advice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Returns `true` for a warning or worse.
    #[must_use]
    pub const fn is_alert(self) -> bool {
        matches!(self, Self::Warning | Self::Critical)
    }
}

/// Action that resolves a failing check, or the console page that helps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CheckRemedy {
    /// Open a page of the console.
    Link {
        /// Text of the link.
        label: String,
        /// Path and query of the page, such as `/recovery`.
        path: String,
    },
    /// Compact the history.
    Compact(CompactRequest),
    /// Raise the `quota-backend-bytes` cluster setting.
    RaiseQuota {
        /// New quota, in bytes.
        bytes: u64,
    },
    /// Confirm that the tasks after a lockout are done.
    DismissLockout,
    /// Cancel a watch.
    CancelWatch(CancelWatchRequest),
    /// Clear an alarm.
    ClearAlarm(Alarm),
}

/// Health check that is failing or cannot be evaluated. Passing checks are not listed.
///
/// `name` and `subject` identify it. The texts contain current values, so they change while it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthCheck {
    /// Name of the check.
    pub name: CheckName,
    /// Current severity.
    pub severity: CheckSeverity,
    /// What was checked, usually a member's name. Empty for the whole cluster; an unknown check with an empty subject
    /// is unknown for all subjects.
    pub subject: String,
    /// Title of a few words, without the subject.
    pub title: String,
    /// Full sentences with the subject, the values and the consequence.
    pub detail: String,
    /// When the check started failing, in Unix milliseconds; 0 if it is unknown and was not failing before.
    pub since_unix_ms: u64,
    /// What to do; `None` if only the manual helps.
    pub remedy: Option<CheckRemedy>,
    /// For an unknown check that was failing: its last severity. The texts are from that time.
    pub last_severity: Option<CheckSeverity>,
    /// For an unknown check: when it was last evaluated, in Unix milliseconds; `None` if it never was.
    pub evaluated_unix_ms: Option<u64>,
    /// True for advice that an administrator has dismissed.
    pub is_dismissed: bool,
}

impl HealthCheck {
    /// Returns a failing check of the whole cluster, without a start time or a remedy.
    #[must_use]
    pub fn new(name: CheckName, severity: CheckSeverity, title: &str, detail: String) -> Self {
        Self {
            name,
            severity,
            subject: String::new(),
            title: title.to_owned(),
            detail,
            since_unix_ms: 0,
            remedy: None,
            last_severity: None,
            evaluated_unix_ms: None,
            is_dismissed: false,
        }
    }

    /// Returns a check that has not been evaluated for any subject.
    #[must_use]
    pub fn unknown(name: CheckName) -> Self {
        Self::new(name, CheckSeverity::Unknown, "", String::new())
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(mut self, subject: &str) -> Self {
        subject.clone_into(&mut self.subject);
        self
    }

    /// Sets the remedy.
    #[must_use]
    pub fn with_remedy(mut self, remedy: CheckRemedy) -> Self {
        self.remedy = Some(remedy);
        self
    }

    /// Returns the severity when the check was last evaluated; `None` if it was not failing then.
    #[must_use]
    pub const fn known_severity(&self) -> Option<CheckSeverity> {
        match self.severity {
            CheckSeverity::Unknown => self.last_severity,
            severity => Some(severity),
        }
    }
}

/// Request to dismiss or restore the advice of a check, for all users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DismissAdviceRequest {
    /// Name of the check.
    pub name: CheckName,
    /// False to restore the advice.
    pub is_dismissed: bool,
}

/// Returns `true` if `checks` shows that a check passes for `subject`: it is neither failing nor unknown.
#[must_use]
pub fn is_passing(checks: &[HealthCheck], name: CheckName, subject: &str) -> bool {
    !checks.iter().any(|check| {
        let covers_all = check.severity == CheckSeverity::Unknown && check.subject.is_empty();
        check.name == name && (check.subject == subject || covers_all)
    })
}
