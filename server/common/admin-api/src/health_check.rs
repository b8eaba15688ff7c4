//! Health checks: their names, results and remedies.

use serde::{Deserialize, Serialize};

use crate::{Alarm, CancelWatchRequest, CompactRequest};

/// What a check is evaluated from, and therefore when it is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckSource {
    /// The state of each member, which reports its own result. Unknown while that member is unreachable.
    Member,
    /// Like `Member`, but observed over a time window. Also unknown until the member has run that long.
    MemberWindow,
    /// What the responding member knows about the cluster.
    Cluster,
    /// Like `Cluster`, but from replicated state that may be outdated. Unknown without a quorum.
    Quorum,
}

impl CheckSource {
    /// Returns `true` if each member evaluates the check for itself.
    #[must_use]
    pub const fn is_member(self) -> bool {
        matches!(self, Self::Member | Self::MemberWindow)
    }
}

/// Optional property of a check.
#[derive(PartialEq, Eq)]
enum Flag {
    /// Every user may see it, because it does not concern keys, clients, certificates, backups or settings.
    Public,
    /// Its advice concerns a choice of configuration. Other advice reports an event, and hiding it would also hide the next
    /// such event.
    Dismissible,
    /// An outage makes it fail.
    OutageSymptom,
}

/// Defines [`CheckName`]. Each row has a variant, the same in kebab case, a [`CheckSource`], and any number of [`Flag`]s.
macro_rules! checks {
    ($($(#[doc = $doc:tt])+ $variant:ident $name:literal: $source:ident $(, $flag:ident)*;)+) => {
        /// Stable name of a health check. Checks of equal severity are listed in this order. Later releases may add names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(rename_all = "kebab-case")]
        pub enum CheckName {
            $($(#[doc = $doc])+ $variant,)+
            /// A check of a later release, as a command or the console reads it. No member reports this name.
            #[serde(other)]
            Other,
        }

        impl CheckName {
            /// All checks of this release, in order.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$variant),+];

            /// Returns the name as it appears in JSON, in metrics and as a heading of the manual's `health-checks` page.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                    Self::Other => "other",
                }
            }

            /// Returns what the check is evaluated from.
            #[must_use]
            pub const fn source(self) -> CheckSource {
                match self {
                    $(Self::$variant => CheckSource::$source,)+
                    Self::Other => CheckSource::Cluster,
                }
            }

            const fn flags(self) -> &'static [Flag] {
                match self {
                    $(Self::$variant => &[$(Flag::$flag),*],)+
                    Self::Other => &[],
                }
            }
        }
    };
}

// Checks of equal severity are listed in this order, so a cause goes before its symptoms.
checks! {
    /// A majority of the voters is unreachable. Replaces `no-leader`, `writes-failing` and `member-down`.
    Quorum "quorum": Cluster, Public, OutageSymptom;
    /// A majority is reachable, but there is no leader.
    NoLeader "no-leader": Quorum, Public, OutageSymptom;
    /// There is a leader, but no write commits.
    WritesFailing "writes-failing": Quorum, Public, OutageSymptom;
    /// An etcd alarm is active. The subject is its type.
    Alarm "alarm": Quorum, Public;
    /// Clients reject the certificate of a member.
    ServerCertificate "server-certificate": Member;
    /// A member is unreachable, or a host that should vote does not.
    MemberDown "member-down": Quorum, Public, OutageSymptom;
    /// The disk of a member is full, will be soon, or is too small for the database.
    DiskSpace "disk-space": Member, Public;
    /// An application is close to its share of the quota or of the memory. The subject is the application.
    ApplicationLimit "application-limit": Cluster;
    /// The database is close to its quota.
    Quota "quota": Quorum, Public;
    /// History that an explicit retention asks for was compacted for lack of space. The subject is the member.
    HistoryShortened "history-shortened": Quorum;
    /// The key index of a member is close to its share of the memory limit.
    MemoryLimit "memory-limit": Member, Public;
    /// An instance of an application is failing. The subject is the application if its requests are rejected, and
    /// `connections of NAME` if its connections are.
    ApplicationRejected "application-rejected": Cluster;
    /// The WAL fsync latency of a member is high.
    SlowDisk "slow-disk": MemberWindow, Public;
    /// Many requests to a member fail.
    ErrorRate "error-rate": MemberWindow, Public, OutageSymptom;
    /// The leader fails repeatedly.
    FrequentElections "frequent-elections": Quorum, Public;
    /// A voter is far behind the leader.
    MemberLag "member-lag": Quorum, Public;
    /// The members run different versions.
    MixedVersions "mixed-versions": Quorum, Public;
    /// A new binary is installed, but the member still runs the old one.
    RestartPending "restart-pending": Member;
    /// The cluster has fewer voters than before a forced recovery.
    ForcedRecovery "forced-recovery": Cluster, Public;
    /// A member has lost writes, or may have.
    DataLoss "data-loss": Member;
    /// A member has replaced its corrupt files.
    MemberRebuilt "member-rebuilt": Member;
    /// A host still has files of an earlier member, which only an administrator may delete.
    KeptFiles "kept-files": Member;
    /// A host has returned without its data, and has replaced its member. Notified, although it is only advice.
    MemberReplaced "member-replaced": Cluster;
    /// A new cluster waits for its hosts, or the bootstrap secret admits none.
    Formation "formation": Member;
    /// A stolen host is being locked out, or tasks remain afterward.
    CompromisedHost "compromised-host": Cluster;
    /// A member cannot resolve the host name of another.
    NameResolution "name-resolution": Member;
    /// A clock is wrong.
    ClockOffset "clock-offset": Cluster, Public;
    /// A member cannot renew its own certificates, or the client certificates that it manages.
    CertificateRenewal "certificate-renewal": Member;
    /// A client certificate in use expires soon.
    ClientCertificate "client-certificate": MemberWindow;
    /// Roles restrict a user, but a member accepts clients without enforcing them.
    AccessControl "access-control": Member;
    /// A client of a member does not read its watch events.
    StuckWatcher "stuck-watcher": MemberWindow;
    /// Backups are configured, but there is no recent one.
    StaleBackups "stale-backups": Quorum;
    /// A period of the backups cannot be restored, and that was noticed within the last day.
    BackupGap "backup-gap": Quorum;
    /// Notifications do not reach a channel, or one of its recipients. The subject is the channel.
    NotificationDelivery "notification-delivery": Quorum;
    /// Expired backups cannot be deleted. Only advice once it is dismissed.
    BackupPruning "backup-pruning": Quorum, Dismissible;
    /// This is a restored cluster whose backups and notifications are paused.
    RestoreDrill "restore-drill": Cluster;
    /// A member could not apply a cluster setting, or reload its configuration.
    SettingNotApplied "setting-not-applied": Member;
    /// A member could not set up an application as its configuration file declares it.
    ApplicationSetup "application-setup": Member;
    /// A background task of a member keeps failing, and no other check covers it.
    BackgroundTask "background-task": Member, OutageSymptom;
    /// Backups are not configured. A warning after a takeover from etcd, until it is dismissed.
    NoBackups "no-backups": Quorum, Dismissible;
    /// The backups are on the same disk as the data.
    BackupDisk "backup-disk": Cluster, Dismissible;
    /// No notification channel is configured.
    NoNotifications "no-notifications": Quorum, Dismissible;
}

impl CheckName {
    /// Returns the check with this name; `None` if this release does not have it.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|check| check.as_str() == name)
    }

    /// Returns `true` if the check's advice can be hidden permanently.
    #[must_use]
    pub fn is_dismissible(self) -> bool {
        self.flags().contains(&Flag::Dismissible)
    }

    /// Returns `true` if only root may see the check.
    #[must_use]
    pub fn requires_root(self) -> bool {
        !self.flags().contains(&Flag::Public)
    }

    /// Returns `true` if an outage explains an alert of the check.
    #[must_use]
    pub fn is_outage_symptom(self) -> bool {
        self.flags().contains(&Flag::OutageSymptom)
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
    /// Requests fail or are blocked, or no notification can be delivered.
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
