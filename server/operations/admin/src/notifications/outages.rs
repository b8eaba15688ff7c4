//! Looks for outages to report. That takes a query to all members, so it happens only after something has changed.

use std::time::Duration;

use kvorum_notify::EndedOutage;
use kvorum_telemetry::history::availability::Pause;
use kvorum_types::Timestamp;
use tokio::time::Instant;

use crate::availability;
use crate::context::Admin;

/// Time in which the other members start, and contribute their records and the alerts that they have sent.
const DELAY: Duration = Duration::from_secs(15);

/// When the leader next looks for outages.
#[derive(Debug, Default)]
pub(super) struct OutageSearch {
    /// Term, and the end of this member's last pause.
    seen: (u64, Option<Timestamp>),
    due: Option<Instant>,
}

impl OutageSearch {
    /// Returns `true` from some time after an election or a pause, until [`Self::finish`].
    pub(super) fn is_due(&mut self, admin: &Admin) -> bool {
        let member = &admin.member;
        let resumed = member.telemetry().history().last_resumption();
        let seen = (member.status().term, resumed);
        if std::mem::replace(&mut self.seen, seen) != seen {
            self.due = Some(Instant::now() + DELAY);
        }

        self.due.is_some_and(|due| Instant::now() >= due)
    }

    /// Records that no outage is left to report.
    pub(super) fn finish(&mut self) {
        self.due = None;
    }
}

/// Returns the outages that have ended, oldest first.
pub(super) async fn ended(admin: &Admin) -> Vec<EndedOutage> {
    let mut pauses = availability::pauses(admin).await;
    pauses.retain(|pause| !pause.is_brief && !pause.outage.is_ongoing);

    // Receivers may use the ID to detect repetitions, so it must differ between clusters.
    let cluster_id = admin.member.identity().cluster_id.0;
    let now = admin.member.time().now;
    let convert = |pause: Pause| {
        let end = Timestamp::from_unsigned_ms(pause.end_unix_ms);
        EndedOutage {
            id: format!("{:016x}", cluster_id ^ pause.id()),
            outage: pause.outage,
            end,
            age: now.distance(end),
        }
    };
    pauses.into_iter().map(convert).collect()
}
