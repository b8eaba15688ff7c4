//! Login, sessions and the audit log.

use serde::{Deserialize, Serialize};

use crate::{ByteString, KeyRange, Secret};

/// Request body of `CreateSetupLink`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateSetupLinkRequest {
    /// User whose password the link sets. The default is `root` or, for a declared user, that user, whose link sets none.
    #[serde(default)]
    pub user: Option<String>,
    /// First ends all console sessions and links, and disables the user's password.
    #[serde(default)]
    pub end_sessions: bool,
}

/// Single-use link to the console page that sets a user's password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SetupLink {
    /// URL of the page, including the secret.
    pub url: Secret,
    /// Expiry time, in Unix milliseconds.
    pub expires_unix_ms: i64,
}

/// Response of `GetSession`: login state of the browser. Available without login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum SessionState {
    /// The console has no login and is open to all clients that can reach it.
    LoginDisabled,
    /// Not signed in.
    SignedOut {
        /// True if no administrator exists yet. The setup link for the first one is in the member's log.
        first_run: bool,
        /// User of this connection's client certificate, if it can be used to sign in.
        certificate: Option<String>,
        /// True if the browser has a session that has timed out, and can still read the charts and health of the Overview.
        #[serde(default)]
        is_idle: bool,
    },
    /// Signed in.
    SignedIn {
        /// User name.
        user: String,
        /// True if the user has the root role.
        is_root: bool,
        /// True if the user has the observer role.
        #[serde(default)]
        is_observer: bool,
        /// False if the user signs in by client certificate only.
        has_password: bool,
        /// Prefixes and keys that the user may read; an empty prefix means all keys. Empty for the root role.
        readable: Vec<ByteString>,
        /// Ranges that the user may read. Empty for the root role.
        #[serde(default)]
        readable_ranges: Vec<KeyRange>,
        /// Ranges that the user may write. Empty for the root role.
        writable: Vec<KeyRange>,
        /// Absolute expiry time of the session, in Unix milliseconds.
        expires_unix_ms: i64,
    },
}

/// Request body of `SignIn`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// User name.
    pub user: String,
    /// Password.
    pub password: Secret,
}

/// Request body of `CheckSetupLink`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetupLinkCheckRequest {
    /// Code of the setup link: its part after `#`.
    pub code: Secret,
}

/// Purpose of a valid setup link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SetupLinkCheckResponse {
    /// True if the link creates the first administrator.
    pub first_run: bool,
    /// User whose password the link sets.
    pub user: String,
    /// True if the link signs in a declared user, who has no password.
    #[serde(default)]
    pub is_declared: bool,
    /// Expiry time, in Unix milliseconds.
    pub expires_unix_ms: i64,
}

/// Request body of `CompleteSetup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetupRequest {
    /// Code of the setup link: its part after `#`.
    pub code: Secret,
    /// New password. Omitted for a declared user.
    #[serde(default)]
    pub password: Secret,
}

/// Request body of `ChangePassword`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangePasswordRequest {
    /// Current password.
    pub current: Secret,
    /// New password.
    pub new: Secret,
}

/// Request or response without content: `{}`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema, utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct Empty {}

/// Event of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditEvent {
    /// Sequence number.
    pub number: u64,
    /// Time of the event, in Unix milliseconds.
    pub unix_ms: i64,
    /// User who caused the event; empty if unknown.
    pub actor: String,
    /// Network address of the client; empty for local events.
    pub source: String,
    /// Operation that was attempted, such as `member removed`.
    pub operation: String,
    /// `ok`, `rejected` or the error message.
    pub result: String,
    /// Further details.
    pub detail: String,
}

/// Display texts.
impl AuditEvent {
    /// Returns the user's name, or a dash for an event without a user.
    #[must_use]
    pub fn user_label(&self) -> &str {
        match self.actor.as_str() {
            "" => "–",
            // Unknown user names are stored as digests, because they may be passwords typed into the wrong field.
            name if name.starts_with('?') => "unknown user",
            name => name,
        }
    }

    /// Returns the client's address, or `local`.
    #[must_use]
    pub fn source_label(&self) -> &str {
        if self.source.is_empty() {
            "local"
        } else {
            &self.source
        }
    }
}
