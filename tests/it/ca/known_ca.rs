//! A CA whose keys the test knows, installed where a member would create its own. Lets tests create certificates that
//! no member would issue.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::ca::{ISSUING_KEY_AAD, ROOT_KEY_AAD};
use kvorum_pki::age_keys::PrivateKey;
use kvorum_pki::seal::{ClusterKey, seal};
use kvorum_pki::{
    CertificateSubject, IssuingCa, KeyPair, KeyPairChain, RootCa, TrustDomain, TrustStore,
    Validity, certificates_to_pem, secret_files, tls,
};
use kvorum_proto::kvorumpb::{CaInit, IssuingCaRecord};
use prost::Message as _;
use rustls::ServerConfig;
use serde_json::Value;

pub(crate) const HOUR_S: i64 = 3600;
pub(crate) const DAY_S: i64 = 24 * HOUR_S;
pub(crate) const DAY: Duration = Duration::from_secs(DAY_S.unsigned_abs());

pub(crate) struct KnownCa {
    pub(crate) domain: TrustDomain,
    pub(crate) root: RootCa,
    pub(crate) issuer: IssuingCa,
}

impl KnownCa {
    pub(crate) fn generate() -> Self {
        let domain = TrustDomain::generate().expect("random");
        let root = RootCa::generate(&domain, Validity::UNLIMITED).expect("a root");
        let issuer = root
            .new_issuing_ca(&domain, Validity::UNLIMITED)
            .expect("an issuer");

        Self {
            domain,
            root,
            issuer,
        }
    }

    pub(crate) fn sign(&self, subject: &CertificateSubject, validity: Validity) -> KeyPairChain {
        let issued = self.issuer.issue(subject, &self.domain, validity);
        issued.expect("signed")
    }

    /// Returns the TLS configuration of a member's join listener with this certificate.
    pub(crate) fn join_server(&self, bundle: &KeyPairChain) -> Arc<ServerConfig> {
        let trust = TrustStore::new(self.domain, vec![self.root.certificate.clone()]);
        let config = tls::join_server_config(bundle, &trust, Arc::new(|_, _| Ok(())));
        Arc::new(config.expect("valid"))
    }

    /// Issues a certificate for the member in `data_dir`.
    pub(crate) fn node(&self, data_dir: &Path, validity: Validity) -> KeyPairChain {
        let member = fs::read(data_dir.join("member.json")).expect("member.json exists");
        let member: Value = serde_json::from_slice(&member).expect("valid JSON");
        let id = member["member_id"].as_str().expect("a hexadecimal ID");
        let subject = CertificateSubject::Member {
            member_id: u64::from_str_radix(id, 16).expect("a hexadecimal ID"),
            member_name: member["name"].as_str().unwrap_or_default().to_owned(),
            names: vec!["127.0.0.1".into(), "localhost".into()],
        };
        self.sign(&subject, validity)
    }

    /// Installs this CA for the member in `data_dir`, which must not have one yet.
    pub(crate) fn install(&self, data_dir: &Path, node: &KeyPairChain) {
        let cluster_key = ClusterKey::generate().expect("random");
        let member_key = PrivateKey::generate();
        let envelope = cluster_key.to_envelope(&member_key.public_key());
        let sealed = |key: &KeyPair, aad| {
            let sealed = seal(&cluster_key, key.pkcs8(), aad);
            sealed.expect("sealed").into()
        };
        let init = CaInit {
            domain: self.domain.0.to_vec().into(),
            root_der: self.root.certificate.to_vec().into(),
            sealed_root_key: sealed(&self.root.key, ROOT_KEY_AAD),
            issuer: Some(IssuingCaRecord {
                der: self.issuer.certificate.to_vec().into(),
                sealed_key: sealed(&self.issuer.key, ISSUING_KEY_AAD),
                ..IssuingCaRecord::default()
            }),
            holder: None,
        };

        let dir = data_dir.join("pki");
        secret_files::create_dir(&dir).expect("a directory");
        let ca = certificates_to_pem(std::slice::from_ref(&self.root.certificate));
        for (name, bytes) in [
            (secret_files::MEMBER_KEY, member_key.to_text().as_bytes()),
            (secret_files::CLUSTER_KEY, &envelope.expect("encrypts")),
            (secret_files::CA_PEM, ca.as_bytes()),
            (secret_files::MEMBER_PEM, node.to_pem().as_bytes()),
            ("pending-ca", &init.encode_to_vec()),
            (secret_files::DOMAIN, self.domain.to_string().as_bytes()),
        ] {
            secret_files::write_secret(&dir, name, bytes).expect("written");
        }
    }
}
