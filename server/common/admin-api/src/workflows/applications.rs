//! Applications: users whose role grants access to key prefixes or to all keys, and their credentials.

use serde::{Deserialize, Serialize};

use crate::{ByteString, CertificateSummary, GrantedAccess, KeyPermission, KeyRange, Secret};

/// Longest lifetime of a client certificate, in seconds.
pub const CERTIFICATE_TTL_MAX_S: i64 = 3650 * 24 * 3600;

/// Response of `ListApplications`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplicationsResponse {
    /// Applications, sorted by name.
    pub applications: Vec<Application>,
    /// True if applications get a certificate, false if they get a password.
    pub uses_certificates: bool,
    /// Warning that prefixes are not enforced, and whom authentication would lock out. `None` if they are enforced.
    pub auth_warning: Option<String>,
    /// Recent denials of the users that are not applications, newest first.
    pub other_denials: Vec<Denial>,
    /// Quota of the database, in bytes; `None` if there is none.
    pub quota_bytes: Option<u64>,
    /// Names of the members that did not respond. Their connections, requests, watchers and denials are missing.
    #[serde(default)]
    pub unreachable_members: Vec<String>,
}

/// Start of the name of an application's role. The application's name follows.
pub const ROLE_PREFIX: &str = "app:";

/// Requests of one user, with the same operation and keys, that were denied in the last day and would be denied again.
///
/// Each member keeps the last few of each user in memory, and forgets them when it restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Denial {
    /// Name of the user.
    pub user: String,
    /// RPC method, such as `Put` or `Watch`, or `Connect` for a rejected certificate.
    pub operation: String,
    /// The first permission that the request lacked, with keys cut off after 256 bytes. `None` if it was denied for
    /// another reason, such as a lease with foreign keys, or an operation for administrators.
    pub missing: Option<KeyPermission>,
    /// The certificate, if a connection was rejected for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<RejectedCertificate>,
    /// Number of these requests.
    pub count: u64,
    /// Time of the last one, in Unix milliseconds.
    pub last_unix_ms: i64,
    /// IP address from which the last one came; empty for a Unix socket.
    pub address: String,
}

/// Certificate of the cluster CA whose access has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RejectedCertificate {
    /// Serial number of the first certificate in its series of renewals, in hexadecimal.
    pub series: String,
    /// True if it has expired, false if it is revoked.
    pub is_expired: bool,
}

impl RejectedCertificate {
    /// Returns `expired` or `revoked`.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        if self.is_expired {
            "expired"
        } else {
            "revoked"
        }
    }
}

impl Denial {
    /// Returns `true` if the user, the operation, the keys and the certificate are the same.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (
            &self.user,
            &self.operation,
            &self.missing,
            &self.certificate,
        ) == (
            &other.user,
            &other.operation,
            &other.missing,
            &other.certificate,
        )
    }

    /// Describes the missing permission, such as `read key config` or `write prefix /jobs/`, or the certificate; empty
    /// without either.
    #[must_use]
    pub fn describe_missing(&self) -> String {
        if let Some(certificate) = &self.certificate {
            let (series, reason) = (&certificate.series, certificate.reason());
            return format!("a valid certificate ({series} is {reason})");
        }
        let Some(KeyPermission { keys, access }) = &self.missing else {
            return String::new();
        };

        let verb = if *access == GrantedAccess::Read {
            "read"
        } else {
            "write"
        };
        let is_prefix = prefix_of(keys).is_some_and(|prefix| !prefix.is_empty());
        let kind = if is_prefix { "prefix " } else { "" };
        format!("{verb} {kind}{}", describe_keys(keys))
    }
}

