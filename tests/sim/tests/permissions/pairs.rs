//! Random sets of roles and random requests: code and model must agree on each pair.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::LeaseId;
use kvorum_core::auth::{AuthInfo, AuthStore, RequiredPermission, required_permissions};
use kvorum_core::lease::Lessor;
use kvorum_core::mutants::{self, Mutant};
use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{self, auth_op, command::Op};
use kvorum_test_support::{Rng, scaled, seed};
use pb::request_op::Request as Operation;

use super::model::{CallerKind, ENDS, Model, Owner, Request};

const PAIRS: u64 = 1_000_000;
const REQUESTS_PER_FIXTURE: u64 = 10;
const USER: &str = "u";
const NEIGHBOR: &str = "n";
const LEASES: [i64; 3] = [1, 2, 3];
/// Lease IDs used in requests. The last one does not exist.
const NAMED_LEASES: [i64; 4] = [1, 2, 3, 9];

/// Generates permissions and requests.
struct Generator(Rng);

impl Generator {
    fn roll(&mut self, sides: usize) -> usize {
        self.0.usize(..sides)
    }

    fn one_of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.roll(all.len())]
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.roll(100) < percent
    }

    fn end(&mut self) -> &'static [u8] {
        ENDS[self.roll(ENDS.len())]
    }

    /// Returns a single key, an open-ended range, or a bounded range that may be empty.
    fn interval(&mut self) -> (Bytes, Bytes) {
        let key = self.end();
        let end: &[u8] = match self.roll(10) {
            0..4 => b"",
            4 => b"\0",
            _ => self.end(),
        };
        (Bytes::from_static(key), Bytes::copy_from_slice(end))
    }
}

/// Random roles and leases, in both the code under test and the model.
struct Fixture {
    auth: Arc<AuthStore>,
    lessor: Lessor,
    model: Model,
}

/// Applies an auth operation. Returns `false` if it is rejected.
fn change(auth: &mut Arc<AuthStore>, op: auth_op::Op) -> bool {
    let op = kvorumpb::AuthOp { op: Some(op) };
    AuthStore::apply(auth, &op, 1, &mut Vec::new()).is_ok()
}

fn add_user(auth: &mut Arc<AuthStore>, name: &str) {
    let add = kvorumpb::UserAdd {
        name: name.into(),
        ..Default::default()
    };
    assert!(change(auth, auth_op::Op::UserAdd(add)));
}

fn grant_role(auth: &mut Arc<AuthStore>, user: &str, role: &str) {
    let grant = kvorumpb::UserRole {
        user: user.into(),
        role: role.into(),
    };
    assert!(change(auth, auth_op::Op::UserGrantRole(grant)));
}

type Granted = (Type, Bytes, Bytes);

/// Adds a role with random permissions and returns them.
fn add_role(auth: &mut Arc<AuthStore>, rng: &mut Generator, name: &str) -> Vec<Granted> {
    assert!(change(auth, auth_op::Op::RoleAdd(name.into())));
    let mut granted: Vec<Granted> = Vec::new();
    for _ in 0..rng.roll(5) {
        let kind = *rng.one_of(&[Type::Read, Type::Write, Type::Readwrite]);
        let (key, range_end) = rng.interval();
        let grant = kvorumpb::RoleGrant {
            role: name.into(),
            permission: Some(Permission {
                perm_type: kind as i32,
                key: key.clone(),
                range_end: range_end.clone(),
            }),
        };
        if change(auth, auth_op::Op::RoleGrantPermission(grant)) {
            // The latest grant on an interval replaces earlier ones.
            granted.retain(|(_, k, e)| (k, e) != (&key, &range_end));
            granted.push((kind, key, range_end));
        }
    }

    granted
}

