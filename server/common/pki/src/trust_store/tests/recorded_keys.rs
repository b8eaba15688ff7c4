//! Attacks on the rule that a client whose key is on record is judged by that record.

use super::*;
use crate::spki_sha256;

const END: Timestamp = Timestamp::from_unix_s(NOW.unix_s() + 100 * 86_400);

fn record(is_renewed: bool) -> KeyRecord {
    KeyRecord {
        kind: IdentityKind::Client("shop".into()),
        series: Serial::from_bytes(&[7]),
        end: END,
        is_renewed,
    }
}

/// Tries every combination of signer, key, claimed holder, expiry, revocation and time.
#[test]
fn certificate_adds_no_right_to_a_recorded_key() {
    let removed = cluster();
    let retired = removed.rotated();
    let current = retired.rotated();
    let foreign = cluster();
    let shop = removed.issue(&client("shop"), Validity::from_now(NOW, DAY));
    let digest = spki_sha256(shop.chain.leaf()).expect("valid").to_vec();
    let thief = KeyPair::generate().expect("random");

    // Each chain, with whether it claims what the record says.
    let mut chains = Vec::new();
    for (signer, key) in [
        (&removed, &shop.key),
        (&retired, &shop.key),
        (&foreign, &shop.key),
        (&removed, &thief),
        (&retired, &thief),
        (&foreign, &thief),
    ] {
        for subject in [
            client("shop"),
            client("root"),
            admin("shop"),
            member_subject(1),
        ] {
            for (domain, days) in [
                (current.domain, 1),
                (current.domain, 9999),
                (TrustDomain([9; 16]), 1),
            ] {
                let validity = Validity::from_now(NOW, days * DAY);
                let chain = signer
                    .issuer
                    .sign(key.signing(), &subject, &domain, validity);
                let is_true = std::ptr::eq(key, &shop.key)
                    && subject == client("shop")
                    && domain == current.domain;
                chains.push((chain.expect("signed").certificates, is_true));
            }
        }
    }

    for situation in ["on record", "key revoked", "user revoked", "locked out"] {
        let mut store = current.trust_store();
        store.retired.roots = vec![retired.root.certificate.clone()];
        store.former_roots = vec![removed.root.certificate.clone()];
        store.client_keys.insert(digest.clone(), record(true));
        match situation {
            "key revoked" => store.revoked_serials = [record(true).series].into(),
            "user revoked" => store.revoked_users = ["shop".into()].into(),
            "locked out" => store.client_keys.clear(),
            _ => {}
        }

        for (index, (chain, is_true)) in chains.iter().enumerate() {
            let granted = store
                .verify_client(chain, END)
                .ok()
                .map(|identity| (identity.kind, identity.serial));
            let expected = (*is_true && situation == "on record")
                .then(|| (record(true).kind, record(true).series));
            assert_eq!(granted, expected, "{situation}, chain {index}");

            store
                .verify_client(chain, END + SECOND)
                .expect_err("its access has ended");
            store
                .verify_chain(chain, CertificatePurpose::Peer)
                .expect_err("not a member");
        }
    }
}

#[test]
fn renewal_that_the_record_lacks_counts_only_if_the_key_is_renewed() {
    let cluster = cluster();
    let shop = cluster.issue(&client("shop"), Validity::from_now(NOW, 200 * DAY));
    let digest = spki_sha256(shop.chain.leaf()).expect("valid").to_vec();

    for is_renewed in [true, false] {
        let mut store = cluster.trust_store();
        store.client_keys.insert(digest.clone(), record(is_renewed));
        let verified = store.verify_client(&shop.chain.certificates, END + SECOND);
        assert_eq!(verified.is_ok(), is_renewed, "{verified:?}");
    }
}

#[test]
fn declared_key_is_its_user_whatever_it_claims_and_never_a_member() {
    let cluster = cluster();
    let key = KeyPair::generate().expect("random");
    let mut store = cluster.trust_store();
    let digest = PublicKeyDigest::of(&key);

    let own = crate::declared_certificate(&key, "root").expect("signed");
    let own = crate::certificates_from_pem(own.as_bytes()).expect("valid");
    let rejected = rejection(&store, &own, CertificatePurpose::Client);
    assert_eq!(rejected, CertificateError::NotDeclared(digest));

    store.declared_keys.insert(digest.0.to_vec(), record(false));
    let foreign = super::cluster();
    let mut chains = vec![own];
    for subject in [admin("root"), member_subject(1)] {
        let validity = Validity::from_now(NOW, DAY);
        let chain = foreign
            .issuer
            .sign(key.signing(), &subject, &cluster.domain, validity);
        chains.push(chain.expect("signed").certificates);
    }

    for chain in chains {
        let identity = store.verify_client(&chain, NOW + 2 * DAY);
        assert_eq!(identity.expect("is declared").kind, record(false).kind);
        rejection(&store, &chain, CertificatePurpose::Peer);
        rejection(&store, &chain, CertificatePurpose::Server);
    }
}
