//! TLS verification on the joining host, which trusts only the root that its join token pins.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls_pki_types::CertificateDer;

use super::JOIN_PROTOCOL;
use super::peer::tls13_client;
use super::verifier::ChainVerifier;
use crate::ca::domain_of_ca;
use crate::{
    CertificateError, CertificatePurpose, CertificateSubject, KeyPairChain, PkiError, RootPin,
    TrustDomain, TrustStore,
};

/// The pin accepts only the join listener of the cluster with this root.
impl RootPin {
    /// Returns the client configuration of a joining host. Accepts any server name and sends none.
    pub fn client_config(self) -> Result<ClientConfig, PkiError> {
        join_client_config(vec![self], None)
    }

    /// Verifies the certificates of the server, regardless of their dates, and returns the trust domain of its cluster.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<TrustDomain, CertificateError> {
        let is_pinned =
            |root: &&CertificateDer<'_>| Self::from_certificate(root).is_ok_and(|pin| pin == *self);
        let root = chain
            .iter()
            .skip(1)
            .find(is_pinned)
            .ok_or(CertificateError::PinMismatch)?;
        let domain = domain_of_ca(root)
            .ok_or(CertificateError::NoIdentity("its root has no trust domain"))?;

        // Roots that are part of the chain do not affect the verification.
        let trust_store = TrustStore::new(domain, vec![root.clone().into_owned()]);
        trust_store.verify_chain(chain, CertificatePurpose::Server)?;

        if chain
            .first()
            .is_some_and(|leaf| CertificateSubject::JoinServer.is_named(leaf, &domain))
        {
            Ok(domain)
        } else {
            Err(CertificateError::WrongKeyUsage {
                used_as: "the join listener",
                what: format!("it does not have the name {}", domain.join_name()),
            })
        }
    }
}

/// Returns the configuration of a client that renews its certificate `own` with a cluster that has one of `roots`.
pub fn renewal_client_config(
    own: &KeyPairChain,
    roots: &[CertificateDer<'_>],
) -> Result<ClientConfig, PkiError> {
    let pins = roots.iter().map(RootPin::from_certificate);
    join_client_config(pins.collect::<Result<_, _>>()?, Some(own))
}

fn join_client_config(
    pins: Vec<RootPin>,
    own: Option<&KeyPairChain>,
) -> Result<ClientConfig, PkiError> {
    let verifier = ChainVerifier::new(move |chain, _| {
        let results = pins.iter().map(|pin| pin.verify(chain));
        let verified = results
            .reduce(Result::or)
            .unwrap_or(Err(CertificateError::PinMismatch));
        verified.map(drop).map_err(CertificateError::into_tls)
    });

    let builder = tls13_client()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let mut config = match own {
        Some(own) => {
            builder.with_client_auth_cert(own.chain.certificates.clone(), own.key.private_der())?
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    Ok(config)
}