fn fixture(rng: &mut Generator) -> Fixture {
    let mut model = Model::new();
    let mut auth = Arc::default();
    add_user(&mut auth, "root");
    grant_role(&mut auth, "root", "root");
    add_user(&mut auth, USER);

    for name in ["r", "s", "t"] {
        let granted = add_role(&mut auth, rng, name);
        if rng.chance(70) {
            grant_role(&mut auth, USER, name);
            let all = granted.iter();
            all.for_each(|(kind, key, end)| model.permit(*kind, key, end));
        }
    }

    add_user(&mut auth, NEIGHBOR);
    for (kind, key, end) in add_role(&mut auth, rng, NEIGHBOR) {
        model.permit_neighbor(kind, &key, &end);
    }
    grant_role(&mut auth, NEIGHBOR, NEIGHBOR);

    if rng.chance(3) {
        grant_role(&mut auth, USER, "root");
        model.is_root = true;
    }

    model.finalize();
    assert!(change(
        &mut auth,
        auth_op::Op::Enable(kvorumpb::AuthEnable {})
    ));

    let mut lessor = Lessor::new(1);
    lessor.enable_owners();
    for id in LEASES {
        let (name, owner) = *rng.one_of(&[
            (None, None),
            (Some("x"), None),
            (Some(USER), Some(Owner::User)),
            (Some(NEIGHBOR), Some(Owner::Neighbor)),
            (Some("root"), Some(Owner::Root)),
        ]);
        model.owners.extend(owner.map(|owner| (id, owner)));
        lessor
            .grant(LeaseId(id), 100, name, 0)
            .expect("the ID is unused");
        let keys = model.leases.entry(id).or_default();
        for _ in 0..rng.roll(4) {
            let key = rng.end();
            lessor.attach(LeaseId(id), key);
            keys.insert(key.to_vec());
        }
    }

    Fixture {
        auth,
        lessor,
        model,
    }
}

fn put(rng: &mut Generator) -> pb::PutRequest {
    let (key, _) = rng.interval();
    let lease = if rng.chance(35) {
        *rng.one_of(&NAMED_LEASES)
    } else {
        0
    };

    pb::PutRequest {
        key,
        lease,
        prev_kv: rng.chance(30),
        ..Default::default()
    }
}

fn delete(rng: &mut Generator) -> pb::DeleteRangeRequest {
    let (key, range_end) = rng.interval();
    pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: rng.chance(30),
    }
}

fn range(rng: &mut Generator) -> pb::RangeRequest {
    let (key, range_end) = rng.interval();
    pb::RangeRequest {
        key,
        range_end,
        ..Default::default()
    }
}

fn txn(rng: &mut Generator, depth: usize) -> pb::TxnRequest {
    let branch = |rng: &mut Generator| {
        let operations = (0..rng.roll(3)).map(|_| {
            let request = match rng.roll(10) {
                0..3 => Some(Operation::RequestRange(range(rng))),
                3..6 => Some(Operation::RequestPut(put(rng))),
                6..8 => Some(Operation::RequestDeleteRange(delete(rng))),
                8 if depth == 0 => None,
                _ if depth == 0 => Some(Operation::RequestRange(range(rng))),
                _ => Some(Operation::RequestTxn(txn(rng, depth - 1))),
            };
            pb::RequestOp { request }
        });
        operations.collect::<Vec<_>>()
    };

    let compares = rng.roll(5).saturating_sub(2);
    let mut compare = Vec::new();
    for _ in 0..compares {
        let (key, range_end) = rng.interval();
        compare.push(pb::Compare {
            key,
            range_end,
            ..Default::default()
        });
    }

    pb::TxnRequest {
        compare,
        success: branch(rng),
        failure: branch(rng),
    }
}

fn request(rng: &mut Generator) -> Request {
    let lease = *rng.one_of(&NAMED_LEASES);
    match rng.roll(20) {
        0..2 => Request::Range(range(rng)),
        2..5 => Request::Put(put(rng)),
        5..7 => Request::Delete(delete(rng)),
        7..12 => Request::Txn(txn(rng, 2)),
        12 => {
            let (key, range_end) = rng.interval();
            let key = if rng.chance(20) { Bytes::new() } else { key };
            Request::Watch(pb::WatchCreateRequest {
                key,
                range_end,
                ..Default::default()
            })
        }
        13 => Request::LeaseRevoke(lease),
        14 => Request::LeaseKeepAlive(lease),
        15 => Request::LeaseKeys(lease),
        16 => Request::Leases,
        17 => Request::RootOnly,
        18 => Request::AnyUser,
        _ if rng.chance(50) => Request::LeaseGrant,
        _ => Request::LeaseTimeToLive,
    }
}

