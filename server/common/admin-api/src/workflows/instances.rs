//! Instances: the addresses that connect with a user's credentials, and the clients that fail before they are identified.

use serde::{Deserialize, Serialize};

use super::keys_text::describe_permission;
use crate::deliveries::ExportFailure;
use crate::display::escaped;
use crate::{KeyPermission, format};

/// An address with a credential, as seen by all members that respond.
///
/// Each member keeps its instances in memory for a day after they disconnect, and forgets them when it restarts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Instance {
    /// Name of the user or application.
    pub user: String,
    /// IP address. All hosts behind a NAT have the same one.
    pub address: String,
    /// Serial number of the latest certificate of its key; `None` for a password, or a certificate of another CA.
    pub certificate: Option<String>,
    /// Whether it works.
    pub state: InstanceState,
    /// Set while it is failing.
    pub failure: Option<InstanceFailure>,
    /// Open connections.
    pub connections: u64,
    /// Requests per second over the last 30 to 60 seconds, including rejected ones.
    pub requests_per_s: f64,
    /// Open watchers.
    pub watchers: u64,
    /// Last time at which it was connected, or tried to connect, in Unix milliseconds.
    pub last_seen_unix_ms: i64,
    /// Time of its last successful read or write, in Unix milliseconds. Creating a watcher is a read.
    pub last_success_unix_ms: Option<i64>,
    /// The reason why it is failing, or otherwise its latest error of the last day.
    pub last_error: Option<InstanceError>,
}

/// Whether an instance works, least urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum InstanceState {
    /// It has had no connection in the last minute.
    #[default]
    Disconnected,
    /// It is connected, and has read or written.
    Working,
    /// It is connected, but has not read or written yet, or has been rejected repeatedly for less than a minute.
    Connected,
    /// Its connections, reads, writes or exports were rejected repeatedly for a minute, and none of that kind succeeded.
    Failing,
}

/// What an instance attempts. Each kind succeeds or fails independently of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AttemptKind {
    /// A TLS handshake, or a login with a password.
    Connection,
    /// A range, a transaction that only reads, or the creation of a watcher.
    Read,
    /// A put, a delete, or any other transaction.
    Write,
    /// A file exporter's attempt to apply a change on its host.
    Export,
}

/// Why an instance counts as failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceFailure {
    /// What is rejected.
    pub kind: AttemptKind,
    /// Time of the first rejection, in Unix milliseconds.
    pub since_unix_ms: i64,
    /// True if an administrator has dismissed the warning.
    pub is_dismissed: bool,
}

/// Error of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceError {
    /// Cause of the latest one.
    pub cause: ErrorCause,
    /// Number of errors of this type without a pause of five minutes. For `watchers_ended`, the number of watchers.
    pub count: u64,
    /// Time of the latest one, in Unix milliseconds.
    pub unix_ms: i64,
}

/// Cause of an instance's error. Members also send it to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ErrorCause {
    /// It presented a revoked certificate.
    CertificateRevoked,
    /// It presented an expired certificate.
    CertificateExpired,
    /// Its login failed.
    PasswordRejected,
    /// A request lacked a permission.
    PermissionDenied {
        /// RPC method, such as `Put` or `Watch`.
        method: String,
        /// The first permission that it lacked, with keys cut off after 256 bytes. `None` for a lease with foreign keys,
        /// or an operation for administrators.
        missing: Option<KeyPermission>,
    },
    /// A request was invalid, or exceeded a limit.
    InvalidRequest {
        /// RPC method.
        method: String,
        /// The error that the client received.
        message: String,
    },
    /// The member ended watchers that the client had not canceled.
    WatchersEnded {
        /// The reason that the client received.
        message: String,
    },
    /// Its file exporter has not applied the latest change.
    ExportRejected {
        /// The exported prefix.
        prefix: String,
        /// What has failed.
        reason: ExportFailure,
    },
}

impl InstanceError {
    /// Describes the error without its time, in a form that can follow a colon. Control characters are escaped.
    #[must_use]
    pub fn describe(&self) -> String {
        match (&self.cause, self.count) {
            (ErrorCause::WatchersEnded { .. } | ErrorCause::ExportRejected { .. }, _) | (_, 1) => {
                self.reason()
            }
            (_, count) => format!("{} ({} times)", self.reason(), format::count(count)),
        }
    }

