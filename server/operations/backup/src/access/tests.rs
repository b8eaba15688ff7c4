//! Random histories of users, roles and keys with restores and recoveries, judged by the real permission check.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::auth::{AuthInfo, AuthStore, DISABLED_PASSWORD, ROOT_ROLE, RequiredPermission};
use kvorum_core::ca::CaState;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::mvcc::interval::Interval;
use kvorum_member::SiteState;
use kvorum_proto::authpb::{Permission, Role, User};
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::kvorumpb::{
    AuthOp, CaInit, CaOp, CertificateIssued, CertificateKind, ClientKey, IssuingCaRecord,
    RoleGrant, RoleInterval, UserAdd, UserPassword, UserRole, ca_op,
};
use kvorum_test_support::{Rng, seeds};
use kvorum_types::Timestamp;

use super::*;

const USERS: [&str; 3] = ["ada", "shop", "till"];
const ROLES: [&str; 4] = ["first", "second", "third", ROOT_ROLE];
/// The starts and ends of permissions. The keys between them are probed too.
const BOUNDS: [&[u8]; 5] = [b"\0", b"a", b"a\0", b"b", b"c"];
const PROBES: [&[u8]; 9] = [b"\0", b"0", b"a", b"a\0", b"aa", b"b", b"bb", b"c", b"d"];

/// A user, a key, and whether it is written.
type Right = (&'static str, &'static [u8], bool);

fn rights(auth: &AuthStore) -> BTreeSet<Right> {
    let mut rights = BTreeSet::new();
    for (user, key) in USERS.iter().flat_map(|user| PROBES.map(|key| (*user, key))) {
        let caller = AuthInfo::native_user(user, u64::MAX);
        let interval = Interval::Key(key);
        let required = [
            (RequiredPermission::Read(interval), false),
            (RequiredPermission::Write(interval), true),
        ];
        for (permission, is_write) in required {
            if auth.authorize(&caller, &[permission]).is_ok() {
                rights.insert((user, key, is_write));
            }
        }
    }
    rights
}

fn apply(auth: &mut AuthStore, op: Op) -> bool {
    let mut shared = Arc::new(auth.clone());
    let applied = AuthStore::apply(&mut shared, &AuthOp { op: Some(op) }, 1, &mut Vec::new());
    *auth = Arc::unwrap_or_clone(shared);
    applied.is_ok()
}

