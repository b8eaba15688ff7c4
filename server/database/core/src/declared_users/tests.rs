//! The decisions of feature level 4, which must stay those of 0.6.0.

use bytes::Bytes;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{
    AuthOp, CaInit, CaOp, DeclaredFile, IssuingCaRecord, PresentedKey, UserAdd, UserPassword,
    UserSection, UsersDeclare, auth_op, ca_op::Op,
};
use kvorum_test_support::{Rng, seeds};

use super::*;
use crate::ca::{CaError, declared_serial, login_binding, merge_timelines};
use crate::membership::ClusterMembership;
use crate::types::MemberId;

const ADMINISTRATOR: &str = "administrator access";

#[derive(Clone)]
struct Cluster {
    ca: CaState,
    auth: Arc<AuthStore>,
    members: Vec<u64>,
    writes: Vec<MetadataWrite>,
}

fn section(user: &str, key: u8, role: DeclaredRole, prefixes: &[&str]) -> UserSection {
    UserSection {
        user: user.to_owned(),
        sha256: vec![key; 32].into(),
        access: Some(DeclaredAccess {
            role: role.into(),
            prefixes: prefixes.iter().map(|prefix| (*prefix).to_owned()).collect(),
            is_read_only: false,
        }),
    }
}

fn carol(key: u8) -> [UserSection; 1] {
    [section("carol", key, DeclaredRole::Administrator, &[])]
}

