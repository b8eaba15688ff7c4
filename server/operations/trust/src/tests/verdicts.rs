//! Attacks on the rule that a client is judged by the record of its key.

use std::time::Duration;

use kvorum_core::ca::CaState;
use kvorum_pki::{
    CertificateError, CertificatePurpose, CertificateSubject, IdentityKind, IssuingCa, KeyPair,
    PublicKeyDigest, RootCa, TrustDomain, TrustStore, Validity, csr,
};
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    CertificateKind, ClientKey, DeclaredAccess, DeclaredKey, KeyRenewal, Revocation,
};
use kvorum_types::Timestamp;
use prost::Message;
use rustls_pki_types::CertificateDer;

use super::admit;

const DAY: Duration = Duration::from_secs(86_400);
const SECOND: Duration = Duration::from_secs(1);
const NOW: Timestamp = Timestamp::from_unix_s(1_800_000_000);
const END: Timestamp = Timestamp::from_unix_s(NOW.unix_s() + 100 * 86_400);
const DOMAIN: TrustDomain = TrustDomain([7; 16]);
const SERIES: &[u8] = &[7];

struct Signer {
    root: RootCa,
    issuer: IssuingCa,
}

impl Signer {
    fn new() -> Self {
        let root = RootCa::generate(&DOMAIN, Validity::UNLIMITED).expect("a root");
        let issuer = root.new_issuing_ca(&DOMAIN, Validity::UNLIMITED);
        Self {
            issuer: issuer.expect("an issuing CA"),
            root,
        }
    }

    fn trust_store(&self) -> TrustStore {
        TrustStore::new(DOMAIN, vec![self.root.certificate.clone()])
    }

    fn sign(
        &self,
        key: &KeyPair,
        subject: &CertificateSubject,
        (domain, days): (TrustDomain, u32),
    ) -> Vec<CertificateDer<'static>> {
        let public = csr::verify(&csr::create(key).expect("signs")).expect("valid");
        let validity = Validity::from_now(NOW, days * DAY);
        let chain = self.issuer.sign(&public, subject, &domain, validity);
        chain.expect("signed").certificates
    }
}

fn subjects() -> [CertificateSubject; 4] {
    let [shop, root] = ["shop", "root"].map(str::to_owned);
    [
        CertificateSubject::Client { user: shop.clone() },
        CertificateSubject::Client { user: root },
        CertificateSubject::Admin { user: shop },
        CertificateSubject::Member {
            member_id: 1,
            member_name: "a".to_owned(),
            names: Vec::new(),
        },
    ]
}

fn add_row(state: &mut CaState, table: &str, row: &impl Message) {
    assert!(state.restore(&format!("ca/{table}/1"), &row.encode_to_vec().into()));
}

fn state_with(key: &KeyPair, renewal: KeyRenewal) -> CaState {
    let record = ClientKey {
        sha256: PublicKeyDigest::of(key).0.to_vec().into(),
        series: SERIES.into(),
        kind: CertificateKind::Client.into(),
        user: "shop".to_owned(),
        renewal: renewal.into(),
        certified_until_unix_s: END.unix_s(),
        ..ClientKey::default()
    };
    let mut state = CaState::default();
    add_row(&mut state, "client-key", &record);
    state
}

