//! Certificate identities and their `kvorum://` URIs.

use kvorum_types::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rustls_pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{X509Certificate, X509Error};

use crate::chain::sha256;
use crate::der::parsed;
use crate::{CertificateError, PkiError, Serial, TrustDomain};

const SCHEME: &str = "kvorum://";
/// Maximum length of a user name. etcd has no limit, but longer names cause problems in many tools.
const USER_BYTES_MAX: usize = 255;
/// Characters that are escaped in a URI: all except letters, digits and `-._~`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Type of a certificate's holder, with its ID or name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityKind {
    /// Member, with its ID.
    Member(u64),
    /// Client, with its user name.
    Client(String),
    /// Administrator: a client that may manage the cluster CA, with its user name.
    Admin(String),
    /// Console or join listener. Not valid as a client.
    Server,
}

impl IdentityKind {
    /// Returns the URI of this holder; `None` for servers, whose certificates have host names only.
    pub(crate) fn uri(&self, domain: &TrustDomain) -> Result<Option<String>, PkiError> {
        let escape = |user: &str| {
            check_subject_name(user)?;
            Ok::<_, PkiError>(utf8_percent_encode(user, ESCAPED).to_string())
        };
        let path = match self {
            Self::Member(member_id) => format!("node/{member_id:x}"),
            Self::Client(user) => format!("client/{}", escape(user)?),
            Self::Admin(user) => format!("admin/{}", escape(user)?),
            Self::Server => return Ok(None),
        };
        Ok(Some(format!("{SCHEME}{domain}/{path}")))
    }

    /// Parses the output of [`IdentityKind::uri`]. No other spelling is accepted, so that each holder has one URI.
    fn from_uri(uri: &str) -> Option<(TrustDomain, Self)> {
        let (domain, path) = uri.strip_prefix(SCHEME)?.split_once('/')?;
        let (kind, name) = path.split_once('/')?;
        let user = || Some(percent_decode_str(name).decode_utf8().ok()?.into_owned());
        let kind = match kind {
            "node" => Self::Member(u64::from_str_radix(name, 16).ok()?),
            "client" => Self::Client(user()?),
            "admin" => Self::Admin(user()?),
            _ => return None,
        };
        let domain = domain.parse().ok()?;
        (kind.uri(&domain).ok()?? == uri).then_some((domain, kind))
    }
}

/// Checks that the name of a user or member is valid in a certificate. The error does not contain the name.
pub fn check_subject_name(name: &str) -> Result<(), PkiError> {
    let reason = if name.is_empty() {
        "must not be empty; specify one"
    } else if name.len() > USER_BYTES_MAX {
        "must not be longer than 255 bytes; use a shorter name"
    } else if name.chars().any(char::is_control) {
        "must not contain a control character; use a name without one"
    } else {
        return Ok(());
    };
    Err(PkiError::User(reason))
}

/// Identity of a TLS peer, from its verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateIdentity {
    /// Type and name of the holder.
    pub kind: IdentityKind,
    /// Serial number by which it is revoked: that of the certificate or, for a client's key on record, of its series.
    pub serial: Serial,
    /// Expiry time of the certificate or, for a client's key on record, the end of its access.
    pub not_after: Timestamp,
    /// SHA-256 of the public key.
    pub key_sha256: [u8; 32],
}