struct History {
    rng: Rng,
    now_unix_s: i64,
    state: SiteState,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut history = Self {
            rng: Rng::with_seed(seed),
            now_unix_s: 1_800_000_000,
            state: SiteState::default(),
        };
        history.change_ca(ca_op::Op::Init(CaInit {
            domain: vec![7; 16].into(),
            root_der: "root".into(),
            sealed_root_key: "key".into(),
            issuer: Some(IssuingCaRecord {
                der: "issuer".into(),
                sealed_key: "key".into(),
                ..IssuingCaRecord::default()
            }),
            holder: None,
        }));
        history
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.now_unix_s * 1000)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn change_ca(&mut self, op: ca_op::Op) {
        let change = CaOp {
            now_unix_s: self.now_unix_s,
            op: Some(op),
        };
        let members = ClusterMembership::default();
        let applied = self.state.ca.apply(&change, &members, &mut Vec::new());
        applied.expect("a valid change");
    }

    fn issue(&mut self, user: &str, kind: CertificateKind) -> Bytes {
        self.now_unix_s += 1;
        let serial = Bytes::copy_from_slice(&self.now_unix_s.to_be_bytes());
        self.change_ca(ca_op::Op::CertificateIssued(CertificateIssued {
            key: Some(ClientKey {
                sha256: serial.repeat(4).into(),
                serial: serial.clone(),
                kind: kind.into(),
                user: user.to_owned(),
                not_after_unix_s: self.now_unix_s + 1_000_000,
                root: 1,
                ..ClientKey::default()
            }),
            renews: Bytes::new(),
        }));
        serial
    }

    /// Deletes a user as the console and etcd's API do.
    fn delete(&mut self, user: &str) {
        self.now_unix_s += 1;
        for op in self.state.ca.deleting_user(user) {
            self.change_ca(op);
        }
        apply(&mut self.state.auth, Op::UserDelete(user.to_owned()));
    }

    fn add_user(&mut self, name: &str) {
        let user = UserAdd {
            name: name.to_owned(),
            password_hash: format!("hash {}", self.rng.u64(..)).into(),
            no_password: false,
        };
        apply(&mut self.state.auth, Op::UserAdd(user));
    }

    fn step(&mut self) {
        let user = self.pick(&USERS).to_owned();
        let is_rare = self.rng.u8(..4) == 0;
        let role = self.pick(&ROLES[..3 + usize::from(is_rare)]).to_owned();
        let key = Bytes::from_static(self.pick(&BOUNDS));
        let range_end = Bytes::from_static([self.pick(&BOUNDS), b""][usize::from(is_rare)]);

        let op = match self.rng.u8(..24) {
            0..3 => return self.add_user(&user),
            3 if is_rare => return self.delete(&user),
            3..6 => Op::RoleAdd(role),
            6 if is_rare => Op::RoleDelete(role),
            6..12 => Op::RoleGrantPermission(RoleGrant {
                role,
                permission: Some(Permission {
                    perm_type: self.rng.i32(0..3),
                    key,
                    range_end,
                }),
            }),
            12..15 => Op::RoleRevokePermission(RoleInterval {
                role,
                key,
                range_end,
            }),
            15..19 => Op::UserGrantRole(UserRole { user, role }),
            19..21 => Op::UserRevokeRole(UserRole { user, role }),
            21 => Op::UserChangePassword(UserPassword {
                name: user,
                password_hash: format!("hash {}", self.rng.u64(..)).into(),
            }),
            22 => {
                let kinds = [CertificateKind::Client, CertificateKind::Admin];
                return drop(self.issue(&user, kinds[usize::from(is_rare)]));
            }
            _ => {
                let mut keys = self.state.ca.client_keys.values();
                let serial = keys
                    .find(|key| key.user == user)
                    .map(|key| key.serial.clone());
                if let Some(serial) = serial {
                    self.change_ca(self.state.ca.revoking_serial(&serial, "ada"));
                }
                return;
            }
        };
        // Many of the random changes are invalid, and have no effect.
        apply(&mut self.state.auth, op);
    }

    /// Returns an earlier state and the latest one.
    fn run(&mut self) -> (SiteState, SiteState) {
        (0..40).for_each(|_| self.step());
        let earlier = self.state.clone();
        (0..self.rng.usize(..40)).for_each(|_| self.step());
        (earlier, self.state.clone())
    }

    /// Goes back to `chosen` as a restore does.
    fn restore(&mut self, chosen: &SiteState, reinstates_users: bool) {
        let (latest, now) = (self.state.clone(), self.now());
        let SiteState { auth, ca, .. } = &mut self.state;

        *auth = withhold(&chosen.auth, &chosen.auth, &latest.auth, true);
        if reinstates_users {
            *auth = chosen.auth.clone();
            reinstate_keys(ca, chosen, now);
        }
        withhold_keys(ca, auth, &chosen.ca, latest.ca.client_keys.values(), now);
    }

    /// Goes back to `survivor` as a recovery does, which finds the latest state only after an application was added.
    fn recover(&mut self, survivor: &SiteState) {
        let latest = std::mem::replace(&mut self.state, survivor.clone());
        self.add_user("new");

        let saved = latest.ca.for_restored_cluster();
        for change in self.state.ca.missed_revocations(&saved, &BTreeSet::new()) {
            self.change_ca(change.op.expect("is set"));
        }

        let mut later = latest.auth.clone();
        disable_new_passwords(&mut later, &survivor.auth);

        // The first attempt is interrupted.
        for limit in [self.rng.usize(..4), usize::MAX] {
            let auth = &mut self.state.auth;
            let next = withhold(auth, &survivor.auth, &later, true);
            for step in steps(auth, &next).into_iter().take(limit) {
                assert!(apply(auth, step.clone()), "{step:?}");
            }
        }
        assert!(self.state.auth.user("new").is_some());
    }
}

fn check_users(seed: u64, [earlier, latest, result]: [&AuthStore; 3], is_restore: bool) {
    let in_both = &rights(earlier) & &rights(latest);
    assert_eq!(rights(result), in_both, "seed {seed}");

    for name in USERS {
        let is_root = earlier.is_root(name) && latest.is_root(name);
        assert_eq!(result.is_root(name), is_root, "seed {seed}");

        let is_administrator = earlier.is_root(name) || latest.is_root(name);
        let users = earlier.user(name).zip(latest.user(name));
        let password = users.map(|(old, new)| {
            if (is_administrator || !is_restore) && old.password != new.password {
                DISABLED_PASSWORD
            } else {
                new.password.clone()
            }
        });
        let actual = result.user(name).map(|user| user.password.clone());
        assert_eq!(actual, password, "seed {seed}");
    }

    let is_reported = !describe_users(earlier, result).is_empty();
    assert!(is_reported || rights(earlier) == in_both, "seed {seed}");
}

fn accepted(ca: &CaState) -> BTreeSet<Bytes> {
    let keys = ca.client_keys.values();
    keys.filter(|key| !ca.is_key_revoked(key))
        .map(|key| key.serial.clone())
        .collect()
}

#[test]
fn no_way_back_revives_access_or_grants_more() {
    for seed in seeds(300) {
        let mut history = History::new(seed);
        for _ in 0..3 {
            let (earlier, latest) = history.run();
            let is_restore = history.rng.bool();
            if is_restore {
                history.restore(&earlier, false);
            } else {
                history.recover(&earlier);
            }

            let result = &history.state;
            check_users(
                seed,
                [&earlier.auth, &latest.auth, &result.auth],
                is_restore,
            );

            let (before, after) = (accepted(&earlier.ca), accepted(&latest.ca));
            let kept = accepted(&result.ca);
            assert!(kept.is_subset(&after), "seed {seed}");
            assert!(kept.is_superset(&(&before & &after)), "seed {seed}");
            for serial in kept.difference(&before) {
                let key = result.ca.key_with_serial(serial).expect("is recorded");
                assert_eq!(key.kind(), CertificateKind::Client, "seed {seed}");
            }
        }
    }
}

