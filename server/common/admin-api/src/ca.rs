//! Cluster CA: certificates, revocations, join tokens and root rotation.
//!
//! Times are in Unix seconds. The only secret is the text of a newly created join token.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// Response of `GetCa`: status of the cluster CA and of the console's public certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CaResponse {
    /// Cluster CA; `None` if the cluster uses operator-provided certificate files.
    pub cluster_ca: Option<ClusterCaStatus>,
    /// Public certificate of the console; `None` if ACME is not configured.
    pub public: Option<PublicCertificateStatus>,
}

/// Status of the cluster CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterCaStatus {
    /// Trust domain, part of the URI in each certificate: 32 hexadecimal digits.
    pub domain: String,
    /// Trusted root certificates, oldest first. More than one during a root rotation.
    pub roots: Vec<RootCertificate>,
    /// Certificates of the members, and then the latest certificate of each user's key, sorted by name.
    pub certificates: Vec<CertificateSummary>,
    /// Join tokens, newest first. Includes recently used and expired ones.
    pub tokens: Vec<JoinTokenSummary>,
    /// Revocations, newest first.
    pub revocations: Vec<Revocation>,
    /// Root rotation in progress.
    pub rotation: Option<RotationStatus>,
    /// Number of earlier roots with which clients can still verify the members.
    pub cross_signed_roots: usize,
    /// True if the next rotation drops the oldest of those.
    pub is_cross_signing_full: bool,
    /// IDs of the members that do not trust all roots.
    pub members_missing_roots: Vec<MemberId>,
    /// True if the member has no quorum, and reports its last known state.
    pub is_stale: bool,
}

impl ClusterCaStatus {
    /// Says what past rotations mean for clients that have not reloaded their roots; `None` before the first one.
    #[must_use]
    pub fn client_restart_note(&self) -> Option<String> {
        let rotations = self.cross_signed_roots;
        if self.is_cross_signing_full {
            return Some(format!(
                "Before the next rotation, restart with the current ca.crt all clients that have been running for the \
                 last {rotations} rotations: they would no longer trust the members."
            ));
        }

        (rotations > 0).then(|| {
            "Clients with an earlier ca.crt keep working. If a CA key was exposed, restart them with the current one."
                .to_owned()
        })
    }
}

/// Root certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RootCertificate {
    /// SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
    /// The certificate as PEM.
    pub pem: String,
    /// Time at which the root was added.
    pub added_unix_s: i64,
    /// Expiry time.
    pub not_after_unix_s: i64,
    /// What the root is trusted for.
    pub state: RootState,
}

/// Role of a trusted root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RootState {
    /// Added by a rotation, and not yet used for new certificates.
    New,
    /// New certificates are issued under this root.
    #[default]
    Active,
    /// Trusted only for the members' current keys, until the rotation ends.
    Retired,
    /// Retired by the lockout of a stolen host. Clients must not trust it.
    Compromised,
}

/// Type of a certificate's holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CertificateKind {
    /// Member. Valid for peers, clients and browsers.
    #[default]
    Member,
    /// User.
    Client,
    /// Administrator.
    Admin,
}

/// Issued certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CertificateSummary {
    /// Serial number, in hexadecimal.
    pub serial: String,
    /// Type of the holder.
    pub kind: CertificateKind,
    /// Name of the user or member.
    pub subject: String,
    /// Member ID; `None` for users.
    pub member_id: Option<MemberId>,
    /// Expiry time.
    pub not_after_unix_s: i64,
    /// Time until which its key is accepted, with this or an earlier certificate, unless it is renewed or revoked.
    pub access_ends_unix_s: i64,
    /// Who requested the key's first certificate.
    pub issued_by: CertificateIssuer,
    /// Member on whose host a user's key was generated, or the address of another host.
    pub key_origin: String,
    /// Whether the certificate is accepted.
    pub state: CertificateState,
    /// Serial number of the first certificate in its series of renewals, by which all of them are revoked.
    pub series: String,
    /// Serial numbers of the key's first certificate and of its last few ones, without `serial`.
    pub earlier_serials: Vec<String>,
    /// Lifetime of a user's certificate, in seconds.
    pub lifetime_s: i64,
    /// True if its holder cannot renew it.
    pub no_renewal: bool,
    /// True if a member renews it in a directory of its host.
    pub is_managed: bool,
}

