//! Random histories of clients' keys, checked against a model of which keys must be accepted and which must not.
//!
//! The certificates, the CA state, the changes that a command proposes, the decisions on managed keys and the verification of
//! a client are real. Members are only IDs on *boxes*, which are hosts with the directory of a declared application.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::ca::{CaState, due_host_add, is_lost_with, key_fingerprint, merge_timelines};
use kvorum_core::membership::ClusterMembership;
use kvorum_peer::WallClock;
use kvorum_pki::secret_files::PENDING_CA;
use kvorum_pki::{CertificateChain, KeyPair, csr};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::{
    CaInit, CertificateKind, ClientKey, KeyHost, Lockout, LockoutAdvance, ManagedCertificate,
    MemberCaStatus,
};
use kvorum_test_support::{Rng, TempDir, seeds};
use kvorum_types::Timestamp;
use prost::Message as _;

use crate::certificates::issue::ClientCertificateOrder;
use crate::certificates::key_changes::{cluster_key_update, replaced_keys};
use crate::certificates::managed::{Due, Managed, is_recorded};
use crate::certificates::pki_dir::PkiDir;
use crate::certificates::renewal::ClusterView;
use crate::certificates::rotation::{Leader, at, start_op};
use crate::key_store::{CaKeyStore, key_digest};
use crate::{CaOptions, CertificateLifetimes, create_ca};

const LIFETIME_S: i64 = 90 * 24 * 3600;
/// The application that every box declares.
const DECLARED: &str = "shop";
const USERS: [&str; 3] = [DECLARED, "web", ADMINISTRATOR];
const ADMINISTRATOR: &str = "bob";
const BY: &str = "ada";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Accepted,
    Rejected,
    /// A documented limit applies to a key that a restore has missed.
    Either,
}

/// A key in the model.
struct Key {
    user: &'static str,
    /// Index of the key from which it descends, or else its own.
    series: usize,
    csr_der: Bytes,
    /// Its latest certificate.
    chain: CertificateChain,
    expected: Expected,
    /// Its access was ended on purpose, so its box need not replace it.
    is_ended: bool,
    /// Its user was deleted, so no command accepts it again.
    is_deleted: bool,
}

struct HostBox {
    dir: PathBuf,
    /// `None` for a spare.
    member: Option<KeyHost>,
    /// The settings of its managed certificate, with the index of the key.
    managed: Option<(Managed, usize)>,
    /// Its member has checked the certificate, and so has added itself to the record.
    has_claimed: bool,
    /// Its member has not run since a purge, or since the revocation of its key was undone. If a lockout then removes the
    /// record, it must assume that the access was ended on purpose.
    has_missed_change: bool,
}

struct History {
    rng: Rng,
    dir: TempDir,
    now: Timestamp,
    signer: CaKeyStore,
    ca: CaState,
    /// The state to which a restore goes back.
    snapshot: CaState,
    last_member_id: u64,
    boxes: Vec<HostBox>,
    keys: Vec<Key>,
    /// Revoked users.
    barred: Vec<&'static str>,
    steps: Vec<String>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.steps.join("\n"));
        }
    }
}

/// The cluster.
impl History {
    fn new(seed: u64) -> Self {
        let dir = super::memory_dir();
        let options = CaOptions {
            tls_policy: kvorum_pki::tls::TlsPolicy::default(),
            pki_dir: dir.join("pki"),
            member_id: MemberId(1),
            lifetimes: CertificateLifetimes::default(),
            names: vec!["127.0.0.1".into()],
            client_cert_auth: true,
            serves_clients: true,
            clock: WallClock::default(),
        };
        create_ca(&options, "kv1").expect("creates");
        let init = fs::read(options.pki_dir.join(PENDING_CA)).expect("exists");
        let files = PkiDir::open(&options.pki_dir).expect("exists");

        let mut history = Self {
            rng: Rng::with_seed(seed),
            now: options.clock.time().now,
            signer: files.keys(options.lifetimes).expect("exist"),
            ca: CaState::default(),
            snapshot: CaState::default(),
            last_member_id: 0,
            boxes: Vec::new(),
            keys: Vec::new(),
            barred: Vec::new(),
            steps: vec![format!("seed {seed}")],
            dir,
        };
        history.apply(Op::Init(CaInit::decode(&init[..]).expect("valid")));
        for name in ["kv1", "kv2", "kv3"] {
            let spare = history.new_box();
            history.join(spare, name);
        }
        history.snapshot = history.ca.clone();
        history
    }

