//! Applications: users whose role grants access to one key prefix or to all keys, and their credentials.

use serde::{Deserialize, Serialize};

use crate::{KeyPermission, KeyRange, Secret};

/// Longest lifetime of a client certificate, in seconds.
pub const CERTIFICATE_TTL_MAX_S: i64 = 3650 * 24 * 3600;

/// Response of `GET /admin/v1/applications`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplicationsResponse {
    /// Applications, sorted by name.
    pub applications: Vec<Application>,
    /// True if applications get a certificate, false if they get a password.
    pub uses_certificates: bool,
    /// Warning that prefixes are not enforced, and whom authentication would lock out. `None` if they are enforced.
    pub auth_warning: Option<String>,
}

/// Application and the state of its credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Application {
    /// Name of the application and of its user.
    pub name: String,
    /// Permissions of its role.
    pub permissions: Vec<KeyPermission>,
    /// False if its user is missing or lacks the role.
    pub has_user: bool,
    /// True if its user has a password.
    pub has_password: bool,
    /// Latest end of access among its keys that are not revoked, in Unix seconds.
    pub expires_unix_s: Option<i64>,
    /// Place in this member's configuration file that declares it.
    pub declared_in: Option<String>,
}

/// Keys that an application may access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeyScope {
    /// The keys with this prefix, which must not be empty.
    Prefix(String),
    /// All keys.
    All,
}

impl KeyScope {
    /// Returns the scope of a permission in an application's role.
    #[must_use]
    pub fn of(keys: &KeyRange) -> Self {
        let key = keys.key.bytes();
        let is_unbounded = keys
            .range_end
            .as_ref()
            .is_some_and(|end| *end.bytes() == [0]);
        if *key == [0] && is_unbounded {
            Self::All
        } else {
            Self::Prefix(String::from_utf8_lossy(&key).into_owned())
        }
    }

    /// Returns the prefix, or `all keys`.
    #[must_use]
    pub fn label(&self) -> &str {
        match self {
            Self::Prefix(prefix) => prefix,
            Self::All => "all keys",
        }
    }
}

/// Request body of `POST /admin/v1/applications/grant`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GrantAccessRequest {
    /// Name of the application and of its user.
    pub name: String,
    /// Keys that it may access.
    pub keys: KeyScope,
    /// True to deny writes.
    #[serde(default)]
    pub read_only: bool,
    /// True to give the access to the certificates and tokens that this name already has. Otherwise they are an error.
    #[serde(default)]
    pub include_existing_credentials: bool,
    /// True to also turn on authentication.
    #[serde(default)]
    pub enable_auth: bool,
}

/// Request body of `POST /admin/v1/applications`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateApplicationRequest {
    /// Name of the application and of its user.
    pub name: String,
    /// Keys that it may access.
    pub keys: KeyScope,
    /// True to deny writes.
    #[serde(default)]
    pub read_only: bool,
    /// Certificate lifetime in seconds, up to the default of ten years.
    pub ttl_s: Option<i64>,
    /// True to also turn on authentication.
    #[serde(default)]
    pub enable_auth: bool,
}

/// Request body of `POST /admin/v1/applications/credentials`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReissueCredentialsRequest {
    /// Name of the application.
    pub name: String,
    /// Certificate lifetime in seconds, up to the default of ten years.
    pub ttl_s: Option<i64>,
}

/// Request body of `POST /admin/v1/applications/delete`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteApplicationRequest {
    /// Name of the application.
    pub name: String,
}

/// New credentials of an application. They are not stored, so they are returned only once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplicationCredentials {
    /// Name of the application.
    pub name: String,
    /// Files that the snippets refer to.
    pub files: Vec<CredentialFile>,
    /// Tar archive with the same files in a directory named after the application, as base64.
    pub archive: Secret,
    /// Examples for common clients, to be run in the directory of the files. They contain no secrets.
    pub snippets: Vec<Snippet>,
    /// When the credentials expire, and how to renew them.
    pub renewal: String,
    /// Conditions that keep the application from working as intended.
    pub warnings: Vec<String>,
}

/// File of an application's credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CredentialFile {
    /// File name, without a directory.
    pub name: String,
    /// Text of the file.
    pub content: Secret,
    /// True if only the owner may read the file.
    pub is_private: bool,
}

/// Example for one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Snippet {
    /// Name of the client or language.
    pub client: String,
    /// Prerequisites, or the reason why there is no code.
    pub note: String,
    /// The code; empty if this client cannot use the credentials.
    pub code: String,
}

/// Response of `GET /admin/v1/setup/progress`: which steps of setting up a cluster are done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SetupProgress {
    /// An application or a client certificate exists.
    pub has_application: bool,
    /// The cluster has enough voters to tolerate a failure.
    pub is_fault_tolerant: bool,
    /// A backup target is configured.
    pub has_backups: bool,
    /// A notification channel is configured.
    pub has_notifications: bool,
}
