//! Random interleavings of a thief's actions with the steps of a lockout.

use std::collections::BTreeMap;

use kvorum_proto::kvorumpb::{
    AuthOp, CaInit, CaOp, CertificateIssued, ClientKey, ClusterKeyUpdate, Command, DeclaredAccess,
    DeclaredFile, FeatureLevelUpdate, FileReport, HostAdmission, IssuingCaRecord, JoinToken,
    Lockout, LockoutAdvance, MemberCaStatus, MemberChange, MemberOp, NewMember, PresentedKey,
    ReplacedKeys, Requester, RotationBegin, Section, SectionFile, SectionKind, TokenRole, UserAdd,
    UserPassword, UserRole, UserSection, UsersDeclare, auth_op, ca_op, command, member_op,
    revocation::Subject,
};
use kvorum_test_support::{Rng, seeds};

use super::*;
use crate::backend::RecoveredState;
use crate::ca::{CaError, KeyStep, LockoutStep, declared_fingerprint, key_fingerprint, revocation};
use crate::feature_level::FeatureLevel;
use crate::formation::{DeclaredHost, plan_admission};
use crate::mvcc::MvccStore;
use crate::mvcc::tests::EmptyReader;
use crate::{ApplyContext, Index, MemberId, StateMachine, StateMachineOptions, Term};

const NOW: i64 = 1_800_000_000;
const HONEST: [u64; 2] = [1, 2];
const STOLEN: u64 = 3;

struct Cluster {
    machine: StateMachine,
    store: MvccStore,
    index: u64,
    rng: Rng,
    /// Epoch in which the following commands were requested.
    access_epoch: u64,
    /// Who requests the following commands.
    requester: Option<Requester>,
}

fn machine() -> StateMachine {
    StateMachine::new(StateMachineOptions {
        quota_bytes: i64::MAX,
        lease_ttl_min_s: 1,
    })
}