/// Tries every combination of signer, key, claimed holder, expiry, revocation and time.
#[test]
fn only_a_recorded_key_gets_in_and_its_certificate_adds_no_right() {
    let [current, retired, foreign] = [(); 3].map(|()| Signer::new());
    let mut trust = current.trust_store();
    trust.retired.roots = vec![retired.root.certificate.clone()];
    let [shop, thief] = [(); 2].map(|()| KeyPair::generate().expect("random"));

    // Each chain, with whether it claims what the record says.
    let mut chains = Vec::new();
    for signer in [&current, &retired, &foreign] {
        for (key, subject) in [&shop, &thief]
            .iter()
            .flat_map(|key| subjects().map(|subject| (*key, subject)))
        {
            for terms in [(DOMAIN, 1), (DOMAIN, 9999), (TrustDomain([9; 16]), 1)] {
                let is_true =
                    std::ptr::eq(key, &shop) && subject == subjects()[0] && terms.0 == DOMAIN;
                chains.push((signer.sign(key, &subject, terms), is_true));
            }
        }
    }

    for situation in ["on record", "key revoked", "user revoked", "no record"] {
        let mut state = state_with(&shop, KeyRenewal::Holder);
        state.require_records();
        let revocation = |subject| Revocation {
            subject: Some(subject),
            ..Revocation::default()
        };
        match situation {
            "key revoked" => add_row(
                &mut state,
                "revoked-serial",
                &revocation(Subject::Serial(SERIES.into())),
            ),
            "user revoked" => add_row(
                &mut state,
                "revoked-user",
                &revocation(Subject::User("shop".into())),
            ),
            "no record" => state.client_keys.clear(),
            _ => {}
        }

        for (index, (chain, is_true)) in chains.iter().enumerate() {
            let granted = admit(chain, &state, &trust, END).ok();
            let granted = granted.map(|holder| (holder.identity.kind, holder.key.serial));
            let expected = (*is_true && situation == "on record")
                .then(|| (IdentityKind::Client("shop".into()), SERIES.into()));
            assert_eq!(granted, expected, "{situation}, chain {index}");

            admit(chain, &state, &trust, END + SECOND).expect_err("its access has ended");
        }
    }
}

#[test]
fn signature_counts_only_below_level_5() {
    let signer = Signer::new();
    let trust = signer.trust_store();
    let [shop, other] = [(); 2].map(|()| KeyPair::generate().expect("random"));
    let [renewed, unrecorded] =
        [&shop, &other].map(|key| signer.sign(key, &subjects()[0], (DOMAIN, 200)));

    let mut state = state_with(&shop, KeyRenewal::Holder);
    admit(&renewed, &state, &trust, END + SECOND).expect("the record lacks a renewal");
    admit(&unrecorded, &state, &trust, END).expect("the CA has signed it");

    let unrenewable = state_with(&shop, KeyRenewal::None);
    admit(&renewed, &unrenewable, &trust, END + SECOND).expect_err("nothing renews it");

    state.require_records();
    let rejection = |chain| admit(chain, &state, &trust, END + SECOND).err();
    let expired = CertificateError::expired(END + SECOND, END);
    assert_eq!(rejection(&renewed), Some(expired));
    assert_eq!(rejection(&unrecorded), Some(CertificateError::Unrecorded));
}

#[test]
fn declared_key_is_its_user_whatever_it_claims_and_never_a_member() {
    let trust = Signer::new().trust_store();
    let key = KeyPair::generate().expect("random");
    let digest = PublicKeyDigest::of(&key);
    let mut state = CaState::default();
    state.require_records();

    let own = kvorum_pki::declared_certificate(&key, "root").expect("signed");
    let own = kvorum_pki::certificates_from_pem(own.as_bytes()).expect("valid");
    let rejection = admit(&own, &state, &trust, NOW).err();
    assert_eq!(rejection, Some(CertificateError::NotDeclared(digest)));

    let declared = DeclaredKey {
        user: "carol".to_owned(),
        sha256: digest.0.to_vec().into(),
        granted: Some(DeclaredAccess::default()),
        ..DeclaredKey::default()
    };
    add_row(&mut state, "declared-key", &declared);

    let foreign = Signer::new();
    let chains = subjects().map(|subject| foreign.sign(&key, &subject, (DOMAIN, 1)));
    for chain in chains.into_iter().chain([own]) {
        let holder = admit(&chain, &state, &trust, NOW + 2 * DAY).expect("is declared");
        assert_eq!(holder.identity.kind, IdentityKind::Client("carol".into()));

        for purpose in [CertificatePurpose::Peer, CertificatePurpose::Server] {
            trust
                .verify_chain(&chain, purpose)
                .expect_err("not a member");
        }
    }
}
