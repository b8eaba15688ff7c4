//! Invariants of tokens, revocations and rotations under random changes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    CaInit, CaOp, CertificateIssued, CertificateKind, ClientKey, IssuerChange, IssuingCaRecord,
    JoinToken, MemberCaStatus, Revocation, RotationBegin, RotationFinish, RotationForce,
    TokenRedeem, TokenRedeemed, TokenRole, ca_op::Op, revocation::Subject,
};
use kvorum_test_support::{Rng, seeds};

use super::{CaError, CaState, RotationStage, TOKEN_LIFETIME_MAX_S};
use crate::backend::MetadataWrite;
use crate::command_result::CommandResult;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

mod client_keys;
mod rotation;

const NOW: i64 = 1_800_000_000;
const DAY: i64 = 24 * 3600;

fn bytes(byte: u8, len: usize) -> Bytes {
    vec![byte; len].into()
}

fn issuer(root: u64) -> IssuingCaRecord {
    IssuingCaRecord {
        der: bytes(3, 300),
        sealed_key: bytes(4, 80),
        root,
        ..IssuingCaRecord::default()
    }
}

fn init() -> Op {
    Op::Init(CaInit {
        domain: bytes(7, 16),
        root_der: bytes(1, 300),
        sealed_root_key: bytes(2, 80),
        issuer: Some(issuer(0)),
        holder: None,
    })
}

fn token(id: u8, role: TokenRole) -> JoinToken {
    JoinToken {
        id: format!("{id:016}"),
        secret_sha256: bytes(9, 32),
        expires_unix_s: NOW + 1800,
        role: role.into(),
        name: "new".into(),
        created_by: "root".into(),
        member_id: u64::from(role == TokenRole::Rejoin) * 2,
        ..JoinToken::default()
    }
}

fn redeem(id: u8, csr: u8) -> TokenRedeem {
    TokenRedeem {
        id: format!("{id:016}"),
        key_sha256: bytes(csr, 32),
        role: TokenRole::Voter.into(),
    }
}

fn certificate(serial: u8, user: &str, root: u64) -> Op {
    let key = ClientKey {
        sha256: bytes(serial, 32),
        serial: bytes(serial, 16),
        kind: CertificateKind::Client.into(),
        user: user.into(),
        not_after_unix_s: NOW + 90 * DAY,
        root,
        ..ClientKey::default()
    };
    Op::CertificateIssued(CertificateIssued {
        key: Some(key),
        renews: Bytes::new(),
    })
}

fn ack(member_id: u64, bundle_version: u64, root: u64) -> Op {
    Op::MemberStatus(MemberCaStatus {
        member_id,
        bundle_version,
        root,
        ..MemberCaStatus::default()
    })
}

fn deny(subject: Subject) -> Revocation {
    Revocation {
        subject: Some(subject),
        ..Revocation::default()
    }
}

/// CA state, the membership, and the persisted rows.
struct Cluster {
    ca: CaState,
    members: ClusterMembership,
    meta: BTreeMap<String, Bytes>,
    now: i64,
}

impl Cluster {
    fn of(ids: &[u64]) -> Self {
        let member = |id: &u64| pb::Member {
            id: *id,
            name: format!("m{id}"),
            ..pb::Member::default()
        };
        Self {
            ca: CaState::default(),
            members: ClusterMembership::initial(ids.iter().map(member)),
            meta: BTreeMap::new(),
            now: NOW,
        }
    }

    fn ready(ids: &[u64]) -> Self {
        let mut cluster = Self::of(ids);
        cluster.must_apply(init());
        cluster
    }

