//! Delivers the replica's output: responses and events to the I/O threads, and measurements to the metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use kvorum_core::auth::{AuthEvent, AuthStore};
use kvorum_core::command_result::CommandResult;
use kvorum_core::replica::{ApplyObserver, ReplicaOutput};
use kvorum_core::{ApplyResult, StateMachine};
use kvorum_proto::kvorumpb::command::Op;
use kvorum_proto::kvorumpb::{AuditEvent, Command};

use crate::runtime::audit_lines;
use crate::state::MemberState;
use crate::state::io_threads::ResponseBuffers;

/// Counts applied commands for the metrics, and logs audit events.
pub(crate) struct ApplyMetricsObserver {
    shared: Arc<MemberState>,
    start: Instant,
    /// Puts, deletes and transactions of this pass.
    writes: u64,
}

impl ApplyMetricsObserver {
    pub(crate) fn new(shared: Arc<MemberState>) -> Self {
        Self {
            shared,
            start: Instant::now(),
            writes: 0,
        }
    }

    /// Records the end of a pass.
    pub(crate) fn finish_pass(&mut self) {
        let writes = std::mem::take(&mut self.writes);
        self.shared.telemetry.metrics().applied(writes);
    }
}

impl ApplyObserver for ApplyMetricsObserver {
    fn begin(&mut self) {
        self.start = Instant::now();
    }

    fn auth_changed(&mut self, auth: &Arc<AuthStore>) {
        self.shared.auth.publish(auth.clone());
        // Wakes the I/O threads to check their watchers' permissions.
        self.shared.io_threads.wake_all();
    }

    fn auth_event(&mut self, event: &AuthEvent) {
        let now_ms = self.shared.clock.now_ms();
        self.shared.authentication.on_auth_event(event, now_ms);
    }

    fn audit_event(&mut self, event: &AuditEvent) {
        audit_lines::log(self.shared.identity.cluster_id, event);
    }

    fn applied(&mut self, command: &Command, applied: &ApplyResult) {
        let end = Instant::now();
        let elapsed = end - std::mem::replace(&mut self.start, end);
        let Some(op) = &command.op else { return };
        self.shared.shares.record(command, op, applied);

        let metrics = self.shared.telemetry.metrics();
        metrics.apply.record(op, applied.result.is_ok(), elapsed);
        metrics.ops.add(&applied.ops);

        if matches!(op, Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_)) {
            self.shared.writes.applied.fetch_add(1, Ordering::Relaxed);
        }

        let leases = &metrics.leases;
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
    responses: ResponseBuffers,
}

impl OutputDispatcher {
    pub(crate) fn new(shared: Arc<MemberState>) -> Self {
        Self {
            shared,
            responses: Vec::new(),
        }
    }

    /// Delivers the output of one pass. Each I/O thread gets its events and responses at once.
    pub(crate) fn deliver(&mut self, out: &mut ReplicaOutput) {
        let batch = (out.events.last > 0).then(|| Arc::new(std::mem::take(&mut out.events)));
        let responses = out.responses.drain(..);
        self.shared
            .io_threads
            .deliver(responses, batch.as_ref(), &mut self.responses);
    }

    /// Publishes members, alarms, cluster version and console accounts.
    pub(crate) fn publish_view(&self, machine: &StateMachine) {
        let members = machine.members().list();
        crate::exit_reason::note_members(self.shared.identity.member_id, &members);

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

        // Whoever the settings or the CA state wake reads the view next, so that is replaced first.
        self.shared.replicated.publish_view(machine);
        self.shared.settings.publish(machine.console().settings());
        self.shared.replicated.publish_ca(machine.ca());
    }
}