    /// Like [`Self::describe`], without the number of repetitions.
    #[must_use]
    pub fn reason(&self) -> String {
        match &self.cause {
            ErrorCause::CertificateRevoked => "the certificate is revoked".to_owned(),
            ErrorCause::CertificateExpired => "the certificate has expired".to_owned(),
            ErrorCause::PasswordRejected => "the password was rejected".to_owned(),
            ErrorCause::PermissionDenied {
                missing: Some(missing),
                ..
            } => format!("no permission to {}", describe_permission(missing)),
            ErrorCause::PermissionDenied { method, .. } => format!("no permission for {method}"),
            ErrorCause::InvalidRequest { method, message } => {
                format!("{method} failed with \"{message}\"")
            }
            ErrorCause::WatchersEnded { message } => {
                let watchers = format::plural(self.count, "watcher", "watchers");
                format!("{watchers} ended with \"{message}\"")
            }
            ErrorCause::ExportRejected { prefix, reason } => {
                format!("{} for {}", reason.describe(), escaped(prefix.as_bytes()))
            }
        }
    }

    /// Returns what to do about the error, as sentences.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match &self.cause {
            ErrorCause::CertificateRevoked => {
                "Install a new certificate on that host, and restart the application."
            }
            ErrorCause::CertificateExpired => {
                "Issue a new certificate, install it on that host, and restart the application."
            }
            ErrorCause::PasswordRejected => {
                "Install the current password on that host, and restart the application."
            }
            ErrorCause::PermissionDenied { missing: None, .. } => {
                "The request uses a lease that has the keys of another application, or is only for administrators."
            }
            ErrorCause::PermissionDenied { .. } => {
                "Correct the keys in the application's configuration, or change its access. If it watches those keys, then \
                 restart it, because most clients do not repeat a denied watch."
            }
            ErrorCause::InvalidRequest { .. } => {
                "Check the application's log. If it keeps using a lease or a revision that no longer exists, restart it."
            }
            ErrorCause::WatchersEnded { .. } => {
                "If the application does not watch again by itself, restart it."
            }
            ErrorCause::ExportRejected { .. } => {
                "The file exporter's log on that host has the details. Correct the keys, or roll back the change."
            }
        }
    }
}

impl Instance {
    /// Returns `true` if it has had a connection in the last minute, and is not failing.
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        matches!(
            self.state,
            InstanceState::Working | InstanceState::Connected
        )
    }

    /// Returns `true` if it is failing, and that has not been dismissed.
    #[must_use]
    pub fn needs_attention(&self) -> bool {
        self.failure.is_some_and(|failure| !failure.is_dismissed)
    }

    /// Returns `true` if its last error has ended watchers, and it has none now. An instance that has since worked and
    /// disconnected no longer counts.
    #[must_use]
    pub fn has_lost_watchers(&self) -> bool {
        self.last_error.as_ref().is_some_and(|error| {
            matches!(error.cause, ErrorCause::WatchersEnded { .. })
                && self.watchers == 0
                && (self.connections > 0 || self.last_success_unix_ms < Some(error.unix_ms))
        })
    }

    /// Returns each piece of advice that the instances need, with the first instance that needs it. That is an instance
    /// that is failing, or has lost its watchers.
    pub fn advice<'a>(instances: impl Iterator<Item = &'a Self>) -> Vec<(&'a Self, &'static str)> {
        let mut all: Vec<(&Self, &str)> = Vec::new();
        for instance in instances {
            let Some(error) = &instance.last_error else {
                continue;
            };

            let is_new = all.iter().all(|(_, advice)| *advice != error.advice());
            if is_new && (instance.needs_attention() || instance.has_lost_watchers()) {
                all.push((instance, error.advice()));
            }
        }
        all
    }

    /// Describes the state in a few words.
    #[must_use]
    pub fn describe_state(&self, now_unix_ms: i64) -> String {
        if let Some(failure) = self.failure {
            let note = if failure.is_dismissed {
                " (dismissed)"
            } else {
                ""
            };
            let duration = describe_age(failure.since_unix_ms, now_unix_ms);
            return format!("Failing for {duration}{note}");
        }

        let is_rejected = self
            .last_error
            .as_ref()
            .is_some_and(|error| error.unix_ms >= self.last_seen_unix_ms && self.connections == 0);
        let age = describe_age(self.last_seen_unix_ms, now_unix_ms);
        match self.state {
            InstanceState::Disconnected if is_rejected => format!("Rejected {age} ago"),
            InstanceState::Disconnected => format!("Disconnected for {age}"),
            InstanceState::Working => "Working".to_owned(),
            InstanceState::Connected | InstanceState::Failing => "Connected".to_owned(),
        }
    }
}