    fn apply(&mut self, op: Op) -> Result<CommandResult, CaError> {
        let mut writes = Vec::new();
        let op = CaOp {
            now_unix_s: self.now,
            op: Some(op),
        };
        let before = self.ca.clone();
        let reply = self.ca.apply(&op, &self.members, &mut writes);
        if reply.is_err() {
            assert!(
                writes.is_empty() && self.ca == before,
                "a rejected change modified the state"
            );
        }

        for write in writes {
            match write {
                MetadataWrite::MetaPut(key, value) => drop(self.meta.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(self.meta.remove(&key)),
                _ => panic!("unexpected lease write"),
            }
        }

        reply
    }

    fn must_apply(&mut self, op: Op) {
        self.apply(op).expect("allowed");
    }

    fn restored(&self) -> CaState {
        let mut restored = CaState::default();
        for (key, value) in &self.meta {
            assert!(restored.restore(key, value), "{key}");
        }
        restored
    }

    fn stage(&self) -> RotationStage {
        self.ca.rotation_progress(&self.members).stage()
    }

    fn start_rotation(&mut self) -> Result<CommandResult, CaError> {
        let expected_version = self.ca.version();
        self.apply(Op::RotationBegin(RotationBegin {
            expected_version,
            root_der: bytes(11, 300),
            sealed_root_key: bytes(12, 80),
            started_by: "root".into(),
        }))
    }

    fn issue_from(&mut self, root: u64) -> Result<CommandResult, CaError> {
        let expected_version = self.ca.version();
        let issuer = Some(issuer(root));
        self.apply(Op::IssuerChange(IssuerChange {
            expected_version,
            issuer,
        }))
    }

    fn drop_old(&mut self) -> Result<CommandResult, CaError> {
        let expected_version = self.ca.version();
        self.apply(Op::RotationFinish(RotationFinish { expected_version }))
    }

    fn ack_all(&mut self, root: u64) {
        let bundle_version = self.ca.bundle_version();
        for id in self.members.list().iter().map(|m| m.id) {
            self.must_apply(ack(id, bundle_version, root));
        }
    }
}

#[test]
fn ca_must_be_initialized_exactly_once() {
    let mut cluster = Cluster::of(&[1]);
    let early = cluster.apply(Op::TokenCreate(token(1, TokenRole::Voter)));
    assert_eq!(early, Err(CaError::NotInitialized));
    assert!(!cluster.ca.is_initialized());
    cluster.must_apply(init());
    assert_eq!(cluster.apply(init()), Err(CaError::Exists));
    assert_eq!(cluster.ca.roots.len(), 1);
    assert_eq!(cluster.ca.issuer().map(|i| i.root), Some(1));
}

#[test]
fn token_misuse_has_distinct_errors() {
    let mut cluster = Cluster::ready(&[1]);
    for (id, role) in [
        (1, TokenRole::Voter),
        (2, TokenRole::Client),
        (3, TokenRole::Learner),
        (4, TokenRole::Admin),
    ] {
        cluster.must_apply(Op::TokenCreate(token(id, role)));
    }

    let mut messages = BTreeSet::new();
    let mut expect = |result: Result<CommandResult, CaError>, error: CaError| {
        assert_eq!(result, Err(error));
        assert!(messages.insert(error.to_string()), "{error}");
    };
    expect(
        cluster.apply(Op::TokenRedeem(redeem(9, 1))),
        CaError::TokenUnknown,
    );
    expect(
        cluster.apply(Op::TokenRedeem(redeem(2, 1))),
        CaError::TokenRole,
    );
    cluster.must_apply(Op::TokenRedeem(redeem(1, 1)));
    cluster.must_apply(Op::TokenRedeem(redeem(1, 1)));
    expect(
        cluster.apply(Op::TokenRedeem(redeem(1, 2))),
        CaError::TokenUsed,
    );
    cluster.must_apply(Op::TokenRedeem(redeem(3, 5)));

    // A client need not know the role of its token, but it cannot join as a member.
    assert_eq!(
        cluster.apply(Op::TokenRedeem(redeem(4, 1))),
        Err(CaError::TokenRole)
    );

    cluster.must_apply(Op::TokenRedeem(TokenRedeem {
        role: TokenRole::Client.into(),
        ..redeem(4, 1)
    }));
    cluster.now += 1800;

    expect(
        cluster.apply(Op::TokenRedeem(redeem(1, 1))),
        CaError::TokenExpired,
    );
}

#[test]
fn invalid_tokens_are_rejected() {
    type Change = fn(&mut JoinToken);

    let changes: [Change; 9] = [
        |t| t.id = "1".repeat(15),
        |t| t.secret_sha256 = bytes(1, 31),
        |t| t.secret_sha256 = Bytes::new(),
        |t| t.role = 77,
        |t| t.expires_unix_s = NOW,
        |t| t.expires_unix_s = NOW + TOKEN_LIFETIME_MAX_S + 1,
        |t| t.name = "x".repeat(257),
        |t| t.member_id = 5,
        |t| t.set_role(TokenRole::Rejoin),
    ];

    let mut cluster = Cluster::ready(&[1]);
    for change in changes {
        let mut invalid = token(1, TokenRole::Voter);
        change(&mut invalid);
        let error = cluster.apply(Op::TokenCreate(invalid));
        assert_eq!(error, Err(CaError::Malformed));
    }

    cluster.must_apply(Op::TokenCreate(token(1, TokenRole::Voter)));
    let duplicate = cluster.apply(Op::TokenCreate(token(1, TokenRole::Client)));
    assert_eq!(duplicate, Err(CaError::Malformed));
}

#[test]
fn only_one_of_two_concurrent_ca_changes_succeeds() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.start_rotation().expect("allowed");
    cluster.ack_all(1);

