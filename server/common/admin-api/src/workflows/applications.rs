//! Applications: users whose role grants access to key prefixes or to all keys, and their credentials.

use serde::{Deserialize, Serialize};

use super::instances::{Instance, InstanceError, InstanceState, UnidentifiedClient, describe_age};
use super::keys_text::prefix_of;
pub use super::keys_text::{describe_keys, describe_permission};
use crate::{CertificateSummary, GrantedAccess, KeyPermission, Secret, format};

/// Longest lifetime of a client certificate, in seconds.
pub const CERTIFICATE_TTL_MAX_S: i64 = 3650 * 24 * 3600;

/// Response of `ListApplications`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplicationsResponse {
    /// Applications, sorted by name.
    pub applications: Vec<Application>,
    /// True if applications can get a certificate, because the client port uses the cluster CA.
    pub uses_certificates: bool,
    /// Warning that prefixes are not enforced, and whom authentication would lock out. `None` if they are enforced.
    pub auth_warning: Option<String>,
    /// What must still change before an application with a password can connect, in the order in which that is safe.
    #[serde(default)]
    pub password_requirements: Vec<String>,
    /// Instances of the users that are not applications, if they have had an error in the last day.
    #[serde(default)]
    pub other_instances: Vec<Instance>,
    /// Clients that failed in the last day before they were identified, latest first.
    #[serde(default)]
    pub unidentified: Vec<UnidentifiedClient>,
    /// Quota of the database, in bytes; `None` if there is none.
    pub quota_bytes: Option<u64>,
    /// Names of the members that did not respond. What only they know about the instances is missing.
    #[serde(default)]
    pub unreachable_members: Vec<String>,
}

/// Start of the name of an application's role. The application's name follows.
pub const ROLE_PREFIX: &str = "app:";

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
    /// Open connections of its instances.
    pub connections: u64,
    /// Requests per second of its instances.
    pub requests_per_s: f64,
    /// Open watchers.
    pub watchers: u64,
    /// Leases that it was granted. Without the cluster CA, only those since the responding member has started.
    pub leases: u64,
    /// Size of the latest versions of the keys that it may write, in bytes; `None` if it may write none, or if they are still
    /// being measured.
    pub storage_bytes: Option<u64>,
    /// The latest certificate of each of its keys, newest first.
    pub certificates: Vec<CertificateUse>,
    /// Its instances of the last day: those that need attention first, then by address.
    #[serde(default)]
    pub instances: Vec<Instance>,
}

/// Whether an application works, least urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ApplicationStatus {
    /// None of its instances has had a connection in the last minute.
    #[default]
    NotConnected,
    /// One of its instances has had a connection in the last minute.
    Active,
    /// Its keys or leases are close to its share.
    NearLimit,
    /// Its leases have reached its share.
    LeaseLimitReached,
    /// Its keys have reached its share.
    StorageLimitReached,
    /// Some of its instances are failing, and others are connected.
    PartlyFailing,
    /// Some of its instances are failing, and no other is connected.
    Failing,
}

impl Activity {
    /// Returns the error of the first instance that needs attention.
    #[must_use]
    pub fn failure(&self) -> Option<&InstanceError> {
        let mut failing = self.instances.iter().filter(|one| one.needs_attention());
        failing.find_map(|one| one.last_error.as_ref())
    }

    /// Describes the status in a few words.
    #[must_use]
    pub fn describe_status(&self, now_unix_ms: i64) -> String {
        let instances = self.instances.iter();

        match self.status {
            ApplicationStatus::NotConnected => self.describe_absence(now_unix_ms),
            ApplicationStatus::Active => {
                let connected = instances.filter(|one| one.is_connected());
                format::plural(connected.count() as u64, "instance", "instances")
            }
            ApplicationStatus::NearLimit => "Near its limit".to_owned(),
            ApplicationStatus::LeaseLimitReached => "Lease limit reached".to_owned(),
            ApplicationStatus::StorageLimitReached => "Storage limit reached".to_owned(),
            ApplicationStatus::PartlyFailing => {
                let count = instances
                    .clone()
                    .filter(|one| one.needs_attention())
                    .count();
                let verb = if count == 1 { "is" } else { "are" };
                format!("{count} of {} instances {verb} failing", instances.len())
            }
            ApplicationStatus::Failing => match self.failure() {
                Some(error) => format!("Failing: {}", error.reason()),
                None => "Failing".to_owned(),
            },
        }
    }

    fn describe_absence(&self, now_unix_ms: i64) -> String {
        let mut instances = self.instances.iter();
        let last_seen = instances.clone().map(|one| one.last_seen_unix_ms).max();

        match last_seen {
            _ if instances.any(|one| one.state == InstanceState::Failing) => {
                "Failing (dismissed)".to_owned()
            }
            Some(unix_ms) => format!("Last seen {} ago", describe_age(unix_ms, now_unix_ms)),
            None => "Not seen".to_owned(),
        }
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
    /// Last time at which an instance presented it, in Unix seconds; `None` if no running member has seen one in the last day.
    pub last_used_unix_s: Option<i64>,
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
    /// True to deny writes, false to allow them; `None` to leave each prefix as it is. A new prefix then gets the type of
    /// access that all others have, or else read access.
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
    /// True for a password instead of a certificate.
    #[serde(default)]
    pub password: bool,
    /// Time after which the access ends, in seconds, up to ten years. `None` for a renewable certificate of ten years.
    pub ttl_s: Option<i64>,
}

/// Request body of `ReissueCredentials`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReissueCredentialsRequest {
    /// Name of the application.
    pub name: String,
    /// Time after which the access ends, in seconds, up to ten years. `None` for a renewable certificate of ten years.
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
