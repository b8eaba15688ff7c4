//! What this member reports to the hosts that may run another cluster, or none.

use kvorum_core::MemberId;
use kvorum_core::formation::FORMER_CLUSTER_RECORD;
use kvorum_member::MemberHandle;
use kvorum_proto::kvorumpb::{FormerCluster, MemberHost, ServedPeriod};
use kvorum_types::Timestamp;
use prost::Message as _;
use tracing::{debug, info};

use crate::handle::MemberCa as _;

#[derive(Clone)]
pub(crate) struct OwnState {
    pub(super) handle: MemberHandle,
}

impl OwnState {
    pub(crate) const fn new(handle: MemberHandle) -> Self {
        Self { handle }
    }

    /// Returns this member's response to a query.
    pub(super) fn get(&self) -> MemberHost {
        let handle = &self.handle;
        let keys = handle.ca().key_store();
        let keys = keys.expect("set before requests are served");

        let moment = handle.moment();
        let now_ms = moment.time.unsigned_ms();
        let availability = handle.telemetry().history().availability(moment);
        let served = availability.working_periods().into_iter();
        let served = served.map(|(start_unix_ms, end_unix_ms)| ServedPeriod {
            start_unix_ms,
            end_unix_ms,
        });

        // Even a cluster that has replaced none reports its restore. It would otherwise seem older than its predecessor, if
        // that was itself restored or recovered, and any member of that one could stop it.
        let recovered = self.recorded().map(|(_, former)| former.recovered_unix_ms);
        let replaced = self
            .former_cluster()
            .map(|former| match former.replaced_unix_ms {
                0 => now_ms,
                recorded_ms => recorded_ms,
            });

        let ca_state = handle.ca_state();
        let oldest_root = ca_state.roots.values().next();
        let created = oldest_root.map(|root| Timestamp::from_unix_s(root.added_unix_s));

        MemberHost {
            cluster_id: handle.identity().cluster_id.0,
            domain: keys.domain.0.to_vec().into(),
            is_serving: self.is_serving(),
            has_removed_sender: false,
            feature_level: handle.feature_level().level.0,
            now_unix_ms: now_ms,
            recovered_unix_ms: recovered.unwrap_or(0),
            replaced_unix_ms: replaced.unwrap_or(0),
            served: served.collect(),
            ca_created_unix_ms: created.map_or(0, Timestamp::unsigned_ms),
        }
    }

    /// Records the time at which a drill has ended, if that is due. The original may have served until then.
    pub(super) async fn record_replacement(&self) {
        let is_due = |(_, former): &(u64, FormerCluster)| {
            former.replaced_unix_ms == 0 && self.has_replaced() && self.handle.is_leader()
        };
        let Some((version, mut former)) = self.recorded().filter(is_due) else {
            return;
        };

        former.replaced_unix_ms = self.handle.time().now.unsigned_ms();
        let records = self.handle.settings();
        let put = records.put_record(
            FORMER_CLUSTER_RECORD,
            version,
            former.encode_to_vec().into(),
        );
        match put.await {
            Ok(_) => info!("the drill has ended; members of the original cluster will be fenced"),
            Err(error) => debug!(%error, "failed to record the end of the drill"),
        }
    }

    /// Returns the cluster that this one has replaced.
    pub(super) fn former_cluster(&self) -> Option<FormerCluster> {
        let (_, former) = self.recorded()?;
        self.has_replaced().then_some(former)
    }

    /// Returns the record with its version.
    fn recorded(&self) -> Option<(u64, FormerCluster)> {
        let (version, record) = self.handle.settings().record(FORMER_CLUSTER_RECORD)?;
        Some((version, FormerCluster::decode(record).ok()?))
    }

    /// A drill replaces no cluster, nor does a restore that still waits for its declared hosts, which may have completed
    /// another restore.
    fn has_replaced(&self) -> bool {
        let is_forming = self.handle.cluster().awaited_founders().is_some();
        !is_forming && !self.handle.settings().view().is_restore_drill()
    }

    fn is_serving(&self) -> bool {
        // Knowing a leader would not do: a learner keeps its leader through any partition.
        let cluster = self.handle.cluster();
        let unreachable = cluster.unreachable_members();
        let members = cluster.member_table();
        let connected = members
            .voters()
            .filter(|voter| !unreachable.contains(&MemberId(voter.id)));
        let has_quorum = 2 * connected.count() > members.voters().count();

        has_quorum && self.handle.leader() != 0 && cluster.awaited_founders().is_none()
    }
}
