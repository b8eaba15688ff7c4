//! Untrusted input of the PKI code: tokens, certificate requests, chains, keys, sealed secrets.

use std::sync::LazyLock;

use kvorum_pki::{
    CertificateChain, CertificatePurpose, ClientClaim, IdentityKind, JoinToken, KeyPairChain,
    Serial, TrustDomain, TrustStore, certificates_from_pem, csr, parse_identity, seal,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer};

use crate::input::{Input, put_piece};

const KINDS: u8 = 8;
/// A root CA, an issuing CA, a client certificate and a CSR. Their private keys were discarded.
const SEEDS: &[u8] = include_bytes!("pki_seeds.pem");
const DOMAIN: [u8; 16] = [7; 16];
const TOKEN: &str = "kv1.000g40r40m30e209.000g40r40m30e209185gr38e1w.000g40r40m30e209185gr38e1w8124gk.m6466gr\
                     @a.example:2380,2001:db8::1:2380";

/// A trust store and a chain that it accepts.
struct Fixture {
    trust: TrustStore,
    chain: Vec<CertificateDer<'static>>,
}

static FIXTURE: LazyLock<Fixture> = LazyLock::new(|| {
    let mut certificates = certificates_from_pem(SEEDS).expect("PEM");
    let leaf = certificates.pop().expect("a leaf");
    let issuing = certificates.pop().expect("an issuing CA");
    Fixture {
        trust: TrustStore::new(TrustDomain(DOMAIN), certificates),
        chain: vec![leaf, issuing],
    }
});

pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    match input.u8() % KINDS {
        0 => token(input.rest()),
        1 => drop(csr::verify(input.rest())),
        2 => chain(&mut input),
        3 => {
            if let Ok(chain) = CertificateChain::from_pem(input.rest()) {
                let again = CertificateChain::from_pem(chain.to_pem().as_bytes());
                assert_eq!(again.expect("round trip"), chain);
            }
        }
        4 => drop(KeyPairChain::from_pem(input.rest())),
        5 => {
            let key = seal::ClusterKey::generate().expect("random");
            assert!(
                seal::open(&key, input.rest(), b"").is_none(),
                "a forged secret was accepted"
            );
        }
        6 => {
            let holder = kvorum_pki::age_keys::PrivateKey::generate();
            assert!(seal::ClusterKey::from_envelope(input.rest(), &holder).is_none());
        }
        _ => {
            let text = String::from_utf8_lossy(input.rest());
            if let Ok(serial) = text.parse::<Serial>() {
                assert_eq!(
                    serial.to_string().parse::<Serial>().expect("round trip"),
                    serial
                );
            }

            if let Ok(domain) = text.parse::<TrustDomain>() {
                assert_eq!(domain.to_string(), text);
            }
        }
    }
}

fn token(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(token) = JoinToken::parse(text) {
        let plain: String = text.chars().filter(|c| !c.is_ascii_whitespace()).collect();
        assert_eq!(*token.to_text(), plain, "non-canonical token was accepted");
        assert!(!token.addresses.is_empty());
    }
}

/// Checks that no input is accepted as an administrator or member certificate, because the CA has issued none.
fn chain(input: &mut Input<'_>) {
    let mut chain = Vec::new();
    for _ in 0..4 {
        let piece = input.piece();
        if !piece.is_empty() {
            chain.push(piece.to_vec().into());
        }
    }

    let domain = TrustDomain(DOMAIN);
    drop(parse_identity(&chain, &domain));
    drop(ClientClaim::read(&chain, domain));
    for purpose in [
        CertificatePurpose::Client,
        CertificatePurpose::Peer,
        CertificatePurpose::Server,
    ] {
        if let Ok(identity) = FIXTURE.trust.verify_chain(&chain, purpose) {
            let IdentityKind::Client(user) = &identity.kind else {
                panic!("{identity:?}")
            };
            assert_eq!(user, "alice");
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let with = |kind: u8, bytes: &[u8]| [&[kind], bytes].concat();
    let mut chain_seed = vec![2];
    for certificate in &FIXTURE.chain {
        put_piece(&mut chain_seed, certificate);
    }

    let request = CertificateSigningRequestDer::from_pem_slice(SEEDS).expect("a request");
    let holder = kvorum_pki::age_keys::PrivateKey::generate().public_key();
    let envelope = seal::ClusterKey::generate().and_then(|key| key.to_envelope(&holder));
    vec![
        with(0, TOKEN.as_bytes()),
        with(1, &request),
        chain_seed,
        with(3, SEEDS),
        with(4, SEEDS),
        with(5, &[&[1][..], &[0; 60]].concat()),
        with(6, &envelope.expect("encrypts")),
        with(7, b"4a:0b:ff"),
        with(7, FIXTURE.trust.domain.to_string().as_bytes()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_valid() {
        let identity = FIXTURE
            .trust
            .verify_chain(&FIXTURE.chain, CertificatePurpose::Client)
            .expect("accepted");
        assert_eq!(identity.user(), Some("alice"));
        JoinToken::parse(TOKEN).expect("a token");
        let request = CertificateSigningRequestDer::from_pem_slice(SEEDS).expect("a request");
        csr::verify(&request).expect("verified");
    }
}
