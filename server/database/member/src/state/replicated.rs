//! Copies of the state machine's small tables, for the threads that do not own it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_core::ca::CaState;
use kvorum_core::console::ConsoleStore;
use kvorum_core::feature_level::FeatureLevelState;
use kvorum_core::{MemberId, StateMachine};
use kvorum_host::rw_lock::RwLock;
use kvorum_proto::etcdserverpb as pb;
use tokio::sync::watch;

/// Name of the record by which a restored cluster stops waiting for a majority of the declared hosts. No restore copies it.
pub(crate) const FOUNDERS_WAIVED: &str = "founders-waived";

/// Returns the number of voters that a new cluster must still reach before it serves clients.
pub(crate) fn awaited_founders(machine: &StateMachine) -> Option<u8> {
    let awaited = machine.members().awaited_founders();
    awaited.filter(|_| machine.console().record(FOUNDERS_WAIVED).is_none())
}

/// Rarely read parts of the replicated state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicatedView {
    pub(crate) members: Vec<pb::Member>,
    /// Removed members, whose IDs are never used again.
    pub(crate) removed: BTreeSet<MemberId>,
    pub(crate) arbiters: BTreeSet<MemberId>,
    /// Learners that become voters once they have caught up.
    pub(crate) pending_promotions: BTreeSet<MemberId>,
    pub(crate) awaited_founders: Option<u8>,
    pub(crate) alarms: Vec<pb::AlarmMember>,
    pub(crate) cluster_version: Option<String>,
    pub(crate) feature_level: FeatureLevelState,
    pub(crate) console: Arc<ConsoleStore>,
}

/// The tables as of the last entry that changed them.
#[derive(Debug, Default)]
pub(crate) struct ReplicatedState {
    view: RwLock<Arc<ReplicatedView>>,
    ca: watch::Sender<Arc<CaState>>,
}

impl ReplicatedState {
    pub(crate) fn view(&self) -> Arc<ReplicatedView> {
        self.view.read().clone()
    }

    pub(crate) fn ca(&self) -> Arc<CaState> {
        self.ca.borrow().clone()
    }

    pub(crate) fn watch_ca(&self) -> watch::Receiver<Arc<CaState>> {
        self.ca.subscribe()
    }

    /// Replaces the view with the tables of the state machine.
    pub(crate) fn publish_view(&self, machine: &StateMachine) {
        let view = ReplicatedView {
            members: machine.members().list(),
            removed: machine.members().removed().clone(),
            arbiters: machine.members().arbiters().clone(),
            pending_promotions: machine.members().pending_promotions().collect(),
            awaited_founders: awaited_founders(machine),
            alarms: machine.alarms().list(0),
            cluster_version: machine.cluster_version().map(str::to_owned),
            feature_level: machine.feature_level(),
            console: machine.console().clone(),
        };
        *self.view.write() = Arc::new(view);
    }

    /// Replaces the CA state, and notifies its receivers if it has changed.
    pub(crate) fn publish_ca(&self, ca_state: &Arc<CaState>) {
        self.ca.send_if_modified(|current| {
            let is_changed = !Arc::ptr_eq(current, ca_state);
            if is_changed {
                current.clone_from(ca_state);
            }
            is_changed
        });
    }
}