    fn members(&self) -> Vec<pb::Member> {
        let hosts = self.boxes.iter().filter_map(|host| host.member.clone());
        let member = |host: KeyHost| pb::Member {
            id: host.member_id,
            name: host.member_name,
            ..pb::Member::default()
        };
        hosts.map(member).collect()
    }

    fn membership(&self) -> ClusterMembership {
        ClusterMembership::initial(self.members())
    }

    fn apply(&mut self, op: Op) {
        let members = self.membership();
        let applied = self.ca.apply(&at(self.now, op), &members, &mut Vec::new());
        applied.expect("a valid change");
    }

    fn apply_all(&mut self, ops: Vec<Op>) {
        ops.into_iter().for_each(|op| self.apply(op));
    }

    /// Lets the members report their certificates, and the leader take its steps, until nothing is due.
    fn converge(&mut self) {
        loop {
            let members = self.members();
            for member in &members {
                self.apply(Op::MemberStatus(MemberCaStatus {
                    member_id: member.id,
                    bundle_version: self.ca.bundle_version(),
                    root: self.ca.issuer().expect("initialized").root,
                    public_key: self.signer.public_key(),
                    ..MemberCaStatus::default()
                }));
            }
            let update = cluster_key_update(&self.signer, &self.ca, &self.membership());
            self.apply_all(Vec::from_iter(update.expect("has the key")));

            let view = ClusterView {
                ca_state: &self.ca,
                time: WallClock::default().time(),
                member_name: "",
                members: &members,
                is_current: true,
            };
            let leader = Leader {
                keys: &self.signer,
                view: &view,
                unreachable: &[],
                knows_reachable: true,
            };
            match leader.next_step().expect("decides") {
                Some((change, _)) => self.apply(change.op.expect("set")),
                None => return,
            }
        }
    }

    fn record(&self, key: usize) -> Option<&ClientKey> {
        self.ca.client_keys.get(&key_digest(&self.keys[key].chain))
    }

    /// Issues a certificate, and returns the index of its key. A new key joins the `series`, if there is one.
    fn issue(&mut self, order: ClientCertificateOrder, series: Option<usize>) -> usize {
        let user = USERS.into_iter().find(|user| *user == order.key.user);
        let csr_der = order.csr_der.clone();
        let (chain, op) = order.sign(&self.signer, &self.ca, self.now).expect("signs");
        self.apply(op);

        let is_same = |key: &Key| key_digest(&key.chain) == key_digest(&chain);
        if let Some(known) = self.keys.iter().position(is_same) {
            let key = &mut self.keys[known];
            key.chain = chain;
            if key.expected == Expected::Either {
                key.expected = Expected::Accepted;
            }
            return known;
        }

        self.keys.push(Key {
            user: user.expect("a known user"),
            series: series.unwrap_or(self.keys.len()),
            csr_der,
            chain,
            expected: Expected::Accepted,
            is_ended: false,
            is_deleted: false,
        });
        self.keys.len() - 1
    }

    fn is_barred(&self, user: &str) -> bool {
        self.barred.contains(&user)
    }

    /// Checks every key as a listener does.
    fn check(&self) {
        let trust = self.signer.trust_store(&self.ca);
        let mut at_level_5 = self.ca.clone();
        at_level_5.require_records();

        for (index, key) in self.keys.iter().enumerate() {
            let admit = |ca| super::admit(&key.chain.certificates, ca, &trust, self.now);
            let error = admit(&self.ca).err();

            let is_listed = error.is_none() && self.record(index).is_some();
            assert_eq!(admit(&at_level_5).is_ok(), is_listed, "key {index}");

            match key.expected {
                _ if self.is_barred(key.user) => {
                    assert!(error.is_some(), "the user of key {index} is revoked")
                }
                Expected::Rejected => assert!(error.is_some(), "key {index} is accepted again"),
                Expected::Accepted => assert_eq!(error, None, "key {index} has lost its access"),
                Expected::Either => {}
            }
        }
    }
}