impl Cluster {
    /// Returns three members whose files have these sections.
    fn new(sections: &[UserSection]) -> Self {
        let mut cluster = Self {
            ca: CaState::default(),
            auth: Arc::default(),
            members: Vec::new(),
            writes: Vec::new(),
        };
        cluster.apply(Op::Init(CaInit {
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

        (1..=3).for_each(|id| cluster.join(id, sections));
        cluster
    }

    fn apply(&mut self, op: Op) {
        let members = self.members.iter().map(|id| Member {
            id: *id,
            ..Member::default()
        });
        let members = ClusterMembership::initial(members);
        let change = CaOp {
            now_unix_s: 1,
            op: Some(op),
        };

        let applied = self.ca.apply(&change, &members, &mut self.writes);
        applied.expect("the change is valid");
        settle(&mut self.ca, &mut self.auth, &mut self.writes);
        assert!(is_settled(&self.ca, &self.auth));
    }

    fn report(&mut self, member_id: u64, sections: &[UserSection], is_edit: bool) {
        let edited = sections.iter().filter(|_| is_edit);
        let edited = Vec::from_iter(edited.map(|section| section.user.clone()));
        self.apply(Op::UsersDeclare(UsersDeclare {
            added: edited.clone(),
            edited,
            file: Some(DeclaredFile {
                member_id,
                sections: sections.to_vec(),
            }),
        }));
    }

    fn edit(&mut self, member: u64, sections: &[UserSection]) {
        self.report(member, sections, true);
    }

    fn join(&mut self, member: u64, sections: &[UserSection]) {
        self.members.push(member);
        self.report(member, sections, false);
    }

    fn change_users(&mut self, op: auth_op::Op) {
        let op = AuthOp { op: Some(op) };
        AuthStore::apply(&mut self.auth, &op, 1, &mut self.writes).expect("the change is valid");
    }

    /// Returns the access of carol with this key, as a listener and the state machine see it.
    fn access(&self, key: u8) -> Option<String> {
        let sha256 = Bytes::from(vec![key; 32]);
        let presented = PresentedKey {
            serial: declared_serial(&sha256),
            sha256,
            user: "carol".to_owned(),
            is_declared: true,
            ..PresentedKey::default()
        };

        let declared = self.ca.declared_user("carol");
        assert_eq!(self.auth.is_declared("carol"), declared.is_some());
        let accepted = declared.filter(|_| self.ca.key_rejection(&presented).is_none());
        Some(describe(accepted?.granted.as_ref()?))
    }
}

#[test]
fn deletion_holds_until_a_member_that_lost_the_section_adds_it() {
    let mut cluster = Cluster::new(&carol(1));
    let binding = |cluster: &Cluster| cluster.ca.declared_user("carol").map(login_binding);
    let first_binding = binding(&cluster);
    assert!(cluster.auth.is_root("carol"));

    cluster.edit(1, &[]);
    assert_eq!(cluster.access(1), None);
    assert_eq!(cluster.auth.roles().count(), 0);

    // Another reload, a spare, a key that the cluster has never seen, and a file that arrives late.
    cluster.edit(2, &carol(1));
    cluster.join(4, &carol(1));
    cluster.join(5, &carol(2));
    cluster.join(6, &[]);
    cluster.edit(6, &carol(1));
    assert_eq!([cluster.access(1), cluster.access(2)], [None, None]);

    // The disk of the member that lost it is reverted.
    cluster.report(1, &carol(1), false);
    assert_eq!(cluster.access(1), None);

    cluster.edit(1, &[]);
    cluster.edit(1, &carol(1));
    assert_eq!(cluster.access(1).as_deref(), Some(ADMINISTRATOR));
    assert_ne!(binding(&cluster), first_binding);
}

#[test]
fn file_that_never_had_a_section_does_not_end_it() {
    let mut cluster = Cluster::new(&[]);
    cluster.edit(3, &carol(1));
    cluster.join(4, &[]);
    assert_eq!(cluster.access(1).as_deref(), Some(ADMINISTRATOR));

    // The only file that has it leaves the cluster.
    cluster.members.retain(|id| *id != 3);
    cluster.edit(1, &[]);
    cluster.join(5, &carol(1));
    assert_eq!(cluster.access(1), None);
}

#[test]
fn differing_sections_give_the_lesser_rights() {
    let keys = |prefixes| section("carol", 1, DeclaredRole::Keys, prefixes);
    let observer = section("carol", 1, DeclaredRole::Observer, &[]);
    let [administrator] = carol(1);
    let mut reader = keys(&[""]);
    reader.access.as_mut().expect("is set").is_read_only = true;

    for (first, second, expected) in [
        (&administrator, &observer, "observer access"),
        (&administrator, &reader, "read access to all keys"),
        (&observer, &reader, "access to no key"),
        (&reader, &keys(&["/a/"]), "read access to /a/"),
        (
            &keys(&["/a/", "/b/x/", "/c/"]),
            &keys(&["/a/x/", "/b/"]),
            "read and write access to /a/x/, /b/x/",
        ),
    ] {
        for (most, one) in [(first, second), (second, first)] {
            let mut cluster = Cluster::new(std::slice::from_ref(most));
            cluster.edit(2, std::slice::from_ref(one));
            assert_eq!(cluster.access(1).as_deref(), Some(expected));
            assert!(!cluster.auth.is_root("carol"));
        }
    }
}

#[test]
fn new_key_replaces_the_old_one_but_two_keys_give_no_access() {
    let mut cluster = Cluster::new(&carol(1));
    cluster.edit(1, &carol(2));
    cluster.join(4, &carol(1));
    assert_eq!(cluster.access(1), None);
    assert_eq!(cluster.access(2).as_deref(), Some(ADMINISTRATOR));

    cluster.join(5, &carol(3));
    assert_eq!([cluster.access(2), cluster.access(3)], [None, None]);
    cluster.edit(5, &carol(2));
    assert_eq!(cluster.access(2).as_deref(), Some(ADMINISTRATOR));
}

#[test]
fn revocation_overrides_every_file() {
    let mut cluster = Cluster::new(&carol(1));
    for change in cluster.ca.revoking_user("carol", "ada") {
        cluster.apply(change);
    }
    for change in cluster
        .ca
        .unrevoking_user("carol", "ada")
        .expect("is revoked")
    {
        cluster.apply(change);
    }

    cluster.edit(1, &[]);
    cluster.edit(1, &carol(1));
    cluster.edit(2, &[section("caroline", 1, DeclaredRole::Observer, &[])]);
    assert_eq!(cluster.ca.declared_users().count(), 0);
    assert_eq!(cluster.auth.users().count(), 0);
}

#[test]
fn section_and_other_users_do_not_change_each_other() {
    let mut cluster = Cluster::new(&[]);
    cluster.change_users(auth_op::Op::UserAdd(UserAdd {
        name: "carol".to_owned(),
        no_password: true,
        ..UserAdd::default()
    }));
    let before = Arc::clone(&cluster.auth);
    cluster.edit(1, &carol(1));
    assert_eq!((cluster.access(1), &cluster.auth), (None, &before));

    cluster.change_users(auth_op::Op::UserDelete("carol".to_owned()));
    assert!(!is_settled(&cluster.ca, &cluster.auth));
    cluster.edit(1, &carol(1));
    assert_eq!(cluster.access(1).as_deref(), Some(ADMINISTRATOR));

    // A member that is behind lets such a change pass.
    let password = auth_op::Op::UserSetPassword(UserPassword {
        name: "carol".to_owned(),
        password_hash: "hash".into(),
    });
    let checked = cluster.auth.check_not_reserved(&password);
    assert_eq!(checked, Err(CaError::Declared.into()));
    cluster.change_users(password);
    cluster.edit(1, &carol(1));
    assert!(cluster.auth.password_hash("carol").is_err());
}

#[test]
fn way_back_keeps_a_deletion_and_grants_only_what_a_file_has() {
    let earlier = Cluster::new(&carol(1));
    let mut later = earlier.clone();
    later.edit(1, &[]);

    let restore = |ca: &CaState, sections: &[UserSection]| {
        let mut restored = earlier.clone();
        (restored.ca, restored.members) = (ca.for_restored_cluster(), Vec::new());
        assert_eq!(restored.ca.declared_users().count(), 0);
        restored.join(7, sections);
        restored.join(8, &carol(1));
        restored.access(1)
    };
    let merged = merge_timelines(&[earlier.ca.clone(), later.ca.clone()], 0).ca;
    assert_eq!(
        restore(&earlier.ca, &carol(1)).as_deref(),
        Some(ADMINISTRATOR)
    );
    assert_eq!(restore(&earlier.ca, &[]), None);
    assert_eq!(restore(&merged, &carol(1)), None);

    let mut reverted = earlier.clone();
    for change in earlier.ca.missed_revocations(&later.ca, &[].into()) {
        reverted.apply(change.op.expect("is a change"));
    }
    assert_eq!(reverted.access(1), None);
}

#[test]
fn old_file_does_not_undo_a_demotion() {
    let observer = [section("carol", 1, DeclaredRole::Observer, &[])];
    let restore = |earlier: &Cluster, later: &Cluster, sections: &[UserSection]| {
        let merged = merge_timelines(&[earlier.ca.clone(), later.ca.clone()], 0).ca;
        let mut restored = earlier.clone();
        (restored.ca, restored.members) = (merged.for_restored_cluster(), Vec::new());
        restored.join(7, sections);
        restored
    };

    let earlier = Cluster::new(&carol(1));
    let mut later = earlier.clone();
    later.edit(1, &observer);
    assert_eq!(later.ca.section_revocations().len(), 1);

    let mut restored = restore(&earlier, &later, &carol(1));
    assert_eq!(restored.access(1), None);
    restored.edit(7, &observer);
    assert_eq!(restored.access(1).as_deref(), Some("observer access"));
    restored.edit(7, &carol(1));
    assert_eq!(restored.access(1).as_deref(), Some(ADMINISTRATOR));

    let mut recovered = earlier.clone();
    for change in earlier.ca.missed_revocations(&later.ca, &[].into()) {
        recovered.apply(change.op.expect("is a change"));
    }
    assert_eq!(recovered.access(1), None);
    recovered.edit(1, &[]);
    recovered.edit(1, &carol(1));
    assert_eq!(recovered.access(1).as_deref(), Some(ADMINISTRATOR));

    // A file from before a promotion stays valid.
    let earlier = Cluster::new(&observer);
    let mut later = earlier.clone();
    later.edit(1, &carol(1));
    let restored = restore(&earlier, &later, &observer);
    assert_eq!(restored.access(1).as_deref(), Some("observer access"));
}

#[test]
fn old_file_does_not_extend_a_section_that_was_added_again() {
    let observer = [section("carol", 1, DeclaredRole::Observer, &[])];
    let mut cluster = Cluster::new(&carol(1));
    cluster.edit(1, &[]);
    cluster.edit(1, &observer);
    assert_eq!(cluster.access(1).as_deref(), Some("observer access"));

    // A spare replaces the only member with the current file.
    cluster.members.retain(|id| *id != 1);
    cluster.join(4, &carol(1));
    assert_eq!(cluster.access(1), None);

    cluster.edit(4, &observer);
    assert_eq!(cluster.access(1).as_deref(), Some("observer access"));
}

#[test]
fn reverted_member_does_not_undo_its_own_demotion() {
    let observer = [section("carol", 1, DeclaredRole::Observer, &[])];
    let mut cluster = Cluster::new(&carol(1));
    cluster.edit(1, &observer);

    cluster.report(1, &carol(1), false);
    assert_eq!(cluster.access(1), None);

    cluster.edit(1, &observer);
    assert_eq!(cluster.access(1).as_deref(), Some("observer access"));
}

/// All changes have the same time.
#[test]
fn lift_excuses_only_the_revocation_that_it_has_ended() {
    let mut removed = Cluster::new(&carol(1));
    removed.edit(1, &[]);
    let mut lifted = removed.clone();
    lifted.edit(1, &carol(1));
    let mut removed_again = lifted.clone();
    removed_again.edit(1, &[]);

    // A deletion revokes the section and its rights.
    let missed = |other: &Cluster| lifted.ca.missed_revocations(&other.ca, &[].into()).len();
    assert_eq!([missed(&removed), missed(&removed_again)], [0, 2]);
}

#[test]
fn only_an_edit_brings_access_back_and_the_rows_have_the_state() {
    for seed in seeds(200) {
        let mut rng = Rng::with_seed(seed);
        let mut cluster = Cluster::new(&carol(1));
        let mut is_deleted = [false; 2];

        for step in 10..40 {
            let key = rng.u64(..3) as u8;
            let sections = carol(key);
            let sections = if key == 0 { &[][..] } else { &sections };
            if rng.u64(..3) == 0 {
                cluster.members.remove(0);
                cluster.join(step, sections);
            } else {
                let member = cluster.members[rng.u64(..3) as usize];
                let old = &cluster.ca.declared_files[&MemberId(member)].sections;
                let old_key = old.first().map_or(0, |section| section.sha256[0]);
                for (own, is_deleted) in (1..).zip(&mut is_deleted) {
                    if old_key != key && [old_key, key].contains(&own) {
                        *is_deleted = own == old_key;
                    }
                }
                cluster.edit(member, sections);
            }

            for (key, is_deleted) in (1..).zip(is_deleted) {
                assert!(!is_deleted || cluster.access(key).is_none(), "seed {seed}");
            }
        }

        let mut rows = BTreeMap::new();
        for write in cluster.writes {
            match write {
                MetadataWrite::MetaPut(key, value) => drop(rows.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(rows.remove(&key)),
                _ => {}
            }
        }
        let mut loaded = CaState::default();
        for (key, value) in &rows {
            loaded.restore(key, value);
        }
        assert_eq!(loaded, cluster.ca, "seed {seed}");
    }
}