fn issuer() -> IssuingCaRecord {
    IssuingCaRecord {
        der: "issuer".into(),
        sealed_key: "key".into(),
        ..IssuingCaRecord::default()
    }
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let mut cluster = Self {
            machine: machine(),
            store: MvccStore::new(Arc::new(EmptyReader), 1 << 30),
            index: 0,
            rng: Rng::with_seed(seed),
            access_epoch: 0,
            requester: None,
        };
        cluster.ca(ca_op::Op::Init(CaInit {
            domain: vec![7; 16].into(),
            root_der: "root".into(),
            sealed_root_key: "key".into(),
            issuer: Some(issuer()),
            holder: None,
        }));
        for id in [HONEST[0], HONEST[1], STOLEN] {
            cluster.add_member(id);
        }
        for name in ["root", "app"] {
            cluster.add_user(name);
            cluster.issue(name);
        }
        cluster.set("backup-target", "/mnt/backups");
        cluster
    }

    /// Returns `true` if the command was accepted.
    fn apply(&mut self, op: command::Op) -> bool {
        self.index += 1;
        let context = ApplyContext {
            index: self.index,
            term: 1,
            now_ms: 0,
            unix_ms: None,
            response_bytes_max: Some(usize::MAX),
        };
        let command = Command {
            op: Some(op),
            access_epoch: self.access_epoch,
            requester: self.requester.clone().map(Box::new),
            ..Command::default()
        };
        let applied = self.machine.apply(&mut self.store, context, &command);
        self.store.set_applied(Index(self.index), Term(1));
        applied.expect("the store works").result.is_ok()
    }

    fn ca(&mut self, op: ca_op::Op) -> bool {
        self.apply(command::Op::Ca(Box::new(CaOp {
            now_unix_s: NOW,
            op: Some(op),
        })))
    }

    fn auth(&mut self, op: auth_op::Op) {
        self.apply(command::Op::Auth(AuthOp { op: Some(op) }));
    }

    fn change_members(&mut self, op: member_op::Op) {
        let change = MemberChange {
            ops: vec![MemberOp { op: Some(op) }],
            ..MemberChange::default()
        };
        self.machine
            .change_members(&mut self.store, &change)
            .expect("a valid change");
    }

    /// Adds a member, which reports its key and gets the cluster key if that is allowed.
    fn add_member(&mut self, id: u64) {
        let peer_urls = vec![format!("https://m{id}:2380")];
        self.change_members(member_op::Op::Add(NewMember {
            id,
            peer_urls,
            ..NewMember::default()
        }));
        self.report(id);
        self.ca(ca_op::Op::ClusterKeyUpdate(self.key_update()));
    }

    /// Returns `true` if a declared host is admitted with this bootstrap secret.
    fn join_with_secret(&mut self, id: u64, secret: &'static str) -> bool {
        let name = format!("host{id}");
        let host = DeclaredHost {
            name: name.clone(),
            host: name.clone(),
            port: 1,
            is_arbiter: false,
        };
        let admission = HostAdmission {
            name,
            secret_id: secret.into(),
            ..HostAdmission::default()
        };
        let change = plan_admission(self.machine.members(), &host, MemberId(id), admission)
            .expect("a new ID");
        let is_admitted = self
            .machine
            .change_members(&mut self.store, &change)
            .is_ok();
        self.report(id);
        is_admitted
    }

    fn key_update(&self) -> ClusterKeyUpdate {
        self.machine.ca().due_key_update(self.machine.members())
    }

    fn report(&mut self, id: u64) {
        let ca = self.machine.ca();
        let status = MemberCaStatus {
            member_id: id,
            public_key: format!("key{id}"),
            bootstrap_secret_id: "secret".into(),
            bundle_version: ca.bundle_version(),
            // The certificate's key changes with the issuer.
            key_sha256: format!("{:?}", ca.issuer().map(|issuer| issuer.root)).into(),
            ..MemberCaStatus::default()
        };
        self.ca(ca_op::Op::MemberStatus(status));
    }

    fn add_user(&mut self, name: &str) {
        let (user, role) = (name.to_owned(), "root".to_owned());
        self.auth(auth_op::Op::UserAdd(UserAdd {
            name: user.clone(),
            password_hash: "hash".into(),
            no_password: false,
        }));
        self.auth(auth_op::Op::UserGrantRole(UserRole { user, role }));
    }

    fn issue(&mut self, user: &str) {
        let root = 1 + self.rng.u64(..self.machine.ca().roots.len() as u64);
        let key = ClientKey {
            sha256: self.index.to_be_bytes().repeat(4).into(),
            serial: self.index.to_be_bytes().to_vec().into(),
            user: user.to_owned(),
            not_after_unix_s: NOW + 1000,
            root,
            ..ClientKey::default()
        };

        // A thief can also renew the key of a real client, with a key of their own.
        let is_renewal = !["root", "app"].contains(&user) && self.rng.u64(..2) == 0;
        let real = self.machine.ca().client_keys.keys().next();
        let renews = real.filter(|_| is_renewal).cloned().unwrap_or_default();
        self.ca(ca_op::Op::CertificateIssued(CertificateIssued {
            key: Some(key),
            renews,
        }));
    }

    fn set(&mut self, name: &str, text: &str) {
        let setting = ClusterSetting {
            name: name.to_owned(),
            value: Some(Value::Text(text.to_owned())),
            ..ClusterSetting::default()
        };
        let update = SettingsUpdate {
            settings: vec![setting],
            ..SettingsUpdate::default()
        };
        let change = ConsoleOp {
            now_unix_ms: NOW * 1000,
            op: Some(Op::Settings(update)),
        };
        self.apply(command::Op::Console(change.into()));
    }

    /// Returns the fingerprints of all that has access, except the stolen member.
    fn access(&self) -> Vec<Bytes> {
        let (ca, auth) = (self.machine.ca(), self.machine.auth());
        let mut all: Vec<_> = HONEST.map(|id| ca.member_fingerprint(MemberId(id))).into();
        all.extend(ca.client_keys.values().map(key_fingerprint));
        all.extend(auth.users().map(user_fingerprint));
        all.extend(
            self.machine
                .console()
                .settings()
                .values()
                .map(setting_fingerprint),
        );
        all
    }

    /// Does one thing that an administrator can.
    fn act_as_thief(&mut self) {
        let number = 100 + self.index;
        match self.rng.u64(..8) {
            0 => self.add_member(number),
            1 => self.add_user(&format!("thief{number}")),
            2 => self.issue("thief"),
            3 => self.set("backup-key", "thief"),
            4 => self.auth(auth_op::Op::UserChangePassword(UserPassword {
                name: "root".into(),
                password_hash: "thief".into(),
            })),
            5 => drop(self.ca(ca_op::Op::TokenCreate(JoinToken {
                id: format!("{number:016}"),
                secret_sha256: vec![9; 32].into(),
                expires_unix_s: NOW + 100,
                role: TokenRole::Voter.into(),
                ..JoinToken::default()
            }))),
            6 => drop(self.join_with_secret(number, "secret")),
            _ => drop(self.ca(ca_op::Op::RotationBegin(RotationBegin {
                expected_version: self.machine.ca().version(),
                root_der: "thief".into(),
                sealed_root_key: "thief".into(),
                ..RotationBegin::default()
            }))),
        }
    }

    /// Prepares the next step, lets the thief act, and then applies it.
    fn take_step(&mut self) {
        HONEST.into_iter().for_each(|id| self.report(id));
        let step = self.machine.ca().lockout_step(self.machine.members(), &[]);
        let advance = LockoutAdvance {
            expected_version: self.machine.ca().version(),
            session_key: vec![1; 32].into(),
            keys: (step == Some(LockoutStep::ReplaceKeys)).then(|| ReplacedKeys {
                root_der: "new".into(),
                sealed_root_key: "key".into(),
                issuer: Some(issuer()),
                cluster_key: Some(ClusterKeyUpdate {
                    is_new_generation: true,
                    ..self.key_update()
                }),
            }),
        };

        for _ in 0..self.rng.u64(..3) {
            self.act_as_thief();
        }
        match step.expect("a lockout in progress has a step") {
            LockoutStep::RemoveMember(id) => self.change_members(member_op::Op::Remove(id.0)),
            _ => drop(self.ca(ca_op::Op::LockoutAdvance(advance))),
        }
    }

    /// Returns a state machine that has only the persisted rows.
    fn restarted(&mut self) -> StateMachine {
        let mut rows = BTreeMap::new();
        for write in self
            .store
            .begin_flush(Index(0))
            .expect("has changes")
            .metadata
            .writes
        {
            match write {
                MetadataWrite::MetaPut(key, value) => drop(rows.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(rows.remove(&key)),
                _ => {}
            }
        }

        let mut machine = machine();
        machine.restore_tables(&RecoveredState {
            meta: rows.into_iter().collect(),
            ..RecoveredState::default()
        });
        machine
    }
}