/// The boxes.
impl History {
    fn new_box(&mut self) -> usize {
        let dir = self.dir.join(format!("box{}", self.last_member_id));
        fs::create_dir(&dir).expect("creates");
        self.boxes.push(HostBox {
            dir,
            member: None,
            managed: None,
            has_claimed: false,
            has_missed_change: false,
        });
        self.boxes.len() - 1
    }

    fn new_member(&mut self, index: usize, name: &str) {
        self.last_member_id += 1;
        self.boxes[index].has_claimed = false;
        self.boxes[index].member = Some(KeyHost {
            member_name: name.to_owned(),
            member_id: self.last_member_id,
        });
    }

    /// Starts a new member on a box. It keeps the application's key if the cluster accepts it.
    fn join(&mut self, index: usize, name: &str) {
        self.new_member(index, name);
        self.converge();

        let ca = &self.ca;
        let managed = &mut self.boxes[index].managed;
        managed.take_if(|(managed, _)| !is_recorded(ca, &managed.0.csr_der, DECLARED));
        self.run_member(index);
    }

    /// Does what a member does regularly for its application.
    fn run_member(&mut self, index: usize) {
        let host = self.boxes[index].member.clone().expect("a member");
        let (mut managed, mut key, due) = match self.boxes[index].managed.clone() {
            Some((mut managed, key)) => {
                managed.observe(&self.ca).expect("valid");
                let record = managed.record(&self.ca).expect("valid");
                let add = record.and_then(|record| due_host_add(record, host.clone()));
                self.apply_all(Vec::from_iter(add));

                let due = managed.check(&self.ca, self.now).expect("checks");
                (managed, key, due)
            }
            None if self.is_barred(DECLARED) => return,
            None => {
                let managed = Managed(ManagedCertificate {
                    dir: self.boxes[index].dir.display().to_string(),
                    user: DECLARED.to_owned(),
                    kind: CertificateKind::Client.into(),
                    lifetime_s: LIFETIME_S,
                    ..ManagedCertificate::default()
                });
                (managed, usize::MAX, Due::Key)
            }
        };

        if due == Due::Key {
            managed.replace_key().expect("writes");
        }
        if due != Due::Nothing {
            key = self.issue(managed.order(vec![host]), None);
            managed.install(&self.keys[key].chain).expect("writes");
            managed.observe(&self.ca).expect("valid");
        }

        let Key {
            expected, is_ended, ..
        } = self.keys[key];
        assert!(
            expected == Expected::Accepted || is_ended || self.is_barred(DECLARED),
            "the application on box {index} has no access with key {key}"
        );
        self.boxes[index].managed = Some((managed, key));
        self.boxes[index].has_missed_change = false;
        self.boxes[index].has_claimed = true;
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.usize(..count)
    }

    fn pick_box(&mut self, is_member: bool) -> Option<usize> {
        let all = 0..self.boxes.len();
        let found: Vec<_> = all
            .filter(|index| self.boxes[*index].member.is_some() == is_member)
            .collect();
        found.get(self.pick(found.len().max(1))).copied()
    }
}

/// The commands. Each returns `None` if it does not apply.
impl History {
    fn holder_order(user: &str, csr_der: Bytes, renews: Bytes) -> ClientCertificateOrder {
        let kind = if user == ADMINISTRATOR {
            CertificateKind::Admin
        } else {
            CertificateKind::Client
        };
        ClientCertificateOrder {
            csr_der,
            lifetime_s: LIFETIME_S,
            key: ClientKey {
                kind: kind.into(),
                user: user.to_owned(),
                ..ClientKey::default()
            },
            renews,
        }
    }