/// Returns the decision of the code under test.
fn allows(fixture: &Fixture, caller: &AuthInfo, request: &Request) -> bool {
    let auth = &fixture.auth;
    let authorize = |needs: &[RequiredPermission<'_>]| {
        let decided = auth.authorize_with_leases(caller, needs, Some(&fixture.lessor));
        decided.is_ok()
    };
    let logged = |op: Op| authorize(&required_permissions::command(&op));

    match request {
        Request::Range(r) => authorize(&required_permissions::range(r)),
        Request::Put(r) => logged(Op::Put(r.clone())),
        Request::Delete(r) => logged(Op::DeleteRange(r.clone())),
        Request::Txn(r) => logged(Op::Txn(r.clone())),
        Request::Watch(r) => authorize(&required_permissions::watch(r)),
        Request::LeaseGrant => logged(Op::LeaseGrant(pb::LeaseGrantRequest::default())),
        Request::LeaseRevoke(id) => logged(Op::LeaseRevoke(pb::LeaseRevokeRequest { id: *id })),
        Request::LeaseKeepAlive(id) => authorize(&[RequiredPermission::LeaseWrite(LeaseId(*id))]),
        Request::LeaseKeys(id) => authorize(&[RequiredPermission::LeaseRead(LeaseId(*id))]),
        Request::Leases => authorize(&[RequiredPermission::AllLeasesRead]),
        Request::LeaseTimeToLive => authorize(&[RequiredPermission::Authenticated]),
        Request::RootOnly => logged(Op::Compaction(pb::CompactionRequest::default())),
        Request::AnyUser => logged(Op::Alarm(pb::AlarmRequest::default())),
    }
}

/// Results of all pairs.
#[derive(Debug, Default)]
struct Tally {
    pairs: u64,
    allowed: u64,
    leaks: u64,
    false_denials: u64,
    first: Option<String>,
}

fn compare(pairs: u64, seed: u64) -> Tally {
    let mut tally = Tally::default();
    let mut number = 0;
    while tally.pairs < pairs {
        let mut rng = Generator(Rng::with_seed(seed ^ number));
        number += 1;
        let fixture = fixture(&mut rng);
        for _ in 0..REQUESTS_PER_FIXTURE {
            let kind = match rng.roll(20) {
                0 => CallerKind::Anonymous,
                1 => CallerKind::UnknownUser,
                2 => CallerKind::Stale,
                _ => CallerKind::User,
            };

            let now = fixture.auth.revision();
            let caller = match kind {
                CallerKind::Anonymous => AuthInfo::anonymous(),
                CallerKind::UnknownUser => AuthInfo::user("x", now),
                CallerKind::Stale => AuthInfo::user(USER, now - 1),
                CallerKind::User => AuthInfo::user(USER, now),
            };

            let request = request(&mut rng);
            let expected = fixture.model.allows(&kind, &request);
            let actual = allows(&fixture, &caller, &request);
            tally.pairs += 1;
            tally.allowed += u64::from(expected);
            tally.leaks += u64::from(actual && !expected);
            tally.false_denials += u64::from(!actual && expected);

            if actual != expected && tally.first.is_none() {
                let model = &fixture.model;
                tally.first = Some(format!(
                    "{kind:?} {request:?}\nmodel: {model:?}\nactual: {actual}"
                ));
            }
        }
    }

    tally
}

#[test]
#[ignore = "slow tier: long"]
fn permission_checks_match_model() {
    let pairs = scaled(PAIRS);
    let seed = seed();
    let tally = compare(pairs, seed << 32);
    assert_eq!((tally.leaks, tally.false_denials), (0, 0), "{tally:?}");
    // The comparison is meaningful only if both outcomes are common.
    assert!(tally.allowed * 10 > tally.pairs, "{tally:?}");
    assert!(tally.allowed * 10 < tally.pairs * 9, "{tally:?}");
    eprintln!("{tally:?}");
}

#[test]
fn model_detects_omitted_checks() {
    for mutant in [
        Mutant::NestedTxnUnchecked,
        Mutant::PrevKvUnchecked,
        Mutant::LeaseAttachUnchecked,
    ] {
        mutants::set(Some(mutant));
        let tally = compare(20_000, 1 << 32);
        mutants::set(None);
        assert!(tally.leaks > 0, "{mutant:?}: {tally:?}");
        eprintln!("{mutant:?}: {} leaks in {} pairs", tally.leaks, tally.pairs);
    }
}