impl CertificateSummary {
    /// Returns `true` if this or an earlier certificate of the key has this serial number.
    #[must_use]
    pub fn has_serial(&self, serial: &str) -> bool {
        self.serial == serial || self.earlier_serials.iter().any(|earlier| earlier == serial)
    }
}

/// Who requested a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CertificateIssuer {
    /// The administrator of this name.
    Administrator(String),
    /// The holder of the join token with this ID.
    Token(String),
    /// The configuration file, which declares the application.
    Configuration,
    /// A member, for a key on its own host.
    #[default]
    Member,
}

/// An administrator's name is quoted, because a thief can choose one that reads like another issuer.
impl fmt::Display for CertificateIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Administrator(name) => write!(f, "user {name:?}"),
            Self::Token(id) => write!(f, "token {id}"),
            Self::Configuration => f.write_str("the configuration file"),
            Self::Member => f.write_str("the member"),
        }
    }
}

/// Whether a certificate is accepted, or why not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CertificateState {
    /// Accepted.
    #[default]
    Valid,
    /// Accepted, but its holder has a new key.
    Replaced,
    /// Its access has ended.
    Expired,
    /// A member's certificate under a root that has been removed.
    RootRemoved,
    /// The certificate or its user is revoked.
    Revoked,
    /// Revoked by the removal of the member that issued it to itself.
    MemberRemoved,
}

impl CertificateState {
    /// Returns `true` if the certificate is revoked, for any reason.
    #[must_use]
    pub const fn is_revoked(self) -> bool {
        matches!(self, Self::Revoked | Self::MemberRemoved)
    }
}

/// Role of a join token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum JoinTokenRole {
    /// Adds a member that becomes a voter as soon as it has caught up.
    #[default]
    Voter,
    /// Adds a member that remains a learner.
    Learner,
    /// Adds an arbiter: a voter that serves no clients.
    Arbiter,
    /// Issues a client certificate.
    Client,
    /// Issues a new certificate to a member whose certificate has expired.
    Rejoin,
    /// Issues an administrator certificate, which has all rights.
    Admin,
}

impl JoinTokenRole {
    /// Returns the command that redeems a token of this role on the new host, without its last argument, the token.
    /// `user` must be quoted for a shell, and is used only by the roles for users.
    #[must_use]
    pub fn join_command(self, user: &str) -> String {
        match self {
            Self::Voter | Self::Learner | Self::Arbiter => "kvorum join".to_owned(),
            Self::Rejoin => "kvorum member rejoin".to_owned(),
            Self::Client => format!("kvorum app add {user} --token"),
            Self::Admin => format!("kvorum admin add {user} --token"),
        }
    }

    /// Returns `true` if the token is for a user, whose name is then required.
    #[must_use]
    pub const fn is_user_role(self) -> bool {
        matches!(self, Self::Client | Self::Admin)
    }
}

/// State of a join token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum TokenState {
    /// Unused and valid.
    #[default]
    Active,
    /// Already used.
    Used,
    /// Expired.
    Expired,
}

/// Join token without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinTokenSummary {
    /// Public ID, as contained in the token.
    pub id: String,
    /// Role of the token.
    pub role: JoinTokenRole,
    /// Name of the member or user for which the token is valid; empty for any.
    pub name: String,
    /// Administrator who created the token.
    pub created_by: String,
    /// Current state.
    pub state: TokenState,
    /// Time at which the token was used.
    pub used_unix_s: Option<i64>,
    /// ID of the member that has used the token, or that may rejoin with it.
    pub member_id: Option<MemberId>,
    /// Expiry time.
    pub expires_unix_s: i64,
}