#[test]
fn lockout_overrides_every_file() {
    let mut cluster = Cluster::new(1);
    cluster.apply(command::Op::FeatureLevel(FeatureLevelUpdate {
        level: FeatureLevel::V0_6.0,
        ..FeatureLevelUpdate::default()
    }));
    let declare = |cluster: &mut Cluster, member_id, names: &[&str]| {
        let section = |name: &&str| UserSection {
            user: (*name).to_owned(),
            sha256: format!("{name:32}").into(),
            access: Some(DeclaredAccess {
                prefixes: vec!["/".to_owned()],
                ..DeclaredAccess::default()
            }),
        };
        assert!(cluster.ca(ca_op::Op::UsersDeclare(UsersDeclare {
            file: Some(DeclaredFile {
                member_id,
                sections: names.iter().map(section).collect(),
            }),
            added: names.iter().map(|name| (*name).to_owned()).collect(),
            ..UsersDeclare::default()
        })));
    };
    let shared = ["kept", "no-key", "no-role", "no-user"];
    declare(&mut cluster, HONEST[0], &shared);
    declare(&mut cluster, STOLEN, &["kept", "thief"]);

    let (ca, auth) = (cluster.machine.ca(), cluster.machine.auth());
    let mut confirmed = cluster.access();
    confirmed.retain(|item| Some(item) != auth.user("no-user").map(user_fingerprint).as_ref());
    let keys = ca.declared_users().filter(|key| key.user != "no-key");
    confirmed.extend(keys.map(declared_fingerprint));
    let roles = auth.roles().filter(|role| role.name != "declared:no-role");
    confirmed.extend(roles.map(role_fingerprint));

    assert!(cluster.ca(ca_op::Op::LockoutBegin(Lockout {
        confirmed,
        ..Lockout::default()
    })));
    while cluster.machine.ca().is_locking_out() {
        cluster.take_step();
    }
    declare(&mut cluster, HONEST[1], &[&shared[..], &["thief"]].concat());

    let declared = cluster.machine.ca().declared_users();
    assert!(declared.map(|key| &key.user).eq(["kept"]));
}

