//! A site whose files have at most one section, of which all versions have the same name.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::{CaInit, CaOp, FileReport, IssuingCaRecord, Section, SectionFile};

use crate::auth::AuthStore;
use crate::backend::MetadataWrite;
use crate::ca::{CaState, merge_timelines};
use crate::declared_users::permissions;
use crate::membership::ClusterMembership;
use crate::sections::{is_settled, settle};

const DECLARED_HOSTS: u32 = 3;

#[derive(Clone)]
pub(super) struct Host {
    id: u64,
    is_learner: bool,
    pub(super) section: Option<Section>,
}

#[derive(Clone)]
pub(super) struct Site {
    pub(super) ca: CaState,
    pub(super) auth: Arc<AuthStore>,
    pub(super) hosts: Vec<Host>,
    pub(super) dead: Option<usize>,
    last_id: u64,
    writes: Vec<MetadataWrite>,
}

impl Site {
    pub(super) fn at_level_4(voters: u64) -> Self {
        let host = |id| Host {
            id,
            is_learner: false,
            section: None,
        };
        let mut site = Self {
            ca: CaState::default(),
            auth: Arc::default(),
            hosts: (1..=voters).map(host).collect(),
            dead: None,
            last_id: voters,
            writes: Vec::new(),
        };
        site.apply(Op::Init(CaInit {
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
        site
    }

    pub(super) fn new(files: [Option<&Section>; 3]) -> Self {
        let mut site = Self::at_level_4(1);
        site.ca.require_records();
        site.arrive(0, files[0]);
        site.join(files[1]);
        site.join(files[2]);
        site
    }

    fn members(&self) -> ClusterMembership {
        ClusterMembership::initial(self.hosts.iter().enumerate().map(|(index, host)| Member {
            id: host.id,
            name: format!("m{index}"),
            is_learner: host.is_learner,
            ..Member::default()
        }))
    }

    pub(super) fn apply(&mut self, op: Op) {
        let members = self.members();
        let change = CaOp {
            now_unix_s: 1,
            op: Some(op),
        };
        let applied = self.ca.apply(&change, &members, &mut self.writes);
        applied.expect("the change is valid");
        settle(
            &change,
            &mut self.ca,
            &mut self.auth,
            &members,
            &mut self.writes,
        );
    }

    fn file(&self, host: usize) -> SectionFile {
        SectionFile {
            member_id: self.hosts[host].id,
            sections: Vec::from_iter(self.hosts[host].section.clone()),
            declared_hosts: DECLARED_HOSTS,
        }
    }

    fn report(&mut self, host: usize, before_edit: Option<SectionFile>) {
        self.apply(Op::FileReport(FileReport {
            file: Some(self.file(host)),
            before_edit,
            unreachable: Vec::new(),
        }));
        self.let_leader_report();
    }

    fn let_leader_report(&mut self) {
        let unreachable = Vec::from_iter(self.dead.map(|host| self.hosts[host].id));
        let is_settled =
            |site: &Self| is_settled(&site.ca, &site.auth, &site.members(), &unreachable);
        if is_settled(self) {
            return;
        }

        let mut hosts = self.hosts.iter().enumerate();
        let leader = hosts.position(|(index, host)| !host.is_learner && Some(index) != self.dead);
        self.apply(Op::FileReport(FileReport {
            file: Some(self.file(leader.expect("a voter is online"))),
            before_edit: None,
            unreachable: unreachable.clone(),
        }));
        assert!(is_settled(self), "the leader would report forever");
    }

    pub(super) fn edit(&mut self, host: usize, section: Option<&Section>) {
        let before = self.file(host);
        self.hosts[host].section = section.cloned();
        self.report(host, Some(before));
    }

    /// The member reports a file that it has not seen being edited, as after its disk was reverted.
    pub(super) fn arrive(&mut self, host: usize, section: Option<&Section>) {
        self.hosts[host].section = section.cloned();
        self.report(host, None);
    }

    pub(super) fn join(&mut self, section: Option<&Section>) {
        self.hosts.push(self.hosts[0].clone());
        self.swap(self.hosts.len() - 1, section);
    }

    /// Replaces a host, which is a learner first.
    pub(super) fn swap(&mut self, host: usize, section: Option<&Section>) {
        self.dead = self.dead.filter(|dead| *dead != host);
        self.last_id += 1;
        self.hosts[host].id = self.last_id;
        self.hosts[host].is_learner = true;
        self.arrive(host, section);

        self.hosts[host].is_learner = false;
        self.let_leader_report();
    }

    pub(super) fn set_dead(&mut self, host: Option<usize>) {
        self.dead = host;
        self.let_leader_report();
    }

    /// Restores this state on one host, from backups that end with `latest`.
    pub(super) fn restore(&self, latest: &Self, section: Option<&Section>) -> Self {
        let mut ca = merge_timelines(&[latest.ca.clone(), self.ca.clone()], 0).ca;
        ca.limit_sections(&self.ca);
        ca.limit_sections(&latest.ca);

        let mut site = self.clone();
        site.ca = ca.for_restored_cluster();
        site.writes = site.ca.to_metadata_writes();
        site.hosts.truncate(1);
        site.dead = None;
        site.last_id = latest.last_id + 1;
        site.hosts[0].id = site.last_id;

        // A way back leaves a role only the rights that it has in both states.
        site.auth = Arc::default();
        site.arrive(0, section);
        site
    }

    /// Returns the section in effect, after checking that the accounts and the stored rows agree with it.
    #[track_caller]
    pub(super) fn in_effect(&self) -> Option<Section> {
        let ids = self.ca.section_ids();
        let section = ids.first().and_then(|id| self.ca.section(id));
        let access = |name: &str| {
            section
                .filter(|section| section.name == name)?
                .access
                .as_ref()
        };

        let key = self.ca.declared_user("carol");
        assert_eq!(key.and_then(|key| key.granted.as_ref()), access("carol"));
        assert!(key.is_none_or(|key| section.is_some_and(|section| section.key == key.sha256)));
        assert_eq!(self.auth.is_declared("carol"), key.is_some());

        let role = self.auth.role("app:shop");
        let granted = role.map(|role| role.key_permission.clone());
        assert_eq!(
            granted.unwrap_or_default(),
            access("shop").map(permissions).unwrap_or_default()
        );
        section.cloned()
    }

    #[track_caller]
    pub(super) fn assert_in_effect(&self, expected: Option<&Section>) {
        assert_eq!(self.in_effect().as_ref(), expected);
        self.assert_stored();
    }

    #[track_caller]
    pub(super) fn assert_stored(&self) {
        let mut rows = BTreeMap::new();
        for write in &self.writes {
            match write {
                MetadataWrite::MetaPut(key, value) => drop(rows.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(rows.remove(key)),
                _ => {}
            }
        }

        let mut loaded = CaState::default();
        loaded.require_records();
        for (key, value) in rows {
            loaded.restore(key, value);
        }
        assert_eq!(loaded, self.ca);
    }
}
