//! Selects the certificate for a console connection: ACME challenge, public certificate, or fallback.

use std::sync::Arc;

use kvorum_types::Timestamp;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_acme::{ResolvesServerCertAcme, is_tls_alpn_challenge};
use tokio::sync::watch;

use crate::{KeyPairChain, PkiError, ReloadableTls, Validity};

/// Selects a certificate by the SNI name and ALPN protocol of a connection.
#[derive(Debug)]
pub struct AcmeResolver {
    /// Configuration with the certificate for all other names.
    fallback: ReloadableTls,
    public: watch::Sender<Option<PublicCertificate>>,
    /// Responses to the challenges of the current order.
    challenges: watch::Sender<Option<Arc<ResolvesServerCertAcme>>>,
}

#[derive(Debug)]
struct PublicCertificate {
    names: Vec<String>,
    not_after: Timestamp,
    certified_key: Arc<CertifiedKey>,
}

impl AcmeResolver {
    pub(super) fn new(fallback: ReloadableTls) -> Self {
        Self {
            fallback,
            public: watch::Sender::new(None),
            challenges: watch::Sender::new(None),
        }
    }

    /// Uses the certificate for new connections to these names.
    pub(super) fn install(
        &self,
        names: &[String],
        key_pair_chain: &KeyPairChain,
    ) -> Result<Validity, PkiError> {
        let validity = key_pair_chain.chain.validity;
        self.public.send_replace(Some(PublicCertificate {
            names: names.to_vec(),
            not_after: validity.not_after,
            certified_key: Arc::new(key_pair_chain.to_certified_key()?),
        }));
        Ok(validity)
    }

    pub(super) fn set_challenges(&self, challenges: Arc<ResolvesServerCertAcme>) {
        self.challenges.send_replace(Some(challenges));
    }
}

impl ResolvesServerCert for AcmeResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if is_tls_alpn_challenge(&hello) {
            let challenges = self.challenges.borrow().clone();
            return challenges?.resolve(hello);
        }

        let name = hello.server_name().unwrap_or_default();
        let matches_name = |known: &String| known.eq_ignore_ascii_case(name);
        match &*self.public.borrow() {
            // Prefer the cluster's certificate, which a browser may trust, to an expired public one.
            Some(public)
                if Timestamp::now().whole_second() <= public.not_after
                    && public.names.iter().any(matches_name) =>
            {
                Some(Arc::clone(&public.certified_key))
            }
            _ => self.fallback.borrow().cert_resolver.resolve(hello),
        }
    }
}
