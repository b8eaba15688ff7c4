//! Root CA and issuing CA.
//!
//! The certificates have no name constraints: the DNS names and addresses of members are unknown when a root is
//! created, and rustls rejects all constraints on URIs. Browsers get [`RootCa::constrained_to`] instead.

use std::collections::BTreeSet;
use std::net::IpAddr;

use data_encoding::HEXLOWER;
use kvorum_types::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CidrSubnet,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyIdMethod,
    KeyUsagePurpose, NameConstraints, PublicKeyData, RevokedCertParams, SerialNumber,
};
use rustls_pki_types::{CertificateDer, DnsName};

use crate::chain::sha256;
use crate::der::parsed;
use crate::validity::to_datetime;
use crate::{
    CertificateChain, CertificateSubject, KeyPair, KeyPairChain, PkiError, Serial, TrustDomain,
    Validity, pem,
};

/// Bytes of the key digest that make the name of a CA unique.
const NAME_DIGEST_BYTES: usize = 4;

/// Root CA: trust anchor of the cluster, signs issuing CAs.
#[derive(Debug)]
pub struct RootCa {
    /// Self-signed certificate.
    pub certificate: CertificateDer<'static>,
    /// Private key, which must be encrypted before it is stored.
    pub key: KeyPair,
}

/// Issuing CA: intermediate that signs all other certificates.
#[derive(Debug)]
pub struct IssuingCa {
    /// Certificate signed by the current root.
    pub certificate: CertificateDer<'static>,
    /// Private key, which must be encrypted before it is stored.
    pub key: KeyPair,
    /// Results of [`RootCa::cross_sign`], newest first: the current root signed by its predecessor, that one signed by
    /// its own, and so on. Included in the chains of servers.
    pub cross: Vec<CertificateDer<'static>>,
}

impl RootCa {
    /// Creates a root CA.
    pub fn generate(domain: &TrustDomain, validity: Validity) -> Result<Self, PkiError> {
        let key = KeyPair::generate()?;
        let name = ca_name("root CA", domain, key.signing());
        // Each rotation makes the path to this root longer.
        let params = params(name, IsCa::Ca(BasicConstraints::Unconstrained), validity)?;
        let certificate = params.self_signed(key.signing())?.der().clone();
        Ok(Self { certificate, key })
    }

    /// Restores a root CA. Fails if the certificate is not a CA's, or belongs to another key.
    pub fn from_parts(
        certificate: CertificateDer<'static>,
        key: KeyPair,
    ) -> Result<Self, PkiError> {
        check_pair(&certificate, &key)?;
        Ok(Self { certificate, key })
    }

    /// Creates an issuing CA with a new key.
    pub fn new_issuing_ca(
        &self,
        domain: &TrustDomain,
        validity: Validity,
    ) -> Result<IssuingCa, PkiError> {
        let key = KeyPair::generate()?;
        let name = ca_name("issuing CA", domain, key.signing());
        Ok(IssuingCa {
            certificate: self.sign(&key, name, BasicConstraints::Constrained(0), validity)?,
            key,
            cross: Vec::new(),
        })
    }

    /// Signs the successor of this root, so that clients that trust only this root accept the successor's certificates.
    pub fn cross_sign(&self, successor: &Self) -> Result<CertificateDer<'static>, PkiError> {
        let domain = domain_of_ca(&successor.certificate).ok_or(PkiError::NotCa)?;
        let name = ca_name("root CA", &domain, successor.key.signing());
        let path_length = BasicConstraints::Unconstrained;
        self.sign(&successor.key, name, path_length, Validity::UNLIMITED)
    }

    /// Returns a certificate with the name and key of this root that can vouch only for TLS servers with the given DNS
    /// names and IP addresses, and for the loopback interface. A verifier that trusts it accepts the same chains for
    /// those, so servers need not send it.
    pub fn constrained_to(
        &self,
        domain: &TrustDomain,
        hosts: &BTreeSet<String>,
        validity: Validity,
    ) -> Result<CertificateDer<'static>, PkiError> {
        let name = ca_name("root CA", domain, self.key.signing());
        let mut params = params(name, IsCa::Ca(BasicConstraints::Unconstrained), validity)?;
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.name_constraints = Some(name_constraints(hosts)?);
        Ok(params.self_signed(self.key.signing())?.der().clone())
    }

    fn sign(
        &self,
        key: &KeyPair,
        name: DistinguishedName,
        path_length: BasicConstraints,
        validity: Validity,
    ) -> Result<CertificateDer<'static>, PkiError> {
        let mut params = params(name, IsCa::Ca(path_length), validity)?;
        params.use_authority_key_identifier_extension = true;
        let signer = Issuer::from_ca_cert_der(&self.certificate, self.key.signing())?;
        Ok(params.signed_by(key.signing(), &signer)?.der().clone())
    }
}

impl IssuingCa {
    /// Restores an issuing CA. Fails if the certificate is not a CA's, or belongs to another key.
    pub fn from_parts(
        certificate: CertificateDer<'static>,
        key: KeyPair,
        cross: Vec<CertificateDer<'static>>,
    ) -> Result<Self, PkiError> {
        check_pair(&certificate, &key)?;
        Ok(Self {
            certificate,
            key,
            cross,
        })
    }

    /// Creates a key and signs its certificate, as [`IssuingCa::sign`] does.
    pub fn issue(
        &self,
        subject: &CertificateSubject,
        domain: &TrustDomain,
        validity: Validity,
    ) -> Result<KeyPairChain, PkiError> {
        self.certify(KeyPair::generate()?, subject, domain, validity)
    }