#[test]
fn lockout_undoes_the_edits_of_the_stolen_host() {
    let mut cluster = Cluster::new(1);
    cluster.apply(command::Op::FeatureLevel(FeatureLevelUpdate {
        level: FeatureLevel::V0_7.0,
        ..FeatureLevelUpdate::default()
    }));
    let file = |member_id, prefix: &str, channel: u8| {
        let application = Section {
            kind: SectionKind::Application.into(),
            name: "declared-shop".to_owned(),
            access: Some(DeclaredAccess {
                prefixes: vec![prefix.to_owned()],
                ..DeclaredAccess::default()
            }),
            ..Section::default()
        };
        let channel = Section {
            kind: SectionKind::Channel.into(),
            key: vec![channel; 32].into(),
            ..application.clone()
        };
        SectionFile {
            member_id,
            sections: vec![application, channel],
            declared_hosts: 0,
        }
    };
    let honest = HONEST.map(|id| (file(id, "/shop/", 1), None));
    let thief = (file(STOLEN, "", 2), Some(file(STOLEN, "/shop/", 1)));
    for (file, before_edit) in honest.into_iter().chain([thief]) {
        assert!(cluster.ca(ca_op::Op::FileReport(FileReport {
            file: Some(file),
            before_edit,
            ..FileReport::default()
        })));
    }
    let first_key = |cluster: &Cluster| {
        let role = cluster.machine.auth().role("app:declared-shop");
        role.map(|role| role.key_permission[0].key.clone())
    };
    assert_eq!(first_key(&cluster), Some("\0".into()));

    // The administrator overlooks the role.
    assert!(cluster.ca(ca_op::Op::LockoutBegin(Lockout {
        confirmed: cluster.access(),
        ..Lockout::default()
    })));
    while cluster.machine.ca().is_locking_out() {
        cluster.take_step();
    }
    assert_eq!(first_key(&cluster), Some("/shop/".into()));
    assert_eq!(
        cluster
            .machine
            .ca()
            .sections_of(SectionKind::Channel)
            .count(),
        0
    );
}

#[test]
fn only_what_was_confirmed_keeps_access() {
    for seed in seeds(500) {
        let mut cluster = Cluster::new(seed);
        let confirmed = cluster.access();
        for _ in 0..cluster.rng.u64(..6) {
            cluster.act_as_thief();
        }

        assert!(cluster.ca(ca_op::Op::LockoutBegin(Lockout {
            confirmed,
            ..Lockout::default()
        })));
        while cluster.machine.ca().is_locking_out() {
            cluster.take_step();

            let ca = cluster.machine.ca();
            let has_new_key = ca
                .lockout()
                .is_some_and(|lockout| lockout.stage() != LockoutStage::Removing);
            let holders: Vec<_> = ca
                .key_holders()
                .iter()
                .map(|holder| holder.member_id)
                .collect();
            assert!(
                !has_new_key || holders == HONEST,
                "seed {seed}: {holders:?}"
            );
        }

        let restarted = cluster.restarted();
        let (ca, auth, console) = (restarted.ca(), restarted.auth(), restarted.console());
        assert_eq!(
            (ca, auth, console),
            (
                cluster.machine.ca(),
                cluster.machine.auth(),
                cluster.machine.console()
            )
        );

        let members: Vec<_> = restarted.members().iter().map(|member| member.id).collect();
        let subjects: Vec<_> = ca.client_keys.values().map(|key| &*key.user).collect();
        let users: Vec<_> = auth.users().map(|user| name(&user.name)).collect();
        let issuing = ca.issuer().and_then(|issuer| ca.roots.get(&issuer.root));
        assert_eq!(
            (members, subjects),
            (HONEST.into(), vec!["root", "app"]),
            "seed {seed}"
        );
        assert_eq!(users, ["app", "root"], "seed {seed}");
        assert!(
            auth.users().all(|user| user.password != "thief"),
            "seed {seed}"
        );
        assert_eq!(
            console.settings().keys().collect::<Vec<_>>(),
            ["backup-target"],
            "seed {seed}"
        );
        assert!(ca.tokens.is_empty(), "seed {seed}");
        assert!(!cluster.join_with_secret(50, "secret"), "seed {seed}");
        assert!(cluster.join_with_secret(50, "new secret"), "seed {seed}");
        assert!(ca.for_restored_cluster().is_secret_disabled(b"secret"));
        assert!(
            ca.roots
                .values()
                .all(|root| ca.is_retired(root.id) != (Some(root) == issuing)),
            "seed {seed}"
        );
        assert!(
            exposed_secrets(ca, auth, console)
                .users
                .contains(&"app".to_owned())
        );
    }
}

