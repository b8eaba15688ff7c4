//! Per-test CA that issues server and client certificates.

use std::{path::Path, sync::Arc};

use kvorum_tests::process::write_private;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustls::{ClientConfig, RootCertStore, pki_types::PrivateKeyDer};

/// The member's TLS flags and their file names.
pub(crate) const FILES: [(&str, &str); 3] = [
    ("--cert-file", "server.pem"),
    ("--key-file", "server.key"),
    ("--trusted-ca-file", "ca.pem"),
];

pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// Creates a CA and writes the certificate files for a server at 127.0.0.1.
    pub(crate) fn new(dir: &Path) -> Self {
        let mut params = named("the authority of a test");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let authority = Self(CertifiedIssuer::self_signed(params, key).expect("signs"));
        let names = vec!["127.0.0.1".to_owned()];
        let server = CertificateParams::new(names).expect("an address");
        let (certificate, key) = authority.sign(server, ExtendedKeyUsagePurpose::ServerAuth);
        let ca = authority.0.pem();

        for ((_, file), text) in FILES
            .iter()
            .zip([certificate.pem(), key.serialize_pem(), ca])
        {
            write_private(&dir.join(file), text.as_bytes());
        }

        authority
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        purpose: ExtendedKeyUsagePurpose,
    ) -> (rcgen::Certificate, KeyPair) {
        params.extended_key_usages = vec![purpose];
        let key = KeyPair::generate().expect("a key");
        (params.signed_by(&key, &self.0).expect("signs"), key)
    }

    /// TLS configuration of a client with a certificate for this common name.
    pub(crate) fn client(&self, common_name: &str) -> Arc<ClientConfig> {
        self.client_of(common_name, self)
    }

    /// TLS configuration of a client of this CA that trusts the server of another CA.
    pub(crate) fn client_of(&self, common_name: &str, server: &Self) -> Arc<ClientConfig> {
        let purpose = ExtendedKeyUsagePurpose::ClientAuth;
        let (certificate, key) = self.sign(named(common_name), purpose);
        let mut roots = RootCertStore::empty();
        roots.add(server.0.der().clone()).expect("a root");

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default TLS versions")
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate.der().clone()], key)
            .expect("a valid pair");
        config.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(config)
    }
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if !common_name.is_empty() {
        let name = DnType::CommonName;
        params.distinguished_name.push(name, common_name);
    }
    params
}
