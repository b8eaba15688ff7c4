//! Everyone who can get in, with their rights and credentials. Times are in Unix seconds.

use kvorum_types::shell_quote;
use serde::{Deserialize, Serialize};

use crate::ca::CertificateIssuer;
use crate::users::{GrantedAccess, KeyPermission};
use crate::workflows::applications::describe_keys;

/// Response of `ListAccess`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessList {
    /// Administrators first, then observers, then the others; each by name.
    pub entries: Vec<AccessEntry>,
    /// Names of the members that did not report. Their last uses are missing, and so are anonymous clients that only they accept.
    pub unreachable_members: Vec<String>,
    /// True if the member has no quorum, and reports its last known state.
    pub is_stale: bool,
    /// Credentials that are not on the list, and that `AcceptCredentials` can add to it.
    #[serde(default)]
    pub pending: Vec<PendingCredential>,
}

/// A credential, or a user with its roles, that an administrator has yet to accept or revoke.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PendingCredential {
    /// ID by which it is accepted: `key:` and the start of the key's SHA-256, or `password:` or `user:` and the user's name.
    pub id: String,
    /// Name of its user.
    pub name: String,
    /// Serial number by which a certificate is revoked; otherwise `None`.
    pub serial: Option<String>,
    /// True if its holder would be an administrator.
    pub is_administrator: bool,
    /// True if a restore or a recovery has withheld it, and false for a key of which the cluster has no record.
    pub is_withheld: bool,
    /// Where its key was generated, or the address of its client; otherwise empty.
    pub origin: String,
}

/// Request body of `AcceptCredentials`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AcceptCredentialsRequest {
    /// IDs of pending credentials.
    pub ids: Vec<String>,
}

impl PendingCredential {
    /// Returns the ID of the key with this digest. A forger chooses the serial number of a certificate, but cannot choose this.
    #[must_use]
    pub fn id_of_key(sha256: &[u8]) -> String {
        let start = sha256.first_chunk().copied().unwrap_or_default();
        format!("key:{:020x}", u128::from_be_bytes(start) >> 48)
    }

    /// Returns the ID of a user's password.
    #[must_use]
    pub fn id_of_password(user: &str) -> String {
        format!("password:{user}")
    }

    /// Returns the ID of a user, whose credentials are accepted one by one.
    #[must_use]
    pub fn id_of_user(user: &str) -> String {
        format!("user:{user}")
    }

    /// Returns the command that accepts the credential with this ID.
    #[must_use]
    pub fn command(id: &str) -> String {
        format!("kvorum access accept {}", shell_quote(id))
    }
}

/// All access under one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessEntry {
    /// Name of the user or application. Empty for anonymous clients, and for a join token that any host may use.
    pub name: String,
    /// What the name stands for.
    pub kind: HolderKind,
    /// True if `kvorum.toml` declares it.
    pub is_declared: bool,
    /// The highest rights that a role or a credential gives.
    pub level: AccessLevel,
    /// Names of its roles.
    pub roles: Vec<String>,
    /// Permissions of all its roles.
    pub permissions: Vec<KeyPermission>,
    /// True if the name is revoked. It then has no credentials.
    pub is_revoked: bool,
    /// The credentials that are accepted, or that can still be renewed.
    pub credentials: Vec<AccessCredential>,
    /// Latest connection of the last day, or else the latest event of the audit log; `None` if there is neither.
    pub last_used_unix_s: Option<i64>,
}

/// Type of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HolderKind {
    /// A user or an administrator.
    #[default]
    User,
    /// An application.
    Application,
    /// The holder of an unused token with which a host becomes a member, and gets all data.
    Host,
    /// Any client that reaches a member.
    Anonymous,
}

/// Rights besides the permissions for keys, highest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccessLevel {
    /// All rights.
    Administrator,
    /// Reads the status, events, metrics and the list of backups.
    Observer,
    /// Only the permissions for keys.
    #[default]
    Keys,
}

/// One way to get in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessCredential {
    /// Type of the credential.
    pub kind: CredentialKind,
    /// Serial number of a certificate, fingerprint of a declared key, or ID of a token; otherwise empty.
    pub id: String,
    /// Serial number by which a certificate is revoked with its renewals, or by which a declared key is revoked.
    pub series: Option<String>,
    /// True if the credential itself gives all rights, whatever the roles of its user.
    pub is_administrator: bool,
    /// Who requested a certificate or a token.
    pub issued_by: Option<CertificateIssuer>,
    /// Where a certificate's key was generated, the members whose files declare a key, or those that accept anonymous clients.
    pub hosts: Vec<String>,
    /// Members whose files lack a declared key.
    pub missing_hosts: Vec<String>,
    /// End of the access unless it is renewed; `None` if it lasts until it is removed.
    pub expires_unix_s: Option<i64>,
    /// True if its holder or a member can extend the access.
    pub is_renewable: bool,
    /// Latest connection with this key in the last day. For a password, the latest request of the last day, or sign-in.
    pub last_used_unix_s: Option<i64>,
}