    fn pick_recorded(&mut self) -> Option<(usize, ClientKey)> {
        let key = self.pick(self.keys.len());
        Some((key, self.record(key)?.clone()))
    }

    fn add(&mut self, user: &str) -> Option<String> {
        (!self.is_barred(user)).then_some(())?;
        let key = self.issue(Self::holder_order(user, new_csr(), Bytes::new()), None);
        Some(format!("issue key {key} to {user}"))
    }

    /// Any holder tries, also a thief.
    fn renew(&mut self) -> Option<String> {
        let (old, record) = self.pick_recorded()?;
        self.ca.renewable(&record.sha256, self.now.unix_s()).ok()?;
        assert_eq!(
            self.keys[old].expected,
            Expected::Accepted,
            "key {old} renews"
        );

        let csr_der = [self.keys[old].csr_der.clone(), new_csr()][self.pick(2)].clone();
        let order = Self::holder_order(&record.user, csr_der, record.sha256);
        let key = self.issue(order, Some(self.keys[old].series));
        Some(format!("renew key {old} as key {key}"))
    }

    /// Revokes a serial number or undoes that, which affects the recorded keys of its series.
    fn change_series(&mut self, is_revocation: bool) -> Option<String> {
        let (key, record) = self.pick_recorded()?;
        let is_possible =
            !self.is_barred(&record.user) && self.ca.is_key_revoked(&record) != is_revocation;
        is_possible.then_some(())?;

        let (op, expected) = if is_revocation {
            (
                self.ca.revoking_serial(&record.serial, BY),
                Expected::Rejected,
            )
        } else {
            let op = self.ca.unrevoking_serial(&record.serial, BY);
            assert_eq!(op.is_err(), self.keys[key].is_deleted, "key {key}");
            (op.ok()?, Expected::Accepted)
        };
        self.apply(op);

        for other in 0..self.keys.len() {
            if self.keys[other].series != self.keys[key].series {
                continue;
            }
            if self.record(other).is_some() {
                self.keys[other].expected = expected;
                self.keys[other].is_ended = is_revocation;
            } else if self.keys[other].expected == Expected::Accepted || !is_revocation {
                // The series has the serial number of its first certificate, whose key may be this one.
                self.keys[other].expected = Expected::Either;
            }
        }

        if !is_revocation {
            self.snapshot = self.ca.clone();
            for host in &mut self.boxes {
                host.has_missed_change |= host
                    .managed
                    .as_ref()
                    .is_some_and(|(_, own)| self.keys[*own].series == self.keys[key].series);
            }
        }
        Some(format!("make the series of key {key} {expected:?}"))
    }

    /// Ends the access of the selected keys in the model.
    fn end_keys(&mut self, is_selected: impl Fn(&Self, usize) -> bool) {
        for index in 0..self.keys.len() {
            if is_selected(self, index) {
                let key = &mut self.keys[index];
                key.is_ended = true;
                key.expected = Expected::Rejected;
            }
        }
    }

    /// Revokes a user or allows the name again.
    fn toggle_user(&mut self, user: &'static str) -> Option<String> {
        let barred = self.barred.iter().position(|barred| *barred == user);
        let is_interrupted = barred.is_none() && self.pick(4) == 0;

        let (mut ops, step) = match barred.map(|index| self.barred.remove(index)) {
            None => (self.ca.revoking_user(user, BY), "revoke"),
            Some(_) => (
                self.ca.unrevoking_user(user, BY).expect("is revoked"),
                "unrevoke",
            ),
        };
        // An interrupted revocation bars only the name. The keys end when the name is allowed again.
        if is_interrupted {
            ops.truncate(1);
        } else {
            self.end_keys(|history, key| history.keys[key].user == user);
        }
        self.apply_all(ops);

        match barred {
            None => self.barred.push(user),
            Some(_) => self.snapshot = self.ca.clone(),
        }
        Some(format!("{step} {user}"))
    }

