//! Subjects of new certificates.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rcgen::{ExtendedKeyUsagePurpose as Usage, SanType};
use rustls_pki_types::{CertificateDer, DnsName};
use x509_parser::extensions::GeneralName;

use crate::der::parsed;
use crate::{IdentityKind, PkiError, TrustDomain};

/// Subject of a certificate. Determines the key usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateSubject {
    /// Member: serves clients, and connects to other members.
    Member {
        /// Member ID, which determines the identity.
        member_id: u64,
        /// Name of the member, for information only.
        member_name: String,
        /// DNS names and IP addresses that clients use.
        names: Vec<String>,
    },
    /// Console listener.
    Console {
        /// DNS names and IP addresses that browsers use.
        names: Vec<String>,
    },
    /// Listener for joining hosts.
    JoinServer,
    /// Client.
    Client {
        /// User name.
        user: String,
    },
    /// Administrator: client that may manage the cluster CA.
    Admin {
        /// User name.
        user: String,
    },
}

impl CertificateSubject {
    fn kind(&self) -> IdentityKind {
        match self {
            Self::Member { member_id, .. } => IdentityKind::Member(*member_id),
            Self::Console { .. } | Self::JoinServer => IdentityKind::Server,
            Self::Client { user } => IdentityKind::Client(user.clone()),
            Self::Admin { user } => IdentityKind::Admin(user.clone()),
        }
    }

    pub(crate) fn common_name(&self, domain: &TrustDomain) -> String {
        match self {
            Self::Member {
                member_name,
                member_id,
                ..
            } if member_name.is_empty() => format!("{member_id:x}"),
            Self::Member { member_name, .. } => member_name.clone(),
            Self::Console { names } => names
                .first()
                .map_or("kvorum console", String::as_str)
                .into(),
            Self::JoinServer => domain.join_name(),
            Self::Client { user } | Self::Admin { user } => user.clone(),
        }
    }

    /// Returns the URI of the holder, and the host names.
    pub(crate) fn alternative_names(&self, domain: &TrustDomain) -> Result<Vec<SanType>, PkiError> {
        let uri = self
            .kind()
            .uri(domain)?
            .map(|uri| uri.try_into().map(SanType::URI));
        let hosts = match self {
            Self::Member { names, .. } | Self::Console { names } => parse_host_names(names)?,
            Self::JoinServer => parse_host_names(&[domain.join_name()])?,
            Self::Client { .. } | Self::Admin { .. } => Vec::new(),
        };
        Ok(uri.transpose()?.into_iter().chain(hosts).collect())
    }

    /// Returns `true` if a certificate has exactly the URI and host names of this subject.
    #[must_use]
    pub fn is_named(&self, certificate: &CertificateDer<'_>, domain: &TrustDomain) -> bool {
        let expected_names = self.alternative_names(domain).unwrap_or_default();
        let expected = expected_names.iter().map(|name| match name {
            SanType::DnsName(text) | SanType::URI(text) => text.as_str().into(),
            SanType::IpAddress(IpAddr::V4(ip)) => ip.octets().to_vec(),
            SanType::IpAddress(IpAddr::V6(ip)) => ip.octets().to_vec(),
            _ => Vec::new(),
        });

        let decoded = parsed(certificate);
        let actual = decoded
            .iter()
            .filter_map(|c| c.subject_alternative_name().ok()?)
            .flat_map(|names| &names.value.general_names)
            .map(|name| match name {
                GeneralName::DNSName(text) | GeneralName::URI(text) => text.as_bytes().to_vec(),
                GeneralName::IPAddress(bytes) => bytes.to_vec(),
                _ => Vec::new(),
            });
        expected.collect::<BTreeSet<_>>() == actual.collect()
    }

    pub(crate) fn usages(&self) -> Vec<Usage> {
        match self.kind() {
            IdentityKind::Member(_) => vec![Usage::ServerAuth, Usage::ClientAuth],
            IdentityKind::Server => vec![Usage::ServerAuth],
            IdentityKind::Client(_) | IdentityKind::Admin(_) => vec![Usage::ClientAuth],
        }
    }
}

/// Parses DNS names and IP addresses. Removes duplicates and keeps the order.
fn parse_host_names(names: &[String]) -> Result<Vec<SanType>, PkiError> {
    let mut hosts = Vec::new();
    for name in names {
        let host = match name.parse::<IpAddr>() {
            Ok(ip) => SanType::IpAddress(ip),
            Err(_) => {
                let name = name.to_ascii_lowercase();
                DnsName::try_from(name.as_str()).map_err(|_| PkiError::Name(name.clone()))?;
                SanType::DnsName(name.try_into()?)
            }
        };
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }

    Ok(hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_named_requires_exact_names() {
        let cluster = crate::ca::tests::cluster();
        let member = |member_id, names: &[&str]| CertificateSubject::Member {
            member_id,
            member_name: String::new(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        let subject = member(1, &["a.example", "127.0.0.1", "::1"]);
        let chain = cluster.chain(&subject);
        let is_named = |subject: &CertificateSubject| subject.is_named(&chain[0], &cluster.domain);
        assert!(is_named(&subject));
        assert!(is_named(&member(1, &["::1", "A.example", "127.0.0.1"])));
        assert!(!is_named(&member(2, &["a.example", "127.0.0.1", "::1"])));
        assert!(!is_named(&member(1, &["a.example", "127.0.0.1"])));
        assert!(!is_named(&member(1, &["a.example", "127.0.0.1", "::2"])));
        assert!(!subject.is_named(&chain[0], &TrustDomain([0; 16])));
    }

    #[test]
    fn host_names_are_validated_and_deduplicated() {
        let names = |names: &[&str]| {
            parse_host_names(&names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>())
        };
        let hosts = names(&[
            "a.example",
            "A.example",
            "::1",
            "0:0::1",
            "10.0.0.1",
            "localhost",
        ]);
        assert_eq!(hosts.expect("names").len(), 4);

        for invalid in [
            "",
            "a b",
            "http://a",
            "a:1",
            "[::1]",
            "*",
            "a..b",
            "ä.example",
            "10.0.0.1/8",
        ] {
            names(&[invalid]).expect_err(invalid);
        }
    }
}
