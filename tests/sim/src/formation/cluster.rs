//! A cluster as formation sees it: the real state machine and membership checks, with consensus reduced to one atomic
//! step that needs a connected majority. The main simulation covers what that leaves out.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_core::backend::{BackendError, MetadataWrite, Record, RecordReader, RecoveredState};
use kvorum_core::formation::DeclaredHost;
use kvorum_core::membership::{
    ClusterMembership, ReconfigContext, check, check_connections, next_promotion,
};
use kvorum_core::mvcc::MvccStore;
use kvorum_core::{
    ApplyContext, Error, Index, MemberId, Revision, StateMachine, StateMachineOptions,
};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    CaInit, CaOp, Command, IssuingCaRecord, MemberChange, PublishMember, ca_op, command,
};

#[derive(Debug)]
struct NoRecords;

impl RecordReader for NoRecords {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

pub(super) struct Cluster {
    machine: StateMachine,
    store: MvccStore,
    /// Largest number of voters so far.
    pub(super) voters_max: usize,
    /// Names that the operator has removed, and not admitted since.
    pub(super) barred: BTreeSet<String>,
}

impl Cluster {
    pub(super) fn new(creator: &DeclaredHost, id: MemberId, founders: u8) -> Self {
        let first = pb::Member {
            id: id.0,
            name: creator.name.clone(),
            peer_urls: vec![creator.peer_url()],
            ..pb::Member::default()
        };
        let rows = ClusterMembership::initial([first])
            .with_founders(founders)
            .to_metadata_writes();
        let meta = rows.into_iter().filter_map(|row| match row {
            MetadataWrite::MetaPut(key, value) => Some((key, value)),
            _ => None,
        });
        let mut machine = StateMachine::new(StateMachineOptions {
            quota_bytes: i64::MAX,
            lease_ttl_min_s: 1,
        });
        machine.restore_tables(&RecoveredState {
            meta: meta.collect(),
            ..RecoveredState::default()
        });

        let mut cluster = Self {
            machine,
            store: MvccStore::new(Arc::new(NoRecords), 1 << 20),
            voters_max: 1,
            barred: BTreeSet::new(),
        };
        cluster.change_ca(ca_op::Op::Init(CaInit {
            domain: vec![1; 16].into(),
            root_der: "root".into(),
            sealed_root_key: "key".into(),
            issuer: Some(IssuingCaRecord {
                der: "issuer".into(),
                sealed_key: "key".into(),
                ..IssuingCaRecord::default()
            }),
            holder: None,
        }));
        cluster
    }

    pub(super) fn members(&self) -> &ClusterMembership {
        self.machine.members()
    }

    pub(super) fn has_quorum(&self, connected: &BTreeSet<MemberId>) -> bool {
        let present = self
            .members()
            .voters()
            .filter(|voter| connected.contains(&MemberId(voter.id)));
        present.count() > self.members().voters().count() / 2
    }

    /// Commits a change through the member `id`, which reaches `connected`, including itself.
    pub(super) fn change(
        &mut self,
        id: MemberId,
        connected: &BTreeSet<MemberId>,
        change: &MemberChange,
    ) -> Result<(), Error> {
        let context = context(id, connected);
        check_connections(self.members(), change, &context)?;
        check(self.members(), change, &context)?;
        self.machine.change_members(&mut self.store, change)?;
        self.voters_max = self.voters_max.max(self.members().voters().count());
        Ok(())
    }

    /// Publishes the name of a new member, or else promotes a learner.
    pub(super) fn advance(&mut self, id: MemberId, name: &str, connected: &BTreeSet<MemberId>) {
        if self
            .members()
            .get(id)
            .is_some_and(|own| own.name.is_empty())
        {
            let attributes = PublishMember {
                member_id: id.0,
                name: name.to_owned(),
                ..PublishMember::default()
            };
            self.apply(command::Op::Publish(attributes));
        } else if let Some(promotion) =
            next_promotion(self.members(), &context(id, connected), Index(0))
        {
            self.change(id, connected, &promotion)
                .expect("a promotion has passed the checks");
        }
    }

    pub(super) fn admit(&mut self, name: &str) {
        self.barred.remove(name);
        self.change_ca(ca_op::Op::HostAdmit(name.to_owned()));
    }

    fn change_ca(&mut self, op: ca_op::Op) {
        self.apply(command::Op::Ca(Box::new(CaOp {
            now_unix_s: 1,
            op: Some(op),
        })));
    }

    fn apply(&mut self, op: command::Op) {
        let context = ApplyContext {
            index: 1,
            term: 1,
            now_ms: 0,
            unix_ms: None,
            response_bytes_max: Some(usize::MAX),
        };
        let command = Command {
            op: Some(op),
            ..Command::default()
        };
        let applied = self.machine.apply(&mut self.store, context, &command);
        applied
            .expect("nothing is read")
            .result
            .expect("the command is valid");
    }
}

fn context(id: MemberId, connected: &BTreeSet<MemberId>) -> ReconfigContext {
    ReconfigContext {
        strict: true,
        learners_max: 1,
        id,
        stable: connected.clone(),
        connected: connected.clone(),
        matched: connected.iter().map(|id| (*id, Index(0))).collect(),
        promotable: None,
    }
}