    /// Deletes a user or an application, in the console or through etcd's API. Anyone can then add that name again.
    fn remove(&mut self, user: &str) -> Option<String> {
        for key in self.keys.iter_mut().filter(|key| key.user == user) {
            key.is_deleted = true;
        }
        self.end_keys(|history, key| history.keys[key].user == user);
        self.apply_all(self.ca.deleting_user(user));
        Some(format!("remove {user}"))
    }

    /// Loses the record of a new key to a restore, and removes its user, all within one second.
    fn remove_after_restore(&mut self, user: &str) -> Option<String> {
        let steps = [self.add(user)?, self.restore()?, self.remove(user)?];
        Some(steps.join(", "))
    }

    fn delete_key_file(&mut self) -> Option<String> {
        let index = self.pick_box(true)?;
        self.boxes[index]
            .managed
            .take_if(|(_, key)| self.keys[*key].is_ended)?;
        Some(format!("delete the key on box {index}"))
    }

    fn rotate(&mut self) -> Option<String> {
        self.apply(start_op(&self.signer, &self.ca, BY).expect("has the key"));
        self.converge();

        for key in 0..self.keys.len() {
            if self.record(key).is_none() && self.keys[key].expected == Expected::Accepted {
                self.keys[key].expected = Expected::Either;
            }
        }
        self.snapshot = self.ca.clone();
        Some("rotate".to_owned())
    }

    /// Replaces a member with a new one: on the same box, on a spare that was a member before, or on a new box.
    fn swap(&mut self) -> Option<String> {
        let old = self.pick_box(true)?;
        let name = self.boxes[old].member.take()?.member_name;
        let new = match self.pick(4) {
            0 => self.new_box(),
            _ => self.pick_box(false)?,
        };

        self.join(new, &name);
        Some(format!("move {name} from box {old} to box {new}"))
    }

    /// Goes back to the snapshot, as the newest of two timelines in the backups. All members get new IDs.
    fn restore(&mut self) -> Option<String> {
        let merged = merge_timelines(&[self.snapshot.clone(), self.ca.clone()], 0);
        self.ca = merged.ca.for_restored_cluster();

        self.join_again(None);
        Some("restore".to_owned())
    }

    /// Recovers from a member that has missed all changes since the snapshot, and finds them in the backups.
    fn recover(&mut self) -> Option<String> {
        let survivor = self.pick_box(true)?;
        let id = MemberId(self.boxes[survivor].member.as_ref()?.member_id);
        self.snapshot.member_statuses.get(&id)?;

        let saved = self.ca.for_restored_cluster();
        self.ca = self.snapshot.clone();
        let members = self.membership();
        for change in self.ca.missed_revocations(&saved, &BTreeSet::from([id])) {
            let applied = self.ca.apply(&change, &members, &mut Vec::new());
            applied.expect("a valid change");
        }

        self.boxes[survivor].has_claimed = false;
        self.join_again(Some(survivor));
        Some(format!("recover from box {survivor}"))
    }

    /// Gives all members but the survivor new IDs.
    fn join_again(&mut self, survivor: Option<usize>) {
        for index in (0..self.boxes.len()).filter(|index| Some(*index) != survivor) {
            if let Some(old) = self.boxes[index].member.clone() {
                self.new_member(index, &old.member_name);
            }
        }
        self.converge();
        self.snapshot = self.ca.clone();
    }