/// Returns a store whose only user has two roles, with these types of permission for one range.
fn store_with(types: [&[i32]; 2]) -> AuthStore {
    let mut auth = AuthStore::default();
    for (name, types) in ROLES.into_iter().zip(types) {
        let permissions = types.iter().map(|&perm_type| Permission {
            perm_type,
            key: "a".into(),
            range_end: "b".into(),
        });
        auth.import_role(Role {
            name: name.into(),
            key_permission: permissions.collect(),
        });
    }

    auth.import_user(User {
        name: "till".into(),
        roles: ROLES[..2].iter().map(|&role| role.to_owned()).collect(),
        ..User::default()
    });
    auth.finish_restore();
    auth
}

#[test]
fn no_step_loses_a_right_that_remains_or_grants_another() {
    // The last type is unknown.
    let choices: [&[i32]; 5] = [&[], &[0], &[1], &[2], &[7]];
    let pairs = choices
        .iter()
        .flat_map(|first| choices.map(|second| [*first, second]));
    let stores: Vec<_> = pairs.map(store_with).collect();

    for from in &stores {
        let is_known = |role: &Role| role.key_permission.iter().all(|each| each.perm_type != 7);
        for to in stores.iter().filter(|to| to.roles().all(is_known)) {
            let (least, most) = (&rights(from) & &rights(to), &rights(from) | &rights(to));
            let mut auth = from.clone();
            for step in steps(from, to) {
                assert!(apply(&mut auth, step.clone()), "{step:?}");
                let now = rights(&auth);
                assert!(least.is_subset(&now) && now.is_subset(&most), "{step:?}");
            }
            assert!(auth.roles().eq(to.roles()));
        }
    }
}

#[test]
fn steps_end_the_rights_of_a_range_that_a_role_has_twice() {
    for to in [store_with([&[0], &[]]), store_with([&[], &[]])] {
        let mut auth = store_with([&[1, 0], &[]]);
        assert_ne!(rights(&auth), rights(&to));

        for step in steps(&auth, &to) {
            assert!(apply(&mut auth, step.clone()), "{step:?}");
        }
        assert_eq!(rights(&auth), rights(&to));
    }
}

#[test]
fn reinstating_users_lifts_only_their_deletion() {
    let client = CertificateKind::Client;
    let mut history = History::new(1);
    history.add_user("shop");
    history.issue("shop", client);
    history.delete("shop");

    history.add_user("shop");
    let [kept, leaked] = [(); 2].map(|()| history.issue("shop", client));
    let administrator = history.issue("ada", CertificateKind::Admin);
    let chosen = history.state.clone();

    let added = history.issue("shop", client);
    history.issue("ada", CertificateKind::Admin);
    history.change_ca(history.state.ca.revoking_serial(&leaked, "ada"));
    history.delete("ada");
    for _ in 0..2 {
        history.delete("shop");
        history.add_user("shop");
        history.issue("shop", client);
    }

    history.restore(&chosen, true);
    let expected = BTreeSet::from([kept, administrator, added]);
    assert_eq!(accepted(&history.state.ca), expected);
}

#[test]
fn administrator_password_is_disabled_if_authentication_was_enabled_later() {
    let mut history = History::new(1);
    history.add_user("root");
    let chosen = history.state.auth.clone();

    history.delete("root");
    history.add_user("root");
    let latest = &mut history.state.auth;
    let (user, role) = ("root".to_owned(), ROOT_ROLE.to_owned());
    assert!(apply(latest, Op::UserGrantRole(UserRole { user, role })));
    latest.import_state(true, latest.revision());

    let result = withhold(&chosen, &chosen, latest, false);
    let password = result.user("root").map(|root| root.password.clone());
    assert_eq!(password, Some(DISABLED_PASSWORD));
}

#[test]
fn repeated_restore_withholds_only_what_the_first_one_has_ended() {
    let mut history = History::new(1);
    history.add_user("shop");
    let too_early = history.state.auth.clone();
    history.add_user("till");
    let chosen = history.state.auth.clone();

    let way_back = WayBack::new(too_early, chosen.revision(), history.now());
    let mut rows = SiteState::rows_of(way_back.record_writes(CheckedStates::default()));
    rows.extend(SiteState::rows_of(way_back.auth.to_metadata_writes()));
    history.state = SiteState::decode(&rows);
    apply(&mut history.state.auth, Op::UserDelete("shop".into()));

    let result = withhold_ended_in(&chosen, &history.state);
    assert!(result.user("till").is_some() && result.user("shop").is_none());
}