/// Application, the state of its credentials, and whether it works.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Application {
    /// Name of the application and of its user.
    pub name: String,
    /// Permissions of its role.
    pub permissions: Vec<KeyPermission>,
    /// Other roles of its user, which add to its access.
    pub other_roles: Vec<OtherRole>,
    /// False if its user is missing or lacks the role.
    pub has_user: bool,
    /// True if its user has a password.
    pub has_password: bool,
    /// Latest end of access among its keys that are not revoked, in Unix seconds.
    pub expires_unix_s: Option<i64>,
    /// Place in this member's configuration file that declares it.
    pub declared_in: Option<String>,
    /// Its recent denials on the members that are reachable, newest first.
    pub denials: Vec<Denial>,
    /// Whether it works, and what it uses.
    #[serde(default)]
    pub activity: Activity,
}

/// What an application does on the members that are reachable, and what it holds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Activity {
    /// The most urgent fact about it.
    pub status: ApplicationStatus,
    /// Open connections with an accepted certificate of the cluster CA. Those with a password are not counted.
    pub connections: u64,
    /// Requests per second over the last minute. A lower bound if there are many clients.
    pub requests_per_s: f64,
    /// Open watchers.
    pub watchers: u64,
    /// Leases that it was granted. The responding member forgets their owners when it restarts.
    pub leases: u64,
    /// Size of the latest versions of the keys that it may write, in bytes; `None` if it may write none, or if they are still
    /// being measured.
    pub storage_bytes: Option<u64>,
    /// The latest certificate of each of its keys, newest first.
    pub certificates: Vec<CertificateUse>,
}

/// Whether an application works, least urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ApplicationStatus {
    /// It has no connection, and has sent no request in the last minute.
    #[default]
    NotConnected,
    /// It has a connection, or has sent requests in the last minute.
    Active,
    /// Its keys or leases are close to its share.
    NearLimit,
    /// Its leases have reached its share.
    LeaseLimitReached,
    /// Its keys have reached its share.
    StorageLimitReached,
    /// It connects with an expired certificate, and has no working connection.
    CertificateExpired,
    /// It connects with a revoked certificate, and has no working connection.
    CertificateRevoked,
}

impl Activity {
    /// Describes the status in a few words.
    #[must_use]
    pub fn describe_status(&self) -> String {
        let text = match self.status {
            ApplicationStatus::Active if self.connections > 0 => {
                return crate::format::plural(self.connections, "connection", "connections");
            }
            ApplicationStatus::Active => "Active",
            ApplicationStatus::NotConnected => "Not connected",
            ApplicationStatus::NearLimit => "Near its limit",
            ApplicationStatus::LeaseLimitReached => "Lease limit reached",
            ApplicationStatus::StorageLimitReached => "Storage limit reached",
            ApplicationStatus::CertificateExpired => "Rejected: certificate expired",
            ApplicationStatus::CertificateRevoked => "Rejected: certificate revoked",
        };
        text.to_owned()
    }
}

/// Certificate of an application, and whether a client uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CertificateUse {
    /// The certificate.
    pub certificate: CertificateSummary,
    /// When it was issued, in Unix seconds.
    pub issued_unix_s: i64,
    /// Open connections with its key.
    pub connections: u64,
    /// Last time at which a connection was open, in Unix seconds; `None` if no running member has seen one in the last day.
    pub last_used_unix_s: Option<i64>,
}

impl ApplicationsResponse {
    /// Returns the denials of all users, those of applications first.
    pub fn denials(&self) -> impl Iterator<Item = &Denial> {
        let applications = self.applications.iter();
        applications
            .flat_map(|application| &application.denials)
            .chain(&self.other_denials)
    }
}

impl Application {
    /// Returns all that its user may access: the keys for a person to read, and the type of access.
    #[must_use]
    pub fn effective_access(&self) -> Vec<(String, GrantedAccess)> {
        let own = self.permissions.iter();
        let mut all: Vec<_> = own
            .map(|own| (describe_keys(&own.keys), own.access))
            .collect();

        for OtherRole {
            name,
            is_root,
            permissions,
        } in &self.other_roles
        {
            if *is_root {
                all.push((format!("all keys (role {name})"), GrantedAccess::ReadWrite));
            }
            for KeyPermission { keys, access } in permissions {
                all.push((format!("{} (role {name})", describe_keys(keys)), *access));
            }
        }
        all
    }