impl CertificateIdentity {
    /// Returns the identity in a leaf certificate of this trust domain, which the caller must verify.
    pub(crate) fn read(
        leaf: &X509Certificate<'_>,
        ours: TrustDomain,
    ) -> Result<Self, CertificateError> {
        let unreadable = |error: X509Error| CertificateError::Unreadable(error.to_string());
        let usages = leaf.extended_key_usage().map_err(unreadable)?;
        let extension = leaf.subject_alternative_name().map_err(unreadable)?;
        let names = extension
            .iter()
            .flat_map(|names| &names.value.general_names);
        let uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) if uri.starts_with(SCHEME) => Some(IdentityKind::from_uri(uri)),
            _ => None,
        });
        let kind = match &uris.collect::<Vec<_>>()[..] {
            [Some((theirs, _))] if *theirs != ours => {
                let theirs = *theirs;
                return Err(CertificateError::WrongTrustDomain { theirs, ours });
            }
            [Some((_, kind))] => Ok(kind.clone()),
            [None] => Err("its kvorum:// URI is malformed"),
            [] if usages.is_some_and(|usages| usages.value.client_auth) => {
                Err("it has no kvorum:// URI")
            }
            [] => Ok(IdentityKind::Server),
            _ => Err("it has more than one kvorum:// URI"),
        };

        Ok(Self {
            kind: kind.map_err(CertificateError::NoIdentity)?,
            serial: Serial::from_bytes(leaf.raw_serial()),
            not_after: Timestamp::from_unix_s(leaf.validity().not_after.timestamp()),
            key_sha256: sha256(leaf.public_key().raw),
        })
    }

    /// Returns the user for requests on this connection, unless a token names another. `None` for members, even if
    /// their name equals that of a user.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match &self.kind {
            IdentityKind::Client(user) | IdentityKind::Admin(user) => Some(user),
            IdentityKind::Member(_) | IdentityKind::Server => None,
        }
    }

    /// Returns `true` for an administrator.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        matches!(self.kind, IdentityKind::Admin(_))
    }

    /// Returns the member ID; `None` for other certificates.
    #[must_use]
    pub fn member_id(&self) -> Option<u64> {
        match self.kind {
            IdentityKind::Member(member_id) => Some(member_id),
            _ => None,
        }
    }

    /// Describes the certificate for error messages.
    #[must_use]
    pub fn describe(&self) -> String {
        match &self.kind {
            IdentityKind::Member(member_id) => format!("the certificate of member {member_id:x}"),
            IdentityKind::Client(user) => format!("the certificate of client {user:?}"),
            IdentityKind::Admin(user) => format!("the certificate of administrator {user:?}"),
            IdentityKind::Server => "a console or join listener certificate".into(),
        }
    }
}

/// Returns the identity in a certificate without any verification: for lists and messages, not for access decisions.
pub fn parse_identity(
    chain: &[CertificateDer<'_>],
    domain: &TrustDomain,
) -> Result<CertificateIdentity, CertificateError> {
    let leaf = chain.first().ok_or(CertificateError::NoCertificate)?;
    let leaf = parsed(leaf).map_err(|error| CertificateError::Unreadable(error.to_string()))?;
    CertificateIdentity::read(&leaf, *domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOMAIN: TrustDomain = TrustDomain([1; 16]);

    #[test]
    fn user_uri_encoding_is_bijective() {
        for user in [
            "root",
            "a b",
            "Ünïcode",
            "a/b",
            "100%",
            "x@y.z",
            "~._-",
            &"u".repeat(255),
        ] {
            let client = IdentityKind::Client(user.to_owned());
            let uri = client.uri(&DOMAIN).expect("a valid name").expect("a URI");
            assert!(uri.is_ascii());
            assert_eq!(uri.matches('/').count(), 4);
            assert_eq!(IdentityKind::from_uri(&uri), Some((DOMAIN, client)));
        }
        for other in [
            "", "a%2fb", "%72oot", "a b", "%", "%4", "%zz", "%FF", "a%00b", "a+b",
        ] {
            let uri = format!("{SCHEME}{DOMAIN}/client/{other}");
            assert_eq!(IdentityKind::from_uri(&uri), None, "{other}");
        }
    }

    #[test]
    fn rejects_invalid_user_names() {
        for user in [
            String::new(),
            "a\nb".to_owned(),
            "a\0b".to_owned(),
            "u".repeat(256),
        ] {
            let client = IdentityKind::Client(user);
            client.uri(&DOMAIN).expect_err("invalid name");
        }
    }
}
