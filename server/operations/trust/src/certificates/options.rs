//! Certificate options, and the subject and validity of each certificate that a member holds.

use std::path::PathBuf;
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_peer::{ClusterTime, WallClock};
use kvorum_pki::{CertificateSubject, IssuingCa, KeyPairChain, Validity, secret_files as on_disk};

use crate::key_store::{CaKeyStore, CertificateLifetimes, MemberCertError};

/// User of the administrator certificate that each member has.
pub(crate) const ROOT_USER: &str = "root";
/// Maximum lifetime of the in-memory certificate presented to joining hosts.
const JOIN_CERT_LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Options for the certificates of a member.
#[derive(Clone, Debug)]
pub struct CaOptions {
    /// Versions and cipher suites for clients and browsers.
    pub tls_policy: kvorum_pki::tls::TlsPolicy,
    /// Directory with keys and certificates.
    pub pki_dir: PathBuf,
    /// ID of this member.
    pub member_id: MemberId,
    /// Lifetimes of the certificates that this member signs.
    pub lifetimes: CertificateLifetimes,
    /// Host names and addresses at which clients and browsers reach this member.
    pub names: Vec<String>,
    /// Whether clients must present a certificate.
    pub client_cert_auth: bool,
    /// Whether the client listener uses the cluster CA.
    pub serves_clients: bool,
    /// Clock for issuing and verifying certificates.
    pub clock: WallClock,
}

impl CaOptions {
    /// Returns a per-member value that staggers renewals.
    pub(crate) fn jitter(&self) -> u32 {
        let mixed = self.member_id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        u32::try_from(mixed >> 32).unwrap_or(0)
    }
}

/// Purpose of a certificate that a member signs for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CertUse {
    /// For clients and other members.
    Node,
    /// For browsers.
    Console,
    /// For administrators on this host.
    Admin,
    /// For joining hosts. In memory only.
    Join,
}

impl CertUse {
    pub(crate) const ALL: [Self; 4] = [Self::Node, Self::Console, Self::Admin, Self::Join];

    /// Returns the name in metrics and logs.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Console => "console",
            Self::Admin => "admin",
            Self::Join => "join",
        }
    }

    /// Returns the name of the file, if the certificate has one.
    pub(crate) fn file(self) -> Option<&'static str> {
        match self {
            Self::Node => Some(on_disk::MEMBER_PEM),
            Self::Console => Some(on_disk::CONSOLE_PEM),
            Self::Admin => Some(on_disk::ADMIN_PEM),
            Self::Join => None,
        }
    }

    pub(crate) fn subject(self, options: &CaOptions, member_name: &str) -> CertificateSubject {
        let names = options.names.clone();
        match self {
            Self::Node => CertificateSubject::Member {
                member_id: options.member_id.0,
                member_name: member_name.to_owned(),
                names,
            },
            Self::Console => CertificateSubject::Console { names },
            Self::Admin => CertificateSubject::Admin {
                user: ROOT_USER.to_owned(),
            },
            Self::Join => CertificateSubject::JoinServer,
        }
    }

    pub(crate) fn lifetime(self, lifetimes: CertificateLifetimes) -> Duration {
        let lifetime = match self {
            Self::Node => lifetimes.node,
            Self::Console => lifetimes.console,
            Self::Admin => lifetimes.client,
            Self::Join => lifetimes.node.min(JOIN_CERT_LIFETIME_MAX),
        };
        lifetime.max(Duration::from_secs(1))
    }

    /// Returns the validity of a new certificate.
    ///
    /// The node certificate is backdated, so that clients with slow clocks accept it, and never expires if the time is
    /// unknown. The console certificate is not backdated, because browsers limit the validity period.
    pub(crate) fn validity(self, lifetimes: CertificateLifetimes, time: ClusterTime) -> Validity {
        let validity = Validity::from_now(time.now, self.lifetime(lifetimes));
        match self {
            Self::Node if !time.is_known => Validity::UNLIMITED,
            Self::Node | Self::Join => validity.backdated(),
            Self::Console | Self::Admin => validity,
        }
    }

    /// Creates a key and signs its certificate.
    pub(crate) fn issue(
        self,
        issuer: &IssuingCa,
        keys: &CaKeyStore,
        subject: &CertificateSubject,
        time: ClusterTime,
    ) -> Result<KeyPairChain, MemberCertError> {
        Ok(issuer.issue(subject, &keys.domain, self.validity(keys.lifetimes, time))?)
    }
}

pub(crate) fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX).max(1)
}
