//! Tests of the CAs and their certificates, and the cluster CA that other tests use.

use std::time::Duration;

use super::*;
use crate::TrustStore;

mod openssl;

pub(crate) const NOW: Timestamp = Timestamp::from_unix_s(1_800_000_000);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// CA of a test cluster.
pub(crate) struct Cluster {
    pub(crate) domain: TrustDomain,
    pub(crate) root: RootCa,
    pub(crate) issuer: IssuingCa,
}

pub(crate) fn cluster() -> Cluster {
    cluster_valid(Validity::UNLIMITED)
}

/// Returns a cluster whose CAs have the given validity.
pub(crate) fn cluster_valid(validity: Validity) -> Cluster {
    let domain = TrustDomain::generate().expect("random");
    let root = RootCa::generate(&domain, validity).expect("a root");
    let issuer = root
        .new_issuing_ca(&domain, validity)
        .expect("an issuing CA");

    Cluster {
        domain,
        root,
        issuer,
    }
}

impl Cluster {
    /// Returns this cluster with a new root, while the old one is still trusted.
    pub(crate) fn rotated(&self) -> Self {
        let root = RootCa::generate(&self.domain, Validity::UNLIMITED).expect("a root");
        let mut issuer = root
            .new_issuing_ca(&self.domain, Validity::UNLIMITED)
            .expect("an issuing CA");
        let cross = self.root.cross_sign(&root).expect("cross-signed");
        issuer.cross = [&[cross], &self.issuer.cross[..]].concat();

        Self {
            domain: self.domain,
            root,
            issuer,
        }
    }

    pub(crate) fn trust_store(&self) -> TrustStore {
        TrustStore::new(self.domain, vec![self.root.certificate.clone()])
    }

    pub(crate) fn issue(&self, subject: &CertificateSubject, validity: Validity) -> KeyPairChain {
        let key = KeyPair::generate().expect("random");
        let public =
            crate::csr::verify(&crate::csr::create(&key).expect("a request")).expect("verified");
        let chain = self
            .issuer
            .sign(&public, subject, &self.domain, validity)
            .expect("signed");
        KeyPairChain::new(key, chain).expect("a pair")
    }

    pub(crate) fn chain(&self, subject: &CertificateSubject) -> Vec<CertificateDer<'static>> {
        let key_pair_chain = self.issue(subject, Validity::from_now(NOW, DAY));
        key_pair_chain.chain.certificates.to_vec()
    }
}

pub(crate) fn member_subject(member_id: u64) -> CertificateSubject {
    CertificateSubject::Member {
        member_id,
        member_name: format!("node-{member_id}"),
        names: vec![
            "node.example".to_owned(),
            "127.0.0.1".to_owned(),
            "::1".to_owned(),
        ],
    }
}

pub(crate) fn client(user: &str) -> CertificateSubject {
    CertificateSubject::Client {
        user: user.to_owned(),
    }
}

pub(crate) fn admin(user: &str) -> CertificateSubject {
    CertificateSubject::Admin {
        user: user.to_owned(),
    }
}

#[test]
fn restores_ca_from_parts() {
    let cluster = cluster();
    let key = |key: &KeyPair| KeyPair::from_pkcs8(key.pkcs8()).expect("its key");
    let root = RootCa::from_parts(cluster.root.certificate.clone(), key(&cluster.root.key))
        .expect("a pair");
    let stored = cluster.issuer.certificate.clone();
    let issuer =
        IssuingCa::from_parts(stored, key(&cluster.issuer.key), Vec::new()).expect("a pair");
    let restored = Cluster {
        domain: cluster.domain,
        root,
        issuer,
    };
    let chain = restored.chain(&client("alice"));
    cluster
        .trust_store()
        .verify_chain(&chain, crate::CertificatePurpose::Client)
        .expect("accepted");
}

#[test]
fn rejects_mismatched_ca_parts() {
    let one = cluster();
    let other = cluster();
    let key = KeyPair::from_pkcs8(other.root.key.pkcs8()).expect("its key");
    let error = RootCa::from_parts(one.root.certificate.clone(), key).expect_err("another key");
    assert!(matches!(error, PkiError::KeyMismatch), "{error}");
    let leaf = one.issue(&client("alice"), Validity::from_now(NOW, DAY));
    let key = KeyPair::from_pkcs8(leaf.key.pkcs8()).expect("its key");
    let error = RootCa::from_parts(leaf.chain.leaf().clone(), key).expect_err("not a CA");
    assert!(matches!(error, PkiError::NotCa), "{error}");
}