    /// Returns `true` if its own role allows no writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        let mut own = self.permissions.iter();
        own.len() > 0 && own.all(|permission| permission.access == GrantedAccess::Read)
    }
}

/// Role of an application's user, other than its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OtherRole {
    /// Name of the role.
    pub name: String,
    /// True for the role `root`, which allows everything.
    pub is_root: bool,
    /// Its permissions.
    pub permissions: Vec<KeyPermission>,
}

/// Returns the prefix whose keys are exactly this range; an empty one for all keys.
fn prefix_of(keys: &KeyRange) -> Option<Vec<u8>> {
    let (key, end) = (keys.key.bytes(), keys.range_end.as_ref()?.bytes());
    if end == [0] {
        return (key.is_empty() || key == [0]).then(Vec::new);
    }

    let ((key_last, key_head), (end_last, end_head)) = key.split_last().zip(end.split_last())?;
    (key_head == end_head && key_last.checked_add(1) == Some(*end_last)).then_some(key)
}

/// Describes a range as a prefix, as `all keys`, or by its bounds.
#[must_use]
pub fn describe_keys(keys: &KeyRange) -> String {
    let text = |bytes: Vec<u8>| {
        String::from_utf8(bytes).unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string())
    };
    let key = text(keys.key.bytes());

    match (
        prefix_of(keys),
        keys.range_end.as_ref().map(ByteString::bytes),
    ) {
        (Some(prefix), _) if prefix.is_empty() => "all keys".to_owned(),
        (Some(_), _) => key,
        (None, None) => format!("key {key}"),
        (None, Some(end)) if end == [0] => format!("keys from {key}"),
        (None, Some(end)) => format!("keys from {key} to {}", text(end)),
    }
}

/// Keys that an application may access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeyScope {
    /// The keys with one of these prefixes, which must not be empty.
    Prefix(Prefixes),
    /// All keys.
    All,
}

/// One prefix, or a list of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged, expecting = "expected a prefix, or a list of prefixes")]
pub enum Prefixes {
    /// One prefix.
    One(String),
    /// Any number of prefixes.
    Many(Vec<String>),
}

impl KeyScope {
    /// Returns the scope that these permissions grant, without those for single keys and other ranges.
    #[must_use]
    pub fn of(permissions: &[KeyPermission]) -> Self {
        let prefixes: Vec<_> = permissions
            .iter()
            .filter_map(|permission| prefix_of(&permission.keys))
            .filter_map(|prefix| String::from_utf8(prefix).ok())
            .collect();
        if prefixes.iter().any(String::is_empty) {
            Self::All
        } else {
            Self::Prefix(Prefixes::Many(prefixes))
        }
    }

    /// Returns the prefixes; `None` for all keys.
    #[must_use]
    pub fn prefixes(&self) -> Option<&[String]> {
        match self {
            Self::Prefix(Prefixes::One(prefix)) => Some(std::slice::from_ref(prefix)),
            Self::Prefix(Prefixes::Many(prefixes)) => Some(prefixes),
            Self::All => None,
        }
    }
}

/// Request body of `UpdateApplicationAccess`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpdateAccessRequest {
    /// Name of the application.
    pub name: String,
    /// Keys that it may access from now on, instead of the present ones.
    pub keys: KeyScope,
    /// True to deny writes, false to allow them; `None` to leave that as it is.
    #[serde(default)]
    pub read_only: Option<bool>,
}

/// Request body of `GrantApplicationAccess`.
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

/// Request body of `CreateApplication`.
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

/// Request body of `ReissueCredentials`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReissueCredentialsRequest {
    /// Name of the application.
    pub name: String,
    /// Certificate lifetime in seconds, up to the default of ten years.
    pub ttl_s: Option<i64>,
}

/// Request body of `DeleteApplication`.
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

/// Response of `GetSetupProgress`: which steps of setting up a cluster are done.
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
