//! Where Go's verifier of certificates, and so etcd's, differs from webpki.
//!
//! webpki reduces a trusted certificate to its name and key, whereas Go treats it like any other issuer in the chain. An
//! operator can therefore list a client's own certificate in `trusted-ca-file` without making that client a CA.
//! Source: `Certificate.Verify`, `isValid` and `CheckSignatureFrom` in Go's `crypto/x509`.

use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::Validity;
use crate::crypto_provider::provider;
use crate::der::parsed;
use crate::validity::unix_time;

/// Last arcs of the extensions below 2.5.29 that Go understands, and therefore allows to be critical.
const KNOWN_EXTENSIONS: [u8; 10] = [15, 17, 19, 30, 31, 32, 33, 36, 37, 54];

/// Side of the connection that presents a chain.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Client,
    Server,
}

/// Verification of one chain.
pub(super) struct Verification<'a> {
    pub(super) roots: &'a [CertificateDer<'static>],
    pub(super) side: Side,
    pub(super) now: Timestamp,
}

impl Verification<'_> {
    /// Returns `true` if a leaf and its intermediates lead to one of the roots.
    pub(super) fn accepts(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]) -> bool {
        self.has_valid_path(leaf, rest) || self.accepts_unusual_leaf(leaf)
    }

    fn has_valid_path(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]) -> bool {
        let roots = self.roots.iter();
        let (roots, anchors): (Vec<_>, Vec<_>) = roots
            .filter_map(|root| Some((root, anchor_from_trusted_cert(root).ok()?)))
            .unzip();

        // A renewed CA can be listed twice, with the same name and key.
        let check_issuers = |path: &VerifiedPath<'_>| {
            let depth = path.intermediate_certificates().count();
            let mut intermediates = path.intermediate_certificates();
            let mut candidates = roots
                .iter()
                .zip(&anchors)
                .filter(|(_, anchor)| *anchor == path.anchor());

            // webpki has checked the path length of the intermediates.
            let is_valid = intermediates.all(|issuer| self.may_sign(&issuer.der(), 0))
                && candidates.any(|(root, _)| self.may_sign(root, depth));
            is_valid.then_some(()).ok_or(webpki::Error::UnknownIssuer)
        };

        let usage = match self.side {
            Side::Client => KeyUsage::client_auth(),
            Side::Server => KeyUsage::server_auth(),
        };
        let algorithms = provider().signature_verification_algorithms.all;
        let now = unix_time(self.now);
        EndEntityCert::try_from(leaf).is_ok_and(|leaf| {
            let path = leaf.verify_for_usage(
                algorithms,
                &anchors,
                rest,
                now,
                usage,
                None,
                Some(&check_issuers),
            );
            path.is_ok()
        })
    }

    /// Returns `true` for leaves that Go accepts and webpki does not: those that are trusted themselves, and X.509
    /// version 1 and CA certificates that a trusted root has signed. The latter is safe because the holder of a CA key
    /// could issue any certificate anyway.
    fn accepts_unusual_leaf(&self, der: &CertificateDer<'_>) -> bool {
        let Ok(leaf) = parsed(der) else {
            return false;
        };

        let is_unusual = leaf.is_ca() || leaf.version() == X509Version::V1;
        let is_issuer = |root| is_unusual && has_signed(root, &leaf) && self.may_sign(root, 0);
        self.is_usable(&leaf) && self.roots.iter().any(|root| root == der || is_issuer(root))
    }

    /// Returns `true` if a certificate may be an issuer with `depth` intermediates below it.
    fn may_sign(&self, der: &CertificateDer<'_>, depth: usize) -> bool {
        let Ok(issuer) = parsed(der) else {
            return false;
        };

        let is_ca = issuer
            .basic_constraints()
            .is_ok_and(|constraints| match constraints {
                Some(constraints) => {
                    let depth_max = constraints.value.path_len_constraint;
                    constraints.value.ca
                        && depth_max.is_none_or(|depth_max| depth <= depth_max as usize)
                }
                // Version 1 has no extensions.
                None => issuer.version() != X509Version::V3,
            });
        let key_usage = issuer.key_usage();
        let signs =
            key_usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        is_ca && signs && self.is_usable(&issuer)
    }

    /// Checks what applies to every certificate of a chain: dates, purpose and critical extensions.
    fn is_usable(&self, certificate: &X509Certificate<'_>) -> bool {
        let has_purpose = certificate.extended_key_usage().is_ok_and(|usage| {
            usage.is_none_or(|usage| match self.side {
                _ if usage.value.any => true,
                Side::Client => usage.value.client_auth,
                Side::Server => usage.value.server_auth,
            })
        });

        let mut critical = certificate
            .extensions()
            .iter()
            .filter(|extension| extension.critical);
        let is_understood = critical.all(|extension| {
            matches!(extension.oid.as_bytes(), [0x55, 0x1d, last] if KNOWN_EXTENSIONS.contains(last))
        });
        has_purpose && is_understood && Validity::of(certificate).contains(self.now)
    }
}

fn has_signed(root: &CertificateDer<'_>, certificate: &X509Certificate<'_>) -> bool {
    let Ok(root) = parsed(root) else {
        return false;
    };

    let key = &root.public_key().subject_public_key.data;
    let content = &certificate.tbs_certificate;
    let signature = &certificate.signature_value;
    let algorithms = provider().signature_verification_algorithms.all;

    // A root with name constraints is left to webpki, which enforces them.
    root.subject().as_raw() == certificate.issuer().as_raw()
        && matches!(root.name_constraints(), Ok(None))
        && algorithms.iter().any(|algorithm| {
            let verified = algorithm.verify_signature(key, content.as_ref(), &signature.data);
            verified.is_ok()
        })
}
