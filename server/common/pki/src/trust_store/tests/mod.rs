//! Accepted and rejected certificates, with a specific error for each case.

use std::collections::BTreeSet;

use kvorum_test_support::{scaled, seeded_rng};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, SanType};

use super::*;
use crate::ca::tests::{
    Cluster, DAY, NOW, SECOND, admin, client, cluster, cluster_valid, member_subject,
};
use crate::{CertificateSubject, KeyPair, RootCa, parse_identity};

fn rejection(
    trust_store: &TrustStore,
    chain: &[CertificateDer<'_>],
    purpose: CertificatePurpose,
) -> CertificateError {
    trust_store
        .verify_chain(chain, purpose)
        .expect_err("rejected")
}

#[test]
fn uri_determines_identity() {
    let cluster = cluster();
    let trust_store = cluster.trust_store();
    let identify = |subject: &CertificateSubject, purpose| {
        trust_store
            .verify_chain(&cluster.chain(subject), purpose)
            .expect("accepted")
    };
    let member = identify(&member_subject(0xfeed), CertificatePurpose::Peer);
    assert_eq!(member.kind, IdentityKind::Member(0xfeed));
    assert_eq!(
        (member.user(), member.member_id(), member.is_admin()),
        (None, Some(0xfeed), false)
    );

    identify(&member_subject(1), CertificatePurpose::Client);
    identify(&member_subject(1), CertificatePurpose::Server);
    let alice = identify(&client("alice & co/ü"), CertificatePurpose::Client);
    assert_eq!(alice.kind, IdentityKind::Client("alice & co/ü".to_owned()));
    assert_eq!(
        (alice.user(), alice.is_admin()),
        (Some("alice & co/ü"), false)
    );

    let root = identify(&admin("root"), CertificatePurpose::Client);
    assert_eq!((root.user(), root.is_admin()), (Some("root"), true));
    assert_eq!(root.not_after, NOW + DAY);

    let console = identify(
        &CertificateSubject::Console {
            names: vec!["10.0.0.1".to_owned()],
        },
        CertificatePurpose::Server,
    );
    assert_eq!(
        (console.kind.clone(), console.user()),
        (IdentityKind::Server, None)
    );

    assert_eq!(
        identify(&CertificateSubject::JoinServer, CertificatePurpose::Server).kind,
        IdentityKind::Server
    );
}

#[test]
fn member_name_is_not_user_name() {
    let cluster = cluster();
    let subject = CertificateSubject::Member {
        member_id: 1,
        member_name: "root".to_owned(),
        names: Vec::new(),
    };

    let identity = cluster
        .trust_store()
        .verify_chain(&cluster.chain(&subject), CertificatePurpose::Client)
        .expect("a member may be a client");
    assert_eq!(identity.user(), None);
}

#[test]
fn only_members_are_peers() {
    let cluster = cluster();
    let trust_store = cluster.trust_store();
    for subject in [client("alice"), admin("root")] {
        let error = rejection(
            &trust_store,
            &cluster.chain(&subject),
            CertificatePurpose::Peer,
        );
        assert!(matches!(error, CertificateError::NotMember(_)), "{error}");
    }

    let console = CertificateSubject::Console {
        names: vec!["a.example".to_owned()],
    };
    let error = rejection(
        &trust_store,
        &cluster.chain(&console),
        CertificatePurpose::Peer,
    );
    assert!(
        matches!(error, CertificateError::WrongKeyUsage { .. }),
        "{error}"
    );
}

#[test]
fn enforces_key_usage() {
    let cluster = cluster();
    let trust_store = cluster.trust_store();
    for subject in [client("alice"), admin("root")] {
        let error = rejection(
            &trust_store,
            &cluster.chain(&subject),
            CertificatePurpose::Server,
        );
        assert!(
            matches!(
                error,
                CertificateError::WrongKeyUsage {
                    used_as: "servers",
                    ..
                }
            ),
            "{error}"
        );
    }

    let error = rejection(
        &trust_store,
        &cluster.chain(&CertificateSubject::JoinServer),
        CertificatePurpose::Client,
    );

    assert!(
        matches!(
            error,
            CertificateError::WrongKeyUsage {
                used_as: "clients",
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn wrong_trust_domain_and_unknown_root_are_distinct_errors() {
    let ours = cluster();
    let theirs = cluster();
    let trust_store = ours.trust_store();
    let error = rejection(
        &trust_store,
        &theirs.chain(&member_subject(1)),
        CertificatePurpose::Peer,
    );
    assert_eq!(
        error,
        CertificateError::WrongTrustDomain {
            theirs: theirs.domain,
            ours: ours.domain
        }
    );

    // An attacker who knows our trust domain and creates a CA with its name.
    let root = RootCa::generate(&ours.domain, Validity::UNLIMITED).expect("a root");
    let issuer = root
        .new_issuing_ca(&ours.domain, Validity::UNLIMITED)
        .expect("an issuing CA");
    let forged = Cluster {
        domain: ours.domain,
        root,
        issuer,
    };

    for (subject, purpose) in [
        (member_subject(1), CertificatePurpose::Peer),
        (admin("root"), CertificatePurpose::Client),
    ] {
        assert_eq!(
            rejection(&trust_store, &forged.chain(&subject), purpose),
            CertificateError::UnknownAuthority
        );
    }

    // A URI of another trust domain, signed by our own CA, is rejected although only we could have issued it.
    let validity = Validity::from_now(NOW, DAY);
    let issued = ours
        .issuer
        .issue(&member_subject(1), &theirs.domain, validity);
    let chain = issued.expect("signed").chain.certificates.to_vec();
    let error = rejection(&trust_store, &chain, CertificatePurpose::Peer);
    assert!(
        matches!(error, CertificateError::WrongTrustDomain { .. }),
        "{error}"
    );
}

#[test]
fn chain_is_verified_without_its_dates() {
    let cluster = cluster_valid(Validity::from_now(NOW, 90 * DAY));
    let validity = Validity::from_now(NOW, 400 * DAY);
    let chain = cluster.issue(&client("alice"), validity).chain.certificates;

    let trust_store = cluster.trust_store();
    let identity = trust_store.verify_chain(&chain, CertificatePurpose::Client);
    assert_eq!(identity.expect("accepted").not_after, NOW + 400 * DAY);
}

#[test]
fn rejects_revoked_member_with_any_certificate() {
    let cluster = cluster();
    let mut trust_store = cluster.trust_store();
    trust_store.revoked_members.insert(1);

    let error = rejection(
        &trust_store,
        &cluster.chain(&member_subject(1)),
        CertificatePurpose::Peer,
    );
    assert!(matches!(error, CertificateError::Revoked(_)), "{error}");

    let other = cluster.chain(&member_subject(2));
    trust_store
        .verify_chain(&other, CertificatePurpose::Peer)
        .expect("accepted");
}

#[test]
fn revoked_certificates_are_rejected_anywhere_in_the_chain() {
    let cluster = cluster();
    let chain = cluster.chain(&client("alice"));
    let mut trust_store = cluster.trust_store();
    let serial = Serial::from_certificate(&chain[0]).expect("a serial");
    trust_store.revoked_serials.insert(serial.clone());
    assert_eq!(
        rejection(&trust_store, &chain, CertificatePurpose::Client),
        CertificateError::Revoked(serial)
    );

    trust_store
        .verify_chain(&cluster.chain(&client("alice")), CertificatePurpose::Client)
        .expect("another certificate of the same user");

    let issuer_serial = Serial::from_certificate(&cluster.issuer.certificate).expect("a serial");
    trust_store.revoked_serials = BTreeSet::from([issuer_serial]);
    let error = rejection(&trust_store, &chain, CertificatePurpose::Client);
    assert!(
        error.to_string().contains("issuing CA was revoked"),
        "{error}"
    );
}

#[test]
fn rejection_messages_are_distinct() {
    let cluster = cluster();
    let mut trust_store = cluster.trust_store();
    let chain = cluster.chain(&client("alice"));
    let mut messages = BTreeSet::new();
    let mut assert_unique =
        |error: CertificateError| assert!(messages.insert(error.to_string()), "{error} twice");
    assert_unique(rejection(&trust_store, &[], CertificatePurpose::Client));
    assert_unique(rejection(
        &trust_store,
        &[CertificateDer::from(vec![1, 2, 3])],
        CertificatePurpose::Client,
    ));
    assert_unique(rejection(
        &trust_store,
        &super::tests::cluster().chain(&client("alice")),
        CertificatePurpose::Client,
    ));
    assert_unique(rejection(&trust_store, &chain, CertificatePurpose::Peer));
    assert_unique(rejection(&trust_store, &chain, CertificatePurpose::Server));
    assert_unique(CertificateError::expired(NOW + 2 * DAY, NOW + DAY));
    assert_unique(rejection(
        &trust_store,
        &vec![chain[0].clone(); CHAIN_MAX + 1],
        CertificatePurpose::Client,
    ));
    assert_unique(rejection(
        &trust_store,
        &vec![chain[0].clone(); SAME_NAME_MAX + 1],
        CertificatePurpose::Client,
    ));
    assert_unique(rejection(
        &trust_store,
        &chain[1..],
        CertificatePurpose::Client,
    ));
    trust_store
        .revoked_serials
        .insert(Serial::from_certificate(&chain[0]).expect("a serial"));
    assert_unique(rejection(&trust_store, &chain, CertificatePurpose::Client));
    trust_store.roots.clear();
    assert_unique(rejection(&trust_store, &chain, CertificatePurpose::Client));
}

#[test]
fn rejects_malformed_identities_from_own_ca() {
    let cluster = cluster();
    let trust_store = cluster.trust_store();
    let domain = cluster.domain;
    let signed = |uris: &[String], usages: &[ExtendedKeyUsagePurpose]| {
        let mut params = CertificateParams::default();
        let at = |time| crate::validity::to_datetime(time).expect("a date");
        (params.not_before, params.not_after) = (at(NOW - 3600 * SECOND), at(NOW + DAY));
        let uri = |uri: &String| SanType::URI(uri.as_str().try_into().expect("ascii"));
        params.subject_alt_names = uris.iter().map(uri).collect();
        params.extended_key_usages = usages.to_vec();

        let key = KeyPair::generate().expect("random");
        let signer = cluster.issuer.signer().expect("a signer");
        let leaf = params
            .signed_by(key.signing(), &signer)
            .expect("signed")
            .der()
            .clone();
        vec![leaf, cluster.issuer.certificate.clone()]
    };

    let for_clients = [ExtendedKeyUsagePurpose::ClientAuth];
    let node = format!("kvorum://{domain}/node/1");
    let error = rejection(
        &trust_store,
        &signed(std::slice::from_ref(&node), &for_clients),
        CertificatePurpose::Peer,
    );
    assert!(
        matches!(error, CertificateError::NotMember(_)),
        "both usages are required: {error}"
    );

    let two = [node, format!("kvorum://{domain}/admin/root")];
    for uris in [
        &two[..],
        &[],
        &[format!("kvorum://{domain}/node/0x1")],
        &[format!("kvorum://{domain}/node/01")],
        &[format!("kvorum://{domain}/node/+1")],
        &[format!("kvorum://{domain}/node/")],
        &[format!("kvorum://{domain}/owner/root")],
        &[format!("kvorum://{domain}/admin/")],
        &[format!("kvorum://{domain}/admin/%72oot")],
        &[format!("kvorum://{domain}")],
        &["kvorum://".to_owned()],
    ] {
        let error = rejection(
            &trust_store,
            &signed(uris, &for_clients),
            CertificatePurpose::Client,
        );
        assert!(
            matches!(error, CertificateError::NoIdentity(_)),
            "{uris:?}: {error}"
        );
    }
}

#[test]
fn ca_and_client_certificates_are_not_interchangeable() {
    let cluster = cluster();
    let trust_store = cluster.trust_store();
    let issuing = [cluster.issuer.certificate.clone()];
    trust_store
        .verify_chain(&issuing, CertificatePurpose::Client)
        .expect_err("CA certificate");
    trust_store
        .verify_chain(
            std::slice::from_ref(&cluster.root.certificate),
            CertificatePurpose::Client,
        )
        .expect_err("the root");

    // A client that uses its key to sign certificates.
    let alice = cluster.issue(&client("alice"), Validity::from_now(NOW, DAY));
    let mut params = CertificateParams::default();
    let uri = format!("kvorum://{}/admin/root", cluster.domain);
    params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("ascii"))];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

    let key = KeyPair::generate().expect("random");
    let signer = rcgen::Issuer::from_ca_cert_der(alice.chain.leaf(), alice.key.signing());
    let forged = params
        .signed_by(key.signing(), &signer.expect("a signer"))
        .expect("signed");
    let mut chain = vec![forged.der().clone()];
    chain.extend(alice.chain.certificates.iter().cloned());
    trust_store
        .verify_chain(&chain, CertificatePurpose::Client)
        .expect_err("signed by a client");
}

#[test]
fn retired_root_vouches_only_for_what_is_on_record() {
    use CertificatePurpose::{Client, Peer};

    let old = cluster();
    let new = old.rotated();
    let validity = Validity::from_now(NOW, DAY);
    let member = old.issue(&member_subject(7), validity);
    let member_key = crate::spki_sha256(member.chain.leaf()).expect("valid");
    let mut trust_store = new.trust_store();
    trust_store.retired = RetiredRoots {
        roots: vec![old.root.certificate.clone()],
        member_keys: [(7, member_key.to_vec())].into(),
    };
    let sign = |key: &KeyPair, subject| {
        let chain = old
            .issuer
            .sign(key.signing(), &subject, &old.domain, validity);
        chain.expect("signed").certificates
    };

    for (chain, purpose) in [
        (sign(&member.key, member_subject(7)), Peer),
        (new.chain(&client("bob")), Client),
        (new.chain(&member_subject(8)), Peer),
    ] {
        trust_store.verify_chain(&chain, purpose).expect("accepted");
    }

    for (chain, purpose) in [
        (old.chain(&client("alice")), Client),
        (sign(&member.key, admin("root")), Client),
        (old.chain(&member_subject(7)), Peer),
        (sign(&member.key, member_subject(8)), Peer),
        // A root of the thief's own, cross-signed with the stolen key.
        (old.rotated().chain(&member_subject(7)), Peer),
    ] {
        let verified = trust_store.verify_chain(&chain, purpose);
        assert_eq!(verified, Err(CertificateError::NotOnRecord));
    }
}

#[test]
fn own_chain_retires_the_roots_before_it() {
    let old = cluster();
    let new = old.rotated();
    let validity = Validity::from_now(NOW, DAY);
    let own = new.issue(&member_subject(1), validity).chain;
    let mut both = old.trust_store();
    both.roots.push(new.root.certificate.clone());

    for mut stale in [old.trust_store(), both] {
        stale.catch_up_with(&own);
        let verify = |chain: Vec<_>| stale.verify_chain(&chain, CertificatePurpose::Client);
        verify(new.chain(&client("alice"))).expect("accepted");
        let forged = verify(old.chain(&admin("root")));
        assert_eq!(forged, Err(CertificateError::NotOnRecord));
    }

    let mut ahead = new.rotated().trust_store();
    let before = ahead.clone();
    ahead.catch_up_with(&own);
    assert_eq!(ahead, before);
}

#[test]
fn chain_verifies_with_both_roots_during_rotation() {
    let old = cluster();
    let rotated = old.rotated();
    let chain = rotated.chain(&member_subject(7));
    assert_eq!(chain.len(), 3);

    for trust_store in [old.trust_store(), rotated.trust_store()] {
        trust_store
            .verify_chain(&chain, CertificatePurpose::Peer)
            .expect("accepted by either root");
    }

    let mut both = old.trust_store();
    both.roots.push(rotated.root.certificate.clone());
    both.verify_chain(&chain, CertificatePurpose::Peer)
        .expect("accepted by both");
    both.verify_chain(&old.chain(&member_subject(7)), CertificatePurpose::Peer)
        .expect("old certificates remain valid");

    let new_root_only = rotated.trust_store();
    assert_eq!(
        rejection(
            &new_root_only,
            &old.chain(&member_subject(7)),
            CertificatePurpose::Peer
        ),
        CertificateError::UnknownAuthority
    );
}

#[test]
fn rejects_corrupt_chains_without_panic() {
    let cluster = cluster();
    let trust_store = cluster.trust_store();
    let chain = cluster.chain(&client("alice"));
    let mut rng = seeded_rng();

    for _ in 0..scaled(4000) {
        let mut changed = chain.clone();
        let index = rng.usize(..changed.len());
        let mut der = changed[index].to_vec();
        match rng.usize(..3) {
            0 => der.truncate(rng.usize(..der.len())),
            1 => der.extend_from_slice(&[0]),
            _ => {
                let bit = rng.usize(..der.len() * 8);
                der[bit / 8] ^= 1 << (bit % 8);
            }
        }

        changed[index] = CertificateDer::from(der);
        trust_store
            .verify_chain(&changed, CertificatePurpose::Client)
            .expect_err("changed");
        let _ = parse_identity(&changed, &cluster.domain);
    }
}