    /// Signs a certificate for an existing key, as [`IssuingCa::sign`] does.
    pub fn certify(
        &self,
        key: KeyPair,
        subject: &CertificateSubject,
        domain: &TrustDomain,
        validity: Validity,
    ) -> Result<KeyPairChain, PkiError> {
        let chain = self.sign(key.signing(), subject, domain, validity)?;
        KeyPairChain::new(key, chain)
    }

    /// Signs a certificate for the holder of `public`. Server certificates never outlive the issuing CA, because
    /// clients verify them with the CA certificate in the chain. Client certificates may, because members ignore the
    /// CA's expiry.
    pub fn sign(
        &self,
        public: &impl PublicKeyData,
        subject: &CertificateSubject,
        domain: &TrustDomain,
        validity: Validity,
    ) -> Result<CertificateChain, PkiError> {
        let usages = subject.usages();
        let is_server = usages.contains(&ExtendedKeyUsagePurpose::ServerAuth);
        let validity = if is_server {
            validity.intersect(Validity::from_certificate(&self.certificate)?)
        } else {
            validity
        };

        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, subject.common_name(domain));
        let mut params = params(name, IsCa::ExplicitNoCa, validity)?;
        params.subject_alt_names = subject.alternative_names(domain)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;

        let leaf = params.signed_by(public, &self.signer()?)?.der().clone();
        let mut chain = vec![leaf, self.certificate.clone()];
        if is_server {
            chain.extend_from_slice(&self.cross);
        }
        CertificateChain::new(chain)
    }

    /// Returns a signed list of revoked certificates as PEM, for external software; members use the replicated
    /// revocations. `revoked` are serial numbers with the time of their revocation. `number` must increase with each
    /// list.
    pub fn crl_pem(
        &self,
        revoked: &[(Serial, Timestamp)],
        number: u64,
        now: Timestamp,
        next: Timestamp,
    ) -> Result<String, PkiError> {
        let revoked = revoked.iter().map(|(serial, revoked_at)| {
            Ok(RevokedCertParams {
                serial_number: SerialNumber::from_slice(serial.as_bytes()),
                revocation_time: to_datetime(*revoked_at)?,
                reason_code: None,
                invalidity_date: None,
            })
        });

        let params = CertificateRevocationListParams {
            this_update: to_datetime(now)?,
            next_update: to_datetime(next)?,
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect::<Result<_, PkiError>>()?,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = params.signed_by(&self.signer()?)?;
        Ok(pem::encode("X509 CRL", list.der()).to_string())
    }

    pub(crate) fn signer(&self) -> Result<Issuer<'static, &rcgen::KeyPair>, PkiError> {
        Ok(Issuer::from_ca_cert_der(
            &self.certificate,
            self.key.signing(),
        )?)
    }
}

/// Returns constraints that permit exactly these hosts and the loopback interface.
fn name_constraints(hosts: &BTreeSet<String>) -> Result<NameConstraints, PkiError> {
    // A type of name without a permitted subtree is unrestricted, so the list must have both types.
    let mut hosts: BTreeSet<String> = hosts.iter().map(|host| host.to_ascii_lowercase()).collect();
    hosts.extend(["localhost", "127.0.0.1"].map(str::to_owned));

    let mut permitted_subtrees = Vec::new();
    let mut excluded_subtrees = Vec::new();
    for host in &hosts {
        if let Ok(ip) = host.parse::<IpAddr>() {
            let prefix = if ip.is_ipv4() { 32 } else { 128 };
            let subnet = CidrSubnet::from_addr_prefix(ip, prefix);
            permitted_subtrees.push(GeneralSubtree::IpAddress(subnet));
            continue;
        }

        DnsName::try_from(host.as_str()).map_err(|_| PkiError::Name(host.clone()))?;
        permitted_subtrees.push(GeneralSubtree::DnsName(host.clone()));

        // A permitted name includes all names below it, and a host can be named like a top-level domain.
        let below = format!(".{host}");
        if !hosts.iter().any(|other| other.ends_with(&below)) {
            excluded_subtrees.push(GeneralSubtree::DnsName(below));
        }
    }

    Ok(NameConstraints {
        permitted_subtrees,
        excluded_subtrees,
    })
}

/// Returns the distinguished name of a CA. A digest of the key makes it unique.
fn ca_name(role: &str, domain: &TrustDomain, key: &rcgen::KeyPair) -> DistinguishedName {
    let digest = sha256(&key.subject_public_key_info());
    let digest = HEXLOWER.encode(&digest[..NAME_DIGEST_BYTES]);
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, domain.to_string());
    name.push(DnType::CommonName, format!("kvorum {role} {digest}"));
    name
}

/// Returns the parameters of a certificate with a new serial number; the usages are those of a CA.
fn params(
    name: DistinguishedName,
    is_ca: IsCa,
    validity: Validity,
) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = validity.dates()?;
    params.serial_number = Some(SerialNumber::from_slice(Serial::generate()?.as_bytes()));
    params.distinguished_name = name;
    params.is_ca = is_ca;
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn check_pair(certificate: &CertificateDer<'_>, key: &KeyPair) -> Result<(), PkiError> {
    if parsed(certificate)?.is_ca() {
        key.check_certificate(certificate)
    } else {
        Err(PkiError::NotCa)
    }
}

/// Returns the trust domain in the subject of a CA certificate.
pub(crate) fn domain_of_ca(certificate: &CertificateDer<'_>) -> Option<TrustDomain> {
    let certificate = parsed(certificate).ok()?;
    let mut organizations = certificate.subject().iter_organization();
    organizations.next()?.as_str().ok()?.parse().ok()
}

#[cfg(test)]
pub(crate) mod tests;
