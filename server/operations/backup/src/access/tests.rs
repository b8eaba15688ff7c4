//! Random histories of users, roles and keys with every way back. They run [`reconcile`], and the real permission check judges
//! the result.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::administrators::{self, has_own_rights};
use kvorum_core::auth::{
    AuthInfo, AuthStore, ROOT_ROLE, RequiredPermission, is_usable_password, withheld_password,
};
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

use super::users::withhold;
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
    /// Whether the cluster is at feature level 5.
    uses_roles: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    FromBackups,
    /// A snapshot file, on a host with the latest files.
    FromSnapshot,
    Recovery,
    /// The cluster runs before it finds the latest state.
    Running,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut history = Self {
            rng: Rng::with_seed(seed),
            now_unix_s: 1_800_000_000,
            state: SiteState::default(),
            uses_roles: false,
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

    /// Converts the administrators as the state machine does after each change.
    fn settle(&mut self) {
        let SiteState { auth, ca, .. } = &mut self.state;
        let mut due = administrators::due(ca, auth, self.now_unix_s);
        due.retain(|_| self.uses_roles);

        let mut shared = Arc::new(auth.clone());
        administrators::convert(due, ca, &mut shared, &mut Vec::new());
        *auth = Arc::unwrap_or_clone(shared);
    }

    fn issue(&mut self, user: &str, kind: CertificateKind) -> Bytes {
        self.certify(user, kind, Bytes::new())
    }

    /// Renews a key of this user with a new one.
    fn renew(&mut self, user: &str) {
        let ca = &self.state.ca;
        let mut keys = ca.client_keys.values();
        let old = keys.find(|key| key.user == user && !ca.is_key_revoked(key));
        if let Some(old) = old.cloned() {
            self.certify(user, old.kind(), old.sha256);
        }
    }

    fn certify(&mut self, user: &str, kind: CertificateKind, renews: Bytes) -> Bytes {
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
            renews,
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

        let op = match self.rng.u8(..27) {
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
            22 => return self.renew(&user),
            23..26 => {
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

    fn steps(&mut self, count: usize) {
        for _ in 0..count {
            self.uses_roles |= self.rng.u8(..100) == 0;
            self.step();
            self.settle();
        }
    }

    /// Returns an earlier state and the latest one.
    fn run(&mut self) -> (SiteState, SiteState) {
        self.steps(40);
        let earlier = self.state.clone();
        let count = self.rng.usize(..40);
        self.steps(count);
        (earlier, self.state.clone())
    }

    fn latest(&self, source: Source) -> [Later; 1] {
        let mut state = self.state.clone();
        state.ca = state.ca.for_restored_cluster();
        [Later { state, source }]
    }

    /// Goes back to `chosen` with a command.
    fn restore(&mut self, way: Way, chosen: &SiteState, reinstates_users: bool) -> Outcome {
        let now = self.now();
        let (converted_chosen, latest_ca) =
            (converted(chosen, now), converted(&self.state, now).ca);
        let files = Source::OldFiles {
            is_superseded: false,
        };
        let (mut start, source) = match way {
            Way::FromBackups => (
                Start::restore(&converted_chosen, &latest_ca).out_of_backups(),
                Source::NewestBackup,
            ),
            Way::FromSnapshot => (
                Start::restore(&converted_chosen, &converted_chosen.ca),
                files,
            ),
            Way::Recovery | Way::Running => (Start::recovery(chosen, MemberId(1)), files),
        };
        if reinstates_users {
            start = start.reinstating_users();
        }

        let outcome = reconcile(&start, &self.latest(source), now);
        self.state.auth = WayBack::new(outcome.auth.clone(), outcome.known_revision, now).auth;
        self.state.ca = outcome.ca.clone();
        outcome
    }

    /// Goes back to `survivor` without a command, and finds the latest state only after a user was added.
    fn revert(&mut self, survivor: &SiteState) {
        let later = self.latest(Source::NewestBackup);
        let way_back = WayBack::unrecorded(&survivor.auth);
        self.state = survivor.clone();
        self.add_user("new");

        // The first attempt is interrupted.
        for limit in [self.rng.usize(..4), usize::MAX] {
            let own = self.state.clone();
            let start = Start::running(&own, &way_back, BTreeSet::new());
            let outcome = reconcile(&start, &later, self.now());

            for change in own.ca.missed_revocations(&outcome.ca, &BTreeSet::new()) {
                self.change_ca(change.op.expect("is set"));
            }
            for step in steps(&own.auth, &outcome.auth).into_iter().take(limit) {
                assert!(apply(&mut self.state.auth, step.clone()), "{step:?}");
            }
        }
        assert!(self.state.auth.user("new").is_some());
    }
}

fn accepted(ca: &CaState) -> BTreeSet<Bytes> {
    let keys = ca.client_keys.values();
    keys.filter(|key| !ca.is_key_revoked(key))
        .map(|key| key.serial.clone())
        .collect()
}

/// A usable password or the serial number of an accepted key, with one thing that it may do: `None` for all.
type Grant = (Bytes, Option<Right>);

fn grants(state: &SiteState) -> BTreeSet<Grant> {
    let SiteState { auth, ca, .. } = state;
    let passwords = USERS.iter().filter_map(|name| {
        let hash = &auth.user(name)?.password;
        is_usable_password(hash).then(|| (hash.clone(), *name, false))
    });
    let keys = ca
        .client_keys
        .values()
        .filter(|key| !ca.is_key_revoked(key));
    let keys = keys.map(|key| (key.serial.clone(), &*key.user, has_own_rights(key)));

    let rights = rights(auth);
    let mut grants = BTreeSet::new();
    for (credential, name, has_own_rights) in passwords.chain(keys) {
        let user = USERS.into_iter().find(|user| *user == name).expect("known");
        let is_administrator = has_own_rights || auth.is_root(user);

        let all = PROBES
            .iter()
            .flat_map(|key| [false, true].map(|is_write| (user, *key, is_write)));
        let held = all.filter(|right| is_administrator || rights.contains(right));
        grants.extend(held.map(|right| (credential.clone(), Some(right))));
        grants.extend(is_administrator.then_some((credential, None)));
    }
    grants
}

/// Checks that each credential of the latest state that does not work is listed, with the command that brings it back.
fn check_list(outcome: &Outcome, latest: &SiteState, context: &str) {
    let listed = Vec::from_iter(outcome.withheld.iter().map(ToString::to_string)).join("\n");

    for serial in &accepted(&latest.ca) - &accepted(&outcome.ca) {
        let line = listed
            .lines()
            .find(|line| line.contains(&format!("{serial:x}")));
        let is_offered = line.is_some_and(|line| line.contains("kvorum access accept key:"));
        assert!(is_offered, "{context}: {serial:x} in {listed}");
    }

    for user in latest
        .auth
        .users()
        .filter(|user| is_usable_password(&user.password))
    {
        let name = String::from_utf8_lossy(&user.name);
        let mut users = outcome.auth.clone();
        for withheld in &outcome.withheld_users {
            users = withheld.added_to(&users);
        }

        let stored = &users.user(&name).expect("it exists or can return").password;
        if *stored != user.password {
            assert_eq!(
                withheld_password(stored),
                Some(user.password.clone()),
                "{context}"
            );
            assert!(
                listed.contains(&format!("password:{name}")),
                "{context}: {listed}"
            );
        }
    }
}

#[test]
fn credential_has_what_it_has_in_both_states_after_every_way_back() {
    for seed in seeds(300) {
        let mut history = History::new(seed);
        for round in 0..3 {
            let (earlier, latest) = history.run();
            let ways = [
                Way::FromBackups,
                Way::FromSnapshot,
                Way::Recovery,
                Way::Running,
            ];
            let way = history.pick(&ways);
            let context = format!("seed {seed}, round {round}, {way:?}");

            if way == Way::Running {
                history.revert(&earlier);
            } else {
                let outcome = history.restore(way, &earlier, false);
                check_list(&outcome, &latest, &context);
            }

            // A key with rights of its own is withheld altogether if its user has lost the root role.
            let in_both = &grants(&earlier) & &grants(&latest);
            let result = grants(&history.state);
            assert!(
                result.is_subset(&in_both),
                "{context}: {:?}",
                &result - &in_both
            );
            for (credential, right) in &in_both - &result {
                let key = history.state.ca.key_with_serial(&credential);
                let is_demoted = key.is_some_and(has_own_rights)
                    && !in_both.contains(&(credential.clone(), None));
                assert!(is_demoted, "{context}: {credential:x} has lost {right:?}");
            }
        }
    }
}

#[test]
fn restoring_the_latest_state_withholds_nothing() {
    for seed in seeds(50) {
        let mut history = History::new(seed);
        let (_, latest) = history.run();

        let way = history.pick(&[Way::FromBackups, Way::FromSnapshot, Way::Recovery]);
        let outcome = history.restore(way, &latest, false);
        assert_eq!(outcome.withheld, [], "seed {seed}");
        assert_eq!(grants(&history.state), grants(&latest), "seed {seed}");
    }
}

#[test]
fn restore_after_a_drill_to_an_earlier_point_withholds_nothing() {
    let mut history = History::new(1);
    history.add_user("shop");
    let too_early = history.state.clone();
    history.add_user("till");
    history.issue("shop", CertificateKind::Client);
    let latest = history.state.clone();

    let drill = history.restore(Way::FromBackups, &too_early, false);
    let way_back = WayBack::new(drill.auth.clone(), drill.known_revision, history.now());
    let mut writes = way_back.record_writes(&drill.withheld_users, CheckedStates::default());
    writes.extend(way_back.auth.to_metadata_writes());
    writes.extend(drill.ca.to_metadata_writes());
    history.state = SiteState::decode(&SiteState::rows_of(writes));

    let mut copy = history.state.clone();
    let outcome = history.restore(Way::FromSnapshot, &latest, false);
    assert_eq!(outcome.withheld, []);

    // What the copy has ended itself stays ended.
    apply(&mut copy.auth, Op::UserDelete("shop".into()));
    history.state = copy;
    let users = history.restore(Way::FromSnapshot, &latest, false).auth;
    assert!(users.user("till").is_some() && users.user("shop").is_none());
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

    let ca = history.restore(Way::FromBackups, &chosen, true).ca;
    assert_eq!(accepted(&ca), BTreeSet::from([kept, administrator]));
    assert!(ca.is_withheld(ca.key_with_serial(&added).expect("is recorded")));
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
    assert!(password.is_some_and(|hash| withheld_password(&hash).is_some()));
}
