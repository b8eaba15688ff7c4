//! What this member reports to the hosts that may run another cluster, or none.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kvorum_core::MemberId;
use kvorum_member::{MemberHandle, Record, RecordError};
use kvorum_proto::kvorumpb::{FormerCluster, MemberHost, ServedPeriod};
use kvorum_types::Timestamp;
use tracing::info;

use crate::handle::MemberCa as _;

/// The cluster that a recovery or a restore has replaced.
pub const FORMER_CLUSTER_RECORD: Record<FormerCluster> = Record::protobuf("former-cluster");

#[derive(Clone)]
pub(crate) struct OwnState {
    pub(super) handle: MemberHandle,
    /// ID of the later restore that the last round has found; 0 for none.
    yields_to: Arc<AtomicU64>,
}

impl OwnState {
    pub(crate) fn new(handle: MemberHandle) -> Self {
        Self {
            handle,
            yields_to: Arc::default(),
        }
    }

    pub(super) fn set_yields_to(&self, cluster_id: Option<u64>) {
        self.yields_to
            .store(cluster_id.unwrap_or(0), Ordering::SeqCst);
    }

    /// Returns `true` if a restore has created this cluster, and it still waits for the declared hosts.
    pub(super) fn is_forming_after_restore(&self) -> bool {
        self.handle.cluster().awaited_founders().is_some() && self.recorded().is_some()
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
        let recovered = self.recorded().map(|former| former.recovered_unix_ms);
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
            yields_to_cluster_id: self.yields_to.load(Ordering::SeqCst),
        }
    }

    /// Records the time at which a drill has ended, if that is due. The original may have served until then.
    pub(super) async fn record_replacement(&self) -> Result<(), RecordError> {
        let recorded = FORMER_CLUSTER_RECORD.get(&self.handle.console())?;
        let is_open = recorded.is_some_and(|former| former.replaced_unix_ms == 0);
        if !(is_open && self.has_replaced() && self.handle.is_leader()) {
            return Ok(());
        }

        let now_ms = self.handle.time().now.unsigned_ms();
        let end_drill = |recorded: &mut Option<FormerCluster>| {
            if let Some(former) = recorded
                && former.replaced_unix_ms == 0
            {
                former.replaced_unix_ms = now_ms;
            }
        };
        FORMER_CLUSTER_RECORD
            .update(&self.handle, end_drill)
            .await?;

        info!("the drill has ended; members of the original cluster will be fenced");
        Ok(())
    }

    /// Returns the cluster that this one has replaced.
    pub(super) fn former_cluster(&self) -> Option<FormerCluster> {
        self.recorded().filter(|_| self.has_replaced())
    }

    /// Returns `None` also if the record is unreadable, which [`record_replacement`](Self::record_replacement) reports.
    fn recorded(&self) -> Option<FormerCluster> {
        FORMER_CLUSTER_RECORD.get(&self.handle.console()).ok()?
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
