//! What this member reports to the hosts that may run another cluster, or none.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::formation::FORMER_CLUSTER_RECORD;
use kvorum_member::MemberHandle;
use kvorum_proto::kvorumpb::{FormerCluster, MemberHost};
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use prost::Message as _;

use crate::handle::MemberCa as _;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time without service that is no interruption. An election takes less, and a recovery more.
const GAP_MAX: Duration = Duration::from_secs(5);

/// The first and the last time at which the member was seen to serve, since its last interruption.
type ServingPeriod = Option<(Instant, Instant)>;

#[derive(Clone)]
pub(crate) struct OwnState {
    pub(super) handle: MemberHandle,
    period: Arc<Mutex<ServingPeriod>>,
}

impl OwnState {
    /// Starts measuring how long the member serves, in the current runtime.
    pub(crate) fn start(handle: MemberHandle) -> Self {
        let own = Self {
            handle,
            period: Arc::default(),
        };

        let sampled = own.clone();
        tokio::spawn(async move {
            loop {
                sampled.serving_time();
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        });
        own
    }

    /// Returns this member's response to a query.
    pub(super) fn get(&self) -> MemberHost {
        let handle = &self.handle;
        let keys = handle.ca().key_store();
        let keys = keys.expect("set before requests are served");

        // Even a cluster that has replaced none reports its restore. It would otherwise seem older than its predecessor, if
        // that was itself restored or recovered, and any member of that one could stop it.
        let recovered = self.recorded().map(|former| former.recovered_unix_ms);
        let replaced = recovered.filter(|_| self.has_replaced());
        let ago = replaced.map(|time| Timestamp::now().since(Timestamp::from_unix_ms(time)));

        MemberHost {
            cluster_id: handle.identity().cluster_id.0,
            domain: keys.domain.0.to_vec().into(),
            is_serving: self.is_serving(),
            has_removed_sender: false,
            // A new cluster has no level for a moment, which a host with 0.5.0 would take for one that is too low.
            feature_level: handle.feature_level().level.max(FeatureLevel::UNGATED).0,
            serving_ms: Some(self.serving_time().as_millis() as u64),
            recovered_unix_ms: recovered.unwrap_or(0),
            recovered_ago_ms: ago.unwrap_or_default().as_millis() as u64,
        }
    }

    /// Returns the cluster that this one has replaced.
    pub(super) fn former_cluster(&self) -> Option<FormerCluster> {
        self.recorded().filter(|_| self.has_replaced())
    }

    fn recorded(&self) -> Option<FormerCluster> {
        let (_, record) = self.handle.settings().record(FORMER_CLUSTER_RECORD)?;
        FormerCluster::decode(record).ok()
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

    /// Takes a sample, and returns the time since the last interruption. A pause of the process is one too.
    fn serving_time(&self) -> Duration {
        let is_serving = self.is_serving();
        let now = Instant::now();

        let mut period = self.period.lock();
        period.take_if(|(_, last)| now - *last > GAP_MAX);
        if is_serving {
            *period = Some((period.map_or(now, |(first, _)| first), now));
        }
        period.map_or(Duration::ZERO, |(first, _)| now - first)
    }
}
