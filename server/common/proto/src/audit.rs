//! Operations that the audit log records.

use std::fmt;

use crate::kvorumpb::AuditEvent;

/// Defines [`AuditOperation`] from rows of a variant and its name.
macro_rules! operations {
    ($($variant:ident $name:literal,)*) => {
        /// What an audit event records. A failed attempt has the same operation, and the error as its result.
        ///
        /// The name has the form "object, past participle". It is stored, displayed and matched by API clients, so it
        /// must not change after a release.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AuditOperation {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl AuditOperation {
            /// Returns the operation with this name.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns the name.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

operations! {
    // Console sessions
    UserSignedIn "user signed in",
    SignInFailed "sign-in failed",
    UserSignedOut "user signed out",
    AllSessionsEnded "all sessions ended",
    PasswordChanged "password changed",
    SetupLinkCreated "setup link created",
    SetupLinkUsed "setup link used",

    // Users, roles and applications
    AuthenticationEnabled "authentication enabled",
    AuthenticationDisabled "authentication disabled",
    UserAdded "user added",
    UserDeleted "user deleted",
    UserPasswordChanged "user password changed",
    UserAccessChanged "user access changed",
    RoleAdded "role added",
    RoleDeleted "role deleted",
    RoleGranted "role granted",
    RoleRevoked "role revoked",
    PermissionGranted "permission granted",
    PermissionRevoked "permission revoked",
    ApplicationAccessChanged "application access changed",
    ApplicationCreated "application created",
    ApplicationCredentialsReissued "application credentials reissued",
    ApplicationDeleted "application deleted",

    // Cluster CA
    CertificateIssued "certificate issued",
    CertificateEnrolled "certificate enrolled",
    CertificateRevoked "certificate revoked",
    RevocationRemoved "revocation removed",
    CredentialAccepted "credential accepted",
    JoinTokenCreated "join token created",
    JoinTokenRevoked "join token revoked",
    JoinTokenReused "join token reused",
    RootCaRotationStarted "root CA rotation started",
    RootCaRotationForced "root CA rotation forced",

    // Members
    MemberAdded "member added",
    MemberJoined "member joined",
    HostAdmitted "host admitted",
    MemberPromoted "member promoted",
    MemberRemovalRequested "member removal requested",
    MemberRemoved "member removed",
    LockoutStarted "lockout started",
    LockoutFinished "lockout finished",
    LockoutDismissed "lockout reminder dismissed",
    MemberReplaced "member replaced",
    MemberUpdated "member updated",
    MembersRelocated "members relocated",
    MemberRestartRequested "member restart requested",
    RestartRequested "restart requested",
    LeadershipTransferred "leadership transferred",
    UpgradeFinalized "upgrade finalized",
    ClusterRecovered "cluster recovered",
    ClusterRestored "cluster restored",
    RecoveryFinished "recovery finished",

    // Settings and maintenance
    SettingChanged "setting changed",
    SettingUnset "setting unset",
    WarningDismissed "warning dismissed",
    WarningRestored "warning restored",
    NotificationChannelTested "notification channel tested",
    HistoryCompacted "history compacted",
    DatabaseDefragmented "database defragmented",
    AlarmRaised "alarm raised",
    AlarmCleared "alarm cleared",
    SnapshotDownloaded "snapshot downloaded",

    // Backups
    BackupTargetTested "backup target tested",
    BackupRequested "backup requested",
    BackupOpened "backup opened",
    BackupDownloaded "backup downloaded",
    BackupGapFound "backup gap found",
    KeysRestoredFromBackup "keys restored from backup",

    // Keys, leases and watches
    KeyCreated "key created",
    KeyChanged "key changed",
    KeyDeleted "key deleted",
    KeysDeleted "keys deleted",
    PrefixDeleted "prefix deleted",
    PrefixRestored "prefix restored",
    KeysCopied "keys copied",
    KeysRenamed "keys renamed",
    FileCompared "file compared",
    FileImported "file imported",
    ValueRevealed "value revealed",
    MaskedValuesExported "masked values exported",
    LeaseGranted "lease granted",
    LeaseRevoked "lease revoked",
    WatchCanceled "watch canceled",
}

impl fmt::Display for AuditOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<AuditOperation> for String {
    fn from(operation: AuditOperation) -> Self {
        operation.as_str().to_owned()
    }
}

impl AuditEvent {
    /// Returns `true` if the attempt has succeeded. Any other `result` is the reason for a failure.
    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.result == "ok"
    }

    /// Returns `true` if this event may record a change of the user or role with this name.
    ///
    /// The operation decides whether an event is about accounts at all. The stored format has no field for their names,
    /// so those are looked up in the detail, as whole words.
    #[must_use]
    pub fn changes_account(&self, name: &str) -> bool {
        use AuditOperation as Op;

        match AuditOperation::from_name(&self.operation) {
            Some(Op::PasswordChanged | Op::SetupLinkUsed) => self.actor == name || has_word(&self.detail, name),
            Some(
                Op::UserAdded | Op::UserDeleted | Op::UserPasswordChanged | Op::UserAccessChanged | Op::RoleAdded | Op::RoleDeleted | Op::RoleGranted | Op::RoleRevoked | Op::PermissionGranted | Op::PermissionRevoked | Op::ApplicationAccessChanged | Op::ApplicationCreated | Op::ApplicationCredentialsReissued | Op::ApplicationDeleted | Op::SetupLinkCreated,
            )
            // An operation of a later version may be about accounts too.
            | None => has_word(&self.detail, name),
            Some(_) => false,
        }
    }
}

fn has_word(text: &str, word: &str) -> bool {
    let is_boundary =
        |next: Option<char>| next.is_none_or(|c| !c.is_alphanumeric() && !"-_".contains(c));
    let mut found = text.match_indices(word);
    found.any(|(at, _)| {
        is_boundary(text[..at].chars().next_back())
            && is_boundary(text[at + word.len()..].chars().next())
    })
}