    /// Locks out a member, and rejects a few more keys in the review.
    fn lock_out(&mut self) -> Option<String> {
        let index = self.pick_box(true)?;
        let stolen = self.boxes[index].member.clone()?;
        let mut remaining: Vec<_> = self
            .members()
            .iter()
            .map(|member| MemberId(member.id))
            .collect();
        remaining.retain(|id| id.0 != stolen.member_id);
        let mut confirmed: Vec<_> = remaining
            .iter()
            .map(|id| self.ca.member_fingerprint(*id))
            .collect();

        for key in 0..self.keys.len() {
            let listed = self
                .record(key)
                .filter(|record| !self.ca.is_serial_revoked(&record.series))
                .cloned();
            let is_lost = |record: &ClientKey| {
                is_lost_with(record, MemberId(stolen.member_id), |id| {
                    remaining.contains(&id)
                })
            };
            let holder = self
                .boxes
                .iter()
                .position(|host| host.managed.as_ref().is_some_and(|(_, own)| *own == key));

            if let Some((record, holder)) = listed
                .as_ref()
                .zip(holder.filter(|holder| *holder != index))
            {
                let was_on_stolen = record.hosts.contains(&stolen);
                let is_known =
                    self.boxes[holder].member.is_some() && self.boxes[holder].has_claimed;
                assert!(
                    !is_lost(record) || was_on_stolen || !is_known,
                    "key {key} is rejected needlessly"
                );
            }

            let kept = listed.filter(|record| !is_lost(record) && self.rng.u64(..8) != 0);
            confirmed.extend(kept.as_ref().map(key_fingerprint));
            if kept.is_none() || holder == Some(index) {
                self.keys[key].expected = Expected::Rejected;
                self.keys[key].is_ended |=
                    holder.is_some_and(|holder| self.boxes[holder].has_missed_change);
            }
        }

        self.apply(Op::LockoutBegin(Lockout {
            member_name: stolen.member_name.clone(),
            confirmed,
            ..Lockout::default()
        }));
        self.boxes.remove(index);
        let keys = replaced_keys(&self.signer, &self.ca, &self.membership());
        for keys in [Some(keys.expect("has the key")), None] {
            self.apply(Op::LockoutAdvance(LockoutAdvance {
                expected_version: self.ca.version(),
                keys,
                ..LockoutAdvance::default()
            }));
        }

        let spare = self.new_box();
        self.join(spare, &stolen.member_name);
        self.snapshot = self.ca.clone();
        Some(format!(
            "lock out box {index}, which the later boxes move up to replace"
        ))
    }

    /// Purges the rejected keys, as when they are many.
    fn purge(&mut self) -> Option<String> {
        self.apply(Op::RejectedKeysPurge(true));
        self.end_keys(|history, key| history.record(key).is_none());
        for host in &mut self.boxes {
            host.has_missed_change = true;
        }

        self.snapshot = self.ca.clone();
        Some("purge".to_owned())
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        let user = USERS[self.pick(USERS.len())];
        let step = match self.pick(37) {
            0..4 => self.add(user),
            4..8 => self.renew(),
            8..10 => self.change_series(true),
            10..13 => self.change_series(false),
            13..16 => self.toggle_user(self.barred.first().map_or(user, |barred| barred)),
            16 => self.remove(user),
            17..20 => self.delete_key_file(),
            20 => self.rotate(),
            21..26 => self.swap(),
            26..28 => self.restore(),
            28..31 => self.lock_out(),
            31 => self.remove_after_restore(user),
            32..35 => self.recover(),
            35 => self
                .remove(user)
                .and_then(|step| Some(step + ", " + &self.recover()?)),
            _ => self.purge(),
        };
        self.steps.extend(step);
        self.check();

        // A member can be offline for several steps.
        self.now = self.now + Duration::from_secs(1);
        for index in 0..self.boxes.len() {
            if self.boxes[index].member.is_some() && self.pick(2) == 0 {
                self.steps.push(format!("  run box {index}"));
                self.run_member(index);
            }
        }
        self.check();
    }
}

fn new_csr() -> Bytes {
    csr::create(&KeyPair::generate().expect("random"))
        .expect("signs")
        .into()
}

#[test]
fn ended_access_stays_ended_and_other_access_continues() {
    for seed in seeds(20) {
        let mut history = History::new(seed);
        (0..40).for_each(|_| history.step());
    }
}

#[test]
fn lockout_after_a_purge_replaces_the_rejected_keys() {
    let mut history = History::new(2);
    for _ in 0..25 {
        for step in [History::purge, History::lock_out] {
            history.now = history.now + Duration::from_secs(1);
            step(&mut history).expect("applies");
            (0..history.boxes.len()).for_each(|index| history.run_member(index));
        }
    }
}