#[test]
fn server_certificates_never_outlive_the_issuing_ca() {
    const ISSUING_CA_LIFETIME: Duration = DAY.saturating_mul(90);

    let cluster = cluster_valid(Validity::from_now(NOW, ISSUING_CA_LIFETIME));
    let long = Validity::from_now(NOW, 400 * DAY);
    let not_after =
        |subject: &CertificateSubject| cluster.issue(subject, long).chain.validity.not_after;
    assert_eq!(not_after(&member_subject(1)), NOW + ISSUING_CA_LIFETIME);
    assert_eq!(
        not_after(&CertificateSubject::Console { names: Vec::new() }),
        NOW + ISSUING_CA_LIFETIME
    );
    assert_eq!(not_after(&client("alice")), NOW + 400 * DAY);

    let late = Validity::from_now(NOW + ISSUING_CA_LIFETIME + DAY, DAY);
    let error = cluster
        .issuer
        .issue(&member_subject(1), &cluster.domain, late)
        .expect_err("issuing CA expired");
    assert!(matches!(error, PkiError::InvalidValidity(_)), "{error}");
}

#[test]
fn console_certificate_meets_browser_requirements() {
    let cluster = cluster();
    let names = ["console.example", "10.0.0.7", "2001:db8::7"]
        .map(str::to_owned)
        .to_vec();
    let chain = cluster.chain(&CertificateSubject::Console { names });
    let leaf = parsed(&chain[0]).expect("a certificate");
    assert!(!leaf.is_ca());
    assert!(
        leaf.key_usage()
            .expect("readable")
            .expect("present")
            .value
            .digital_signature()
    );

    let usage = leaf
        .extended_key_usage()
        .expect("readable")
        .expect("present")
        .value;
    assert!(usage.server_auth && !usage.client_auth && usage.other.is_empty());

    let names = leaf
        .subject_alternative_name()
        .expect("readable")
        .expect("present")
        .value;
    assert_eq!(names.general_names.len(), 3);

    let validity = Validity::from_certificate(&chain[0]).expect("dates");
    assert!(validity.not_after.since(validity.not_before) <= 397 * DAY);
    assert_eq!(leaf.raw_serial().len(), 16);
}

#[test]
fn serials_and_ca_names_are_unique() {
    let cluster = cluster();
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..100 {
        assert!(
            seen.insert(
                Serial::from_certificate(&cluster.chain(&client("a"))[0]).expect("a serial")
            )
        );
    }

    let name = |root: &RootCa| {
        parsed(&root.certificate)
            .expect("a root")
            .subject()
            .to_string()
    };

    let other = RootCa::generate(&cluster.domain, Validity::UNLIMITED).expect("a root");
    assert_ne!(
        name(&cluster.root),
        name(&other),
        "a chain would be tried against both"
    );

    assert_eq!(
        domain_of_ca(&cluster.root.certificate),
        Some(cluster.domain)
    );
}

#[test]
fn crl_lists_revoked_serials() {
    use x509_parser::prelude::{CertificateRevocationList, FromDer};

    let cluster = cluster();
    let serial = Serial::from_certificate(&cluster.chain(&client("a"))[0]).expect("a serial");
    let revoked = (serial.clone(), NOW);
    let pem = cluster
        .issuer
        .crl_pem(&[revoked], 7, NOW, NOW + DAY)
        .expect("a list");
    let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).expect("PEM");
    let (_, list) = CertificateRevocationList::from_der(&block.contents).expect("a list");
    let issuer = parsed(&cluster.issuer.certificate).expect("a CA");
    list.verify_signature(issuer.public_key())
        .expect("signed by the issuing CA");

    let listed: Vec<Serial> = list
        .iter_revoked_certificates()
        .map(|entry| Serial::from_bytes(entry.raw_serial()))
        .collect();
    assert_eq!(listed, [serial]);

    cluster
        .issuer
        .crl_pem(&[], 8, NOW, NOW)
        .expect_err("next update is not in the future");
}