/// Formats the time since `unix_ms` in its largest unit, such as `12 min`.
#[must_use]
pub fn describe_age(unix_ms: i64, now_unix_ms: i64) -> String {
    let age_ms = now_unix_ms.saturating_sub(unix_ms).max(0).unsigned_abs();
    let units_ms = [86_400_000, 3_600_000, 60_000];
    let unit_ms = units_ms.into_iter().find(|unit_ms| age_ms >= *unit_ms);
    format::duration(age_ms - age_ms % unit_ms.unwrap_or(1))
}

/// Attempts from one address that failed for the same reason in the last day, before the client was identified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnidentifiedClient {
    /// IP address.
    pub address: String,
    /// Why they failed.
    pub reason: UnidentifiedReason,
    /// Number of attempts.
    pub count: u64,
    /// Time of the last one, in Unix milliseconds.
    pub last_unix_ms: i64,
}

/// Why a client failed before it was identified. Members also send it to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum UnidentifiedReason {
    /// It used no TLS on a port that requires it.
    NoTls,
    /// It used TLS on a port that has none.
    UnexpectedTls,
    /// It presented no certificate on a port that requires one.
    NoCertificate,
    /// Its certificate is from a CA that the member does not trust.
    ForeignCertificate,
    /// Its certificate is revoked, and belongs to no application.
    RevokedCertificate,
    /// Its certificate has expired, and belongs to no application.
    ExpiredCertificate,
    /// Its certificate was rejected for another reason.
    InvalidCertificate,
    /// It reported that it does not trust the member's CA.
    UntrustedCa,
    /// It rejected the member's certificate without saying why.
    ServerCertificateRejected,
    /// It disconnected during the TLS handshake.
    HandshakeAbandoned,
    /// It sent a request without credentials while authentication is on.
    NoCredentials,
    /// Its login failed, and its address is not known for that user.
    PasswordRejected,
    /// It sent an expired or invalid token repeatedly, and has not logged in again.
    InvalidToken,
    /// The TLS handshake failed for another reason.
    #[serde(other)]
    HandshakeFailed,
}

impl UnidentifiedReason {
    /// Returns what has happened, and what to do.
    #[must_use]
    pub const fn describe(self) -> (&'static str, &'static str) {
        const SEE_LOG: &str = "The member's log has the details.";
        const NEW_CERTIFICATE: &str = "If it still needs access, give it a new one.";

        match self {
            Self::NoTls => ("It connected without TLS", "Use an https:// URL."),
            Self::UnexpectedTls => ("It used TLS on a port without TLS", "Use an http:// URL."),
            Self::NoCertificate => (
                "It presented no certificate",
                "Configure its certificate and key.",
            ),
            Self::ForeignCertificate => (
                "Its certificate is not from a CA that this cluster trusts",
                "Give it a certificate for this cluster.",
            ),
            Self::RevokedCertificate => ("Its certificate is revoked", NEW_CERTIFICATE),
            Self::ExpiredCertificate => ("Its certificate has expired", NEW_CERTIFICATE),
            Self::InvalidCertificate => ("Its certificate is invalid", SEE_LOG),
            Self::UntrustedCa => (
                "It does not trust this cluster's CA",
                "Give it this cluster's ca.crt.",
            ),
            Self::ServerCertificateRejected => (
                "It does not trust this cluster's CA, or the member's name",
                "Check its ca.crt, and the host in its URL.",
            ),
            Self::HandshakeAbandoned => (
                "It disconnected during the TLS handshake",
                "Some clients do that if they have the wrong ca.crt.",
            ),
            Self::NoCredentials => (
                "It sent requests without credentials",
                "Configure its certificate or password.",
            ),
            Self::PasswordRejected => (
                "Its user name or password was rejected",
                "Check both in its configuration.",
            ),
            Self::InvalidToken => (
                "Its token has expired or is invalid",
                "It must log in again. If it does not do that by itself, restart it.",
            ),
            Self::HandshakeFailed => ("The TLS handshake failed", SEE_LOG),
        }
    }
}

/// Request body of `DismissInstance`. It needs an address, a certificate, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DismissInstanceRequest {
    /// Name of the user or application.
    pub name: String,
    /// IP address of the instance; `None` for all addresses that present the certificate.
    pub address: Option<String>,
    /// Serial number of its certificate; `None` for all credentials that fail at the address.
    pub certificate: Option<String>,
    /// False to restore the warning.
    pub is_dismissed: bool,
}