    let expected_version = cluster.ca.version();
    let change = |der: u8| {
        let issuer = Some(IssuingCaRecord {
            der: bytes(der, 300),
            ..issuer(2)
        });
        Op::IssuerChange(IssuerChange {
            expected_version,
            issuer,
        })
    };
    cluster.must_apply(change(20));
    assert_eq!(cluster.apply(change(21)), Err(CaError::VersionMismatch));
}

#[test]
fn rotation_ignores_removed_members() {
    let mut cluster = Cluster::ready(&[1, 2]);
    cluster.ack_all(1);
    cluster.start_rotation().expect("allowed");
    let bundle_version = cluster.ca.bundle_version();
    cluster.must_apply(ack(1, bundle_version, 1));
    assert_eq!(cluster.stage(), RotationStage::DistributeRoot);

    cluster.members = Cluster::of(&[1]).members;
    assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);
    cluster.must_apply(ack(2, bundle_version, 1));
    assert_eq!(
        cluster.ca.member_statuses.get(&MemberId(2)),
        None,
        "member was removed"
    );
}

fn random_op(rng: &mut Rng, cluster: &Cluster) -> Op {
    // Sometimes based on an outdated version.
    let expected_version = cluster.ca.version() - rng.u64(..8) / 7;
    let user = format!("u{}", rng.u64(..3));
    match rng.u64(..14) {
        0 => {
            let role = [TokenRole::Voter, TokenRole::Learner, TokenRole::Client];
            let mut created = token(rng.u8(..6), role[rng.u64(..3) as usize]);
            created.expires_unix_s = cluster.now + 1 + rng.u64(..3000).cast_signed();
            Op::TokenCreate(created)
        }
        1 => Op::TokenRevoke(format!("{:016}", rng.u8(..6))),
        2..=4 => Op::TokenRedeem(redeem(rng.u8(..6), rng.u8(..4))),
        5 => Op::TokenRedeemed(TokenRedeemed {
            id: format!("{:016}", rng.u8(..6)),
            member_id: rng.u64(..5),
        }),
        6 => Op::Revoke(deny(Subject::User(user))),
        7 => Op::Unrevoke(deny(Subject::User(user))),
        8 => Op::IssuerChange(IssuerChange {
            expected_version,
            issuer: Some(issuer(rng.u64(..4))),
        }),
        9 => Op::RotationBegin(RotationBegin {
            expected_version,
            root_der: bytes(11, 300),
            sealed_root_key: bytes(12, 80),
            started_by: user,
        }),
        10 => Op::RotationFinish(RotationFinish { expected_version }),
        11 => Op::Revoke(deny(Subject::Serial(bytes(rng.u8(..4), 16)))),
        12 => certificate(rng.u8(..8), &user, rng.u64(..4)),
        _ => {
            let bundle_version = cluster.ca.bundle_version() - rng.u64(..2);
            ack(1 + rng.u64(..3), bundle_version, rng.u64(..4))
        }
    }
}