/// Revocation of a certificate or user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Revocation {
    /// Revoked certificate or user.
    pub target: RevocationTarget,
    /// Time of the revocation.
    pub since_unix_s: i64,
    /// Administrator who revoked it; `None` if only the removal of its member or the deletion of its user has.
    pub revoked_by: Option<String>,
    /// User or member whose certificate it is; `None` if the cluster has no record of it.
    pub subject: Option<String>,
    /// Why the revocation cannot be undone; `None` if it can.
    pub permanent: Option<PermanentRevocation>,
}

/// Reason why a revocation cannot be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum PermanentRevocation {
    /// The certificate is the own one of a member that was removed.
    MemberRemoved,
    /// Its user was deleted, so it would open the account of a later user of that name.
    UserDeleted,
    /// One of the two; the cluster has no record of the certificate.
    HolderRemoved,
}

/// Single certificate, or all certificates of a user. Request body of `Unrevoke`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RevocationTarget {
    /// Serial number of a certificate, in hexadecimal.
    Serial(String),
    /// User name.
    User(String),
}

impl Default for RevocationTarget {
    fn default() -> Self {
        Self::User(String::new())
    }
}

/// Request body of `Revoke`, with either a serial number or a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RevokeRequest {
    /// Serial number of a certificate, in hexadecimal. All certificates of its series are revoked.
    pub serial: Option<String>,
    /// User, all of whose certificates are revoked.
    pub user: Option<String>,
    /// Confirms that the renewals of the certificate are revoked too. Required if one of them is current.
    pub with_renewals: bool,
}

impl RevokeRequest {
    /// Creates a request for a target.
    #[must_use]
    pub fn new(target: RevocationTarget, with_renewals: bool) -> Self {
        let (serial, user) = match target {
            RevocationTarget::Serial(serial) => (Some(serial), None),
            RevocationTarget::User(user) => (None, Some(user)),
        };
        Self {
            serial,
            user,
            with_renewals,
        }
    }
}

/// Index that tells which certificates a revocation affects.
#[derive(Debug)]
pub struct RevocationScopes<'a> {
    /// Series of each known serial number.
    series: BTreeMap<&'a str, &'a str>,
    by_series: BTreeMap<&'a str, Vec<&'a CertificateSummary>>,
}

impl<'a> RevocationScopes<'a> {
    /// Indexes all listed certificates.
    #[must_use]
    pub fn new(certificates: &'a [CertificateSummary]) -> Self {
        let mut series = BTreeMap::new();
        let mut by_series = BTreeMap::<_, Vec<_>>::new();
        for listed in certificates {
            let serials = listed.earlier_serials.iter().chain([&listed.serial]);
            series.extend(serials.map(|serial| (&**serial, &*listed.series)));
            by_series.entry(&*listed.series).or_default().push(listed);
        }
        Self { series, by_series }
    }

    /// Returns the accepted certificates that a revocation ends: those of a user, or a series of renewals.
    #[must_use]
    pub fn affected(&self, target: &RevocationTarget) -> Vec<&'a CertificateSummary> {
        let mut affected: Vec<&CertificateSummary> = match target {
            RevocationTarget::User(user) => {
                let all = self.by_series.values().flatten().copied();
                let of_users = all.filter(|listed| listed.kind != CertificateKind::Member);
                of_users.filter(|listed| listed.subject == *user).collect()
            }
            RevocationTarget::Serial(serial) => {
                let series = self.by_series.get(self.series_of(serial));
                series.cloned().unwrap_or_default()
            }
        };

        affected.retain(|listed| {
            matches!(
                listed.state,
                CertificateState::Valid | CertificateState::Replaced
            )
        });
        affected
    }

    /// Returns the renewal that has taken the place of a certificate, and would be revoked with it.
    #[must_use]
    pub fn current_renewal(&self, serial: &str) -> Option<&'a CertificateSummary> {
        let mut series = self.by_series.get(self.series_of(serial))?.iter().copied();
        series.find(|listed| listed.state == CertificateState::Valid && listed.serial != serial)
    }

    /// The first certificate of a series may no longer be listed.
    fn series_of<'b>(&'b self, serial: &'b str) -> &'b str {
        self.series.get(serial).unwrap_or(&serial)
    }
}