/// Type of a credential.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CredentialKind {
    /// Password.
    #[default]
    Password,
    /// Public key in `kvorum.toml`.
    DeclaredKey,
    /// Certificate of the cluster CA.
    Certificate,
    /// Any certificate of the operator's CA that has the user's name.
    ExternalCertificate,
    /// Unused token.
    Token,
    /// Unused login link.
    LoginLink,
    /// None: a client port accepts anonymous clients.
    OpenClientPort,
    /// None: a console has no login.
    OpenConsole,
}

impl CredentialKind {
    /// Returns the noun for one credential of this type.
    #[must_use]
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::DeclaredKey => "key",
            Self::Certificate => "certificate",
            Self::ExternalCertificate => "external certificate",
            Self::Token => "unused token",
            Self::LoginLink => "unused login link",
            Self::OpenClientPort => "open client port",
            Self::OpenConsole => "console without login",
        }
    }
}

impl AccessList {
    /// Returns what a reader must know besides the entries.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let mut notes = vec!["Root on a member's host is always an administrator.".to_owned()];
        if self.is_stale {
            notes.push("This member has no quorum, and shows its last known state.".to_owned());
        }
        if !self.pending.is_empty() {
            notes.push("Some credentials are pending; `kvorum access` lists them.".to_owned());
        }
        if !self.unreachable_members.is_empty() {
            notes.push(format!(
                "The last uses and anonymous clients of {} are unknown.",
                self.unreachable_members.join(", ")
            ));
        }
        notes
    }
}

impl AccessEntry {
    /// Returns the name, or what stands in its place.
    #[must_use]
    pub fn label(&self) -> String {
        match (self.kind, self.name.as_str()) {
            (HolderKind::Anonymous, _) => "(anonymous)".to_owned(),
            (HolderKind::Host, "") => "(new member)".to_owned(),
            (HolderKind::Host, name) => format!("(member {name})"),
            (HolderKind::User | HolderKind::Application, name) => name.to_owned(),
        }
    }

    /// Describes the permissions for keys, such as `read and write /tills/; read /flags/`. Empty if there are none.
    #[must_use]
    pub fn describe_permissions(&self) -> String {
        let describe = |(access, verb): (GrantedAccess, &str)| {
            let granted = self.permissions.iter().filter(|one| one.access == access);
            let keys: Vec<_> = granted.map(|one| describe_keys(&one.keys)).collect();
            (!keys.is_empty()).then(|| format!("{verb} {}", keys.join(", ")))
        };

        let types = [
            (GrantedAccess::ReadWrite, "read and write"),
            (GrantedAccess::Read, "read"),
            (GrantedAccess::Write, "write"),
        ];
        let parts: Vec<_> = types.into_iter().filter_map(describe).collect();
        parts.join("; ")
    }
}

impl AccessCredential {
    /// Says where the credential comes from. Empty if that is not recorded.
    #[must_use]
    pub fn describe_origin(&self) -> String {
        let hosts = self.hosts.join(", ");
        match (self.kind, &self.issued_by) {
            (CredentialKind::DeclaredKey, _) if self.missing_hosts.is_empty() => {
                "in kvorum.toml".to_owned()
            }
            (CredentialKind::DeclaredKey, _) if hosts.is_empty() => {
                "in no current member's kvorum.toml".to_owned()
            }
            (CredentialKind::DeclaredKey, _) => format!("only in kvorum.toml on {hosts}"),
            (CredentialKind::ExternalCertificate, _) => "any of your CA with this name".to_owned(),
            (_, Some(issuer)) if hosts.is_empty() => format!("issued by {issuer}"),
            (_, Some(issuer)) => format!("issued by {issuer}, key from {hosts}"),
            (_, None) if hosts.is_empty() => String::new(),
            (_, None) => format!("on {hosts}"),
        }
    }

    /// Says when a credential without an expiry time ends.
    #[must_use]
    pub const fn describe_open_end(&self) -> &'static str {
        match self.kind {
            CredentialKind::DeclaredKey => "with its section",
            CredentialKind::ExternalCertificate => "unknown",
            _ => "never",
        }
    }
}