#[test]
fn token_never_admits_two_keys() {
    for seed in seeds(300) {
        let mut random = Rng::with_seed(seed);
        let mut cluster = Cluster::ready(&[1, 2, 3]);

        // Certificate request admitted by each token.
        let mut admitted: BTreeMap<String, Bytes> = BTreeMap::new();
        for _ in 0..200 {
            cluster.now += random.u64(..120).cast_signed();
            let op = random_op(&mut random, &cluster);
            let before = cluster.ca.clone();
            let stage = cluster.stage();
            let reply = cluster.apply(op.clone());
            match (&op, &reply) {
                (Op::TokenCreate(t), Ok(_)) => drop(admitted.remove(&t.id)),
                (Op::TokenRedeem(b), Ok(_)) => {
                    let first = admitted.entry(b.id.clone()).or_insert(b.key_sha256.clone());
                    assert_eq!(*first, b.key_sha256, "seed {seed}");
                    let known = before.tokens.get(&b.id).expect("token exists");
                    assert!(cluster.now < known.expires_unix_s, "seed {seed}");
                }
                (Op::RotationFinish(_), Ok(_)) => {
                    assert_eq!(stage, RotationStage::RemoveOldRoot, "seed {seed}")
                }
                _ => {}
            }

            let issuer = cluster.ca.issuer().expect("issuer exists");
            assert!(
                cluster.ca.roots.contains_key(&issuer.root),
                "seed {seed}: the issuer's root is trusted"
            );
            assert!((1..=2).contains(&cluster.ca.roots.len()));
            assert_eq!(cluster.restored(), cluster.ca, "seed {seed}");
        }
    }
}

#[test]
fn restore_keeps_revocations_and_drops_tokens() {
    let mut cluster = Cluster::ready(&[1, 2]);
    let user = Subject::User("mallory".into());
    let serial = Subject::Serial(bytes(8, 16));
    cluster.must_apply(Op::TokenCreate(token(1, TokenRole::Voter)));
    cluster.must_apply(certificate(5, "alice", 1));
    cluster.must_apply(Op::Revoke(deny(user)));
    cluster.must_apply(Op::Revoke(deny(serial)));
    cluster.must_apply(ack(1, 1, 1));

    let start_rotation = RotationBegin {
        expected_version: cluster.ca.version(),
        root_der: bytes(1, 300),
        sealed_root_key: bytes(2, 80),
        ..RotationBegin::default()
    };
    cluster.must_apply(Op::RotationBegin(start_rotation));
    cluster.must_apply(Op::RotationForce(RotationForce {
        expected_version: cluster.ca.version(),
        without_members: vec![2],
        skip_unreachable: true,
        ..RotationForce::default()
    }));

    let read = |rows: Vec<MetadataWrite>| {
        let mut ca = CaState::default();
        for row in rows {
            let MetadataWrite::MetaPut(name, value) = row else {
                panic!("expected only puts");
            };
            assert!(ca.restore(&name, &value));
        }
        ca
    };
    assert_eq!(read(cluster.ca.to_metadata_writes()), cluster.ca);

    let next = read(cluster.ca.for_restored_cluster().to_metadata_writes());
    assert_eq!((next.tokens.len(), next.member_statuses.len()), (0, 0));
    assert_eq!(next.trust_domain(), cluster.ca.trust_domain());
    assert_eq!(next.roots.len(), 2);
    assert_eq!(next.client_keys.len(), 1);

    let denied = (next.revoked_users.len(), next.revoked_serials().count());
    assert_eq!(denied, (1, 1));
    let rotation = next.rotation().expect("rotation in progress");
    assert!(rotation.without_members.is_empty() && !rotation.skip_unreachable);
    assert_eq!(CaState::default().to_metadata_writes(), []);
}

#[test]
fn undecodable_row_is_an_error_only_in_a_known_table() {
    let invalid = bytes(0xff, 1);
    let mut ca = CaState::default();

    for key in ["ca/metadata", "ca/root/1", "ca/revoked-user/alice"] {
        assert!(ca.try_restore(key, &invalid).is_err(), "{key}");
        assert!(ca.restore(key, &invalid), "{key}");
    }

    assert_eq!(ca.try_restore("ca/unknown/1", &invalid), Ok(true));
    assert_eq!(ca.try_restore("member/1", &invalid), Ok(false));
    assert!(!ca.is_initialized());
}
