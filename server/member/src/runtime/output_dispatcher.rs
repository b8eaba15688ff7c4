//! Delivery of the replica's output: responses and events to the I/O threads, measurements to the metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use kvorum_core::auth::{AuthEvent, AuthStore};
use kvorum_core::command_result::CommandResult;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::replica::{ApplyObserver, ReplicaOutput, ReplicaResponse, StoreAccess};
use kvorum_core::{ApplyResult, RequestId, StateMachine};
use kvorum_proto::kvorumpb::{Command, command::Op};
use parking_lot::RwLock;

use crate::runtime::replica_channel::{ROOM, channel_of};
use crate::runtime::state::{MemberState, ReplicatedView};

/// Store shared with readers.
pub(crate) struct SharedStore<'a>(pub(crate) &'a RwLock<MvccStore>);

impl StoreAccess for SharedStore<'_> {
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R {
        f(&mut self.0.write())
    }
}

/// Counts applied commands for the metrics.
pub(crate) struct ApplyMetricsObserver {
    shared: Arc<MemberState>,
    begin: Instant,
    /// Puts, deletes and transactions of this pass.
    writes: u64,
}

impl ApplyMetricsObserver {
    pub(crate) fn new(shared: Arc<MemberState>) -> Self {
        Self {
            shared,
            begin: Instant::now(),
            writes: 0,
        }
    }

    /// Records the end of a pass.
    pub(crate) fn finish_pass(&mut self) {
        let writes = std::mem::take(&mut self.writes);
        self.shared.meters.applied(writes);
    }
}

impl ApplyObserver for ApplyMetricsObserver {
    fn begin(&mut self) {
        self.begin = Instant::now();
    }

    fn auth_changed(&mut self, auth: &Arc<AuthStore>) {
        self.shared.auth.publish(auth.clone());
        // Wakes the I/O threads to check their watchers' permissions.
        let ports = self.shared.ports.read();
        ports.iter().for_each(|port| port.carrier.notify_one());
    }

    fn auth_event(&mut self, event: &AuthEvent) {
        let now_ms = self.shared.clock.now_ms();
        self.shared.authentication.on_auth_event(event, now_ms);
        self.shared.auth.notify(event);
    }

    fn applied(&mut self, command: &Command, applied: &ApplyResult) {
        let end = Instant::now();
        let took = end - std::mem::replace(&mut self.begin, end);
        let Some(op) = &command.op else { return };
        let meters = &self.shared.meters;
        meters.apply.record(op, applied.result.is_ok(), took);
        meters.ops.add(&applied.ops);

        let leases = &meters.leases;
        match (op, &applied.result) {
            (Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_), Ok(_)) => self.writes += 1,
            (_, Ok(CommandResult::LeaseGrant(granted))) => {
                leases.granted.inc();
                leases.ttl.observe(granted.ttl as f64);
            }
            (_, Ok(CommandResult::LeaseRevoke(_))) => {
                leases.revoked.inc();
                if matches!(op, Op::LeaseExpire(_)) {
                    leases.expired.inc();
                }
            }
            _ => {}
        }
    }
}

/// Delivers responses and events to the I/O threads.
pub(crate) struct OutputDispatcher {
    shared: Arc<MemberState>,
    /// Responses by I/O thread. Empty between two passes.
    answers: Vec<Vec<(RequestId, ReplicaResponse)>>,
}

impl OutputDispatcher {
    pub(crate) fn new(shared: Arc<MemberState>) -> Self {
        Self {
            shared,
            answers: Vec::new(),
        }
    }

    /// Delivers the output of one pass. Each I/O thread gets its events and responses at once.
    pub(crate) fn deliver(&mut self, out: &mut ReplicaOutput) {
        let batch = (out.events.last > 0).then(|| Arc::new(std::mem::take(&mut out.events)));
        let ports = self.shared.ports.read();
        self.answers.resize_with(ports.len(), Vec::new);
        for (id, answer) in out.responses.drain(..) {
            if matches!(answer, ReplicaResponse::Renewed(1..)) {
                self.shared.meters.leases.renewed.inc();
            }
            let port = channel_of(id, self.shared.boot);
            if let Some(answers) = port.and_then(|port| self.answers.get_mut(port)) {
                answers.push((id, answer));
            }
        }

        for (port, answers) in ports.iter().zip(&mut self.answers) {
            port.deliver(answers, batch.as_ref());
            answers.shrink_to(ROOM);
        }
    }

    /// Publishes members, alarms, cluster version and console accounts.
    pub(crate) fn publish_view(&self, machine: &StateMachine) {
        let members = machine.members().list();
        crate::exit_reason::note_members(self.shared.identity.member_id, &members);
        let view = ReplicatedView {
            members,
            removed: machine.members().removed().clone(),
            alarms: machine.alarms().list(0),
            cluster_version: machine.cluster_version().map(str::to_owned),
            feature_level: machine.feature_level(),
            console: machine.console().clone(),
        };

        let nospace = machine
            .alarms()
            .is_raised(kvorum_proto::etcdserverpb::AlarmType::Nospace);
        self.shared
            .published
            .nospace
            .store(nospace, Ordering::SeqCst);

        let own = self.shared.identity.member_id;
        let is_learner = machine.members().get(own).is_some_and(|m| m.is_learner);
        self.shared
            .published
            .is_learner
            .store(is_learner, Ordering::SeqCst);
        *self.shared.view.write() = Arc::new(view);

        let trust = machine.ca();
        self.shared.trust.send_if_modified(|told| {
            let is_news = !Arc::ptr_eq(told, trust);
            if is_news {
                told.clone_from(trust);
            }
            is_news
        });
    }
}