/// Stages of a root rotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RotationStage {
    /// Members add the new root to their trust stores.
    #[default]
    DistributeRoot,
    /// The issuing CA gets a certificate from the new root.
    SwitchIssuer,
    /// Members get new certificates under the new root.
    ReissueMembers,
    /// The old root is removed.
    RemoveOldRoot,
}

/// Status of a root rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RotationStatus {
    /// Current stage.
    pub stage: RotationStage,
    /// Administrator who started the rotation.
    pub started_by: String,
    /// Start time.
    pub started_unix_s: i64,
    /// Names of members that the stage waits for.
    pub pending_members: Vec<String>,
    /// Names of members that are currently unreachable. The old root is not removed while there are any.
    pub unreachable_members: Vec<String>,
}

/// Status of the console's public certificate, obtained by ACME.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PublicCertificateStatus {
    /// DNS names in the certificate.
    pub names: Vec<String>,
    /// Directory URL of the ACME server.
    pub directory_url: String,
    /// True while a certificate is being requested.
    pub ordering: bool,
    /// Expiry time of the current certificate; `None` before the first one.
    pub not_after_unix_s: Option<i64>,
    /// Time of the next attempt.
    pub next_attempt_unix_s: i64,
    /// Number of failed attempts since the last success.
    pub failures: u32,
    /// Error of the last attempt, if it failed.
    pub last_error: Option<String>,
}

/// Request body of `CreateJoinToken`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateJoinTokenRequest {
    /// Role of the token.
    pub role: JoinTokenRole,
    /// Name of the member or user for which the token is valid; empty for any.
    #[serde(default)]
    pub name: String,
    /// Lifetime of the token, in seconds. 0 selects the default: 30 minutes, or 10 minutes for administrators.
    #[serde(default)]
    pub ttl_s: i64,
    /// ID of the member, for the role `rejoin`.
    #[serde(default)]
    pub member_id: Option<MemberId>,
}

/// Newly created join token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CreateJoinTokenResponse {
    /// Text of the token, secret included. Cannot be retrieved again.
    pub token: Secret,
    /// Public ID of the token.
    pub id: String,
    /// Expiry time.
    pub expires_unix_s: i64,
}

/// Request body of `RevokeJoinToken`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RevokeJoinTokenRequest {
    /// Public ID of the token.
    pub id: String,
}

/// Request body of `RotateCa`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RotateCaRequest {
    /// Continues the current rotation without unreachable members.
    #[serde(default)]
    pub skip_unreachable: bool,
    /// Trust domain, entered by the user as a confirmation.
    pub confirm: String,
}

/// Request body of `IssueCertificate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct IssueCertificateRequest {
    /// User name.
    pub user: String,
    /// Certificate signing request (PKCS #10, DER), as base64. Only its public key is used.
    pub csr: String,
    /// True for an administrator certificate.
    #[serde(default)]
    pub is_admin: bool,
    /// Lifetime, in seconds. 0 selects ten years for an application's certificate that is neither managed nor barred from
    /// renewal, and the setting `client-cert-ttl` for all others. For an administrator's certificate that is not managed,
    /// any other value implies `no_renewal`.
    #[serde(default)]
    pub ttl_s: i64,
    /// Forbids the holder to renew the certificate.
    #[serde(default)]
    pub no_renewal: bool,
    /// Directory in which the member writes and renews the certificate. Accepted only on the Unix socket.
    #[serde(default)]
    pub managed_dir: Option<String>,
}

/// Newly issued certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IssuedCertificate {
    /// Certificate chain as PEM, leaf first.
    pub chain_pem: String,
    /// Trusted root certificates as PEM.
    pub roots_pem: String,
}

/// Response of `GetBrowserCertificate`: what a browser may trust instead of the root CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BrowserCertificate {
    /// CA certificate with name constraints, as PEM.
    pub pem: String,
    /// DNS names and IP addresses that it can vouch for.
    pub names: Vec<String>,
    /// Expiry time.
    pub not_after_unix_s: i64,
}

/// Response of `GetRevocationList`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RevocationList {
    /// X.509 certificate revocation list as PEM, signed by the issuing CA.
    pub pem: String,
}