#[test]
fn request_from_before_a_lockout_is_rejected_after_it() {
    let mut cluster = Cluster::new(0);
    let (confirmed, held) = (cluster.access(), cluster.machine.ca().access_epoch());
    assert!(cluster.ca(ca_op::Op::LockoutBegin(Lockout {
        confirmed,
        ..Lockout::default()
    })));
    while cluster.machine.ca().is_locking_out() {
        cluster.take_step();
    }

    for (epoch, users) in [(held, 2), (cluster.machine.ca().access_epoch(), 3)] {
        cluster.access_epoch = epoch;
        cluster.add_user("new");
        assert_eq!(cluster.machine.auth().users().count(), users);
    }
}

#[test]
fn removal_replaces_the_cluster_key_before_a_rotation_can_start() {
    let mut cluster = Cluster::new(0);
    let stale = cluster.key_update();
    cluster.change_members(member_op::Op::Remove(STOLEN));
    let rotate = |cluster: &mut Cluster| {
        cluster.ca(ca_op::Op::RotationBegin(RotationBegin {
            expected_version: cluster.machine.ca().version(),
            root_der: "new".into(),
            sealed_root_key: "key".into(),
            ..RotationBegin::default()
        }))
    };

    assert_eq!(
        cluster.machine.ca().key_step(cluster.machine.members()),
        Some(KeyStep::Replace)
    );
    assert!(!rotate(&mut cluster));
    let same_generation = ClusterKeyUpdate {
        is_new_generation: false,
        ..cluster.key_update()
    };
    for update in [stale, same_generation] {
        assert!(!cluster.ca(ca_op::Op::ClusterKeyUpdate(update)));
    }

    assert!(cluster.ca(ca_op::Op::ClusterKeyUpdate(cluster.key_update())));
    assert!(rotate(&mut cluster));
}

/// The member has checked the requester, and the revocation is committed before the request's command.
#[test]
fn command_of_a_revoked_requester_is_rejected() {
    let mut cluster = Cluster::new(1);
    let key = cluster
        .machine
        .ca()
        .client_keys
        .values()
        .next()
        .expect("issued")
        .clone();
    cluster.requester = Some(Requester {
        key: Some(PresentedKey {
            sha256: key.sha256,
            user: key.user,
            ..PresentedKey::default()
        }),
        root_user: String::new(),
    });

    let admit = || ca_op::Op::HostAdmit("kv3".into());
    assert!(cluster.ca(admit()));
    assert!(cluster.ca(ca_op::Op::Revoke(revocation(
        Subject::Serial(key.serial),
        "ada"
    ))));
    assert!(!cluster.ca(admit()));

    let change = MemberChange {
        ops: vec![MemberOp {
            op: Some(member_op::Op::Remove(STOLEN)),
        }],
        requester: cluster.requester.clone(),
        ..MemberChange::default()
    };
    let changed = cluster.machine.change_members(&mut cluster.store, &change);
    assert_eq!(changed.err(), Some(CaError::RequesterRejected.into()));

    cluster.requester = Some(Requester {
        key: None,
        root_user: "deleted".into(),
    });
    assert!(!cluster.ca(admit()), "this user has no root role");
}
