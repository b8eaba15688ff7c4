//! Detects watches whose client has stopped reading, or reads too slowly to catch up.

use std::time::{Duration, Instant};

use kvorum_admin_api::health::{CheckName, CheckRemedy, CheckSeverity, HealthCheck};
use kvorum_admin_api::{CancelWatchRequest, format};
use kvorum_member::{ClientWatch, MemberHandle, WatchRef};

use crate::queries::watches::describe;

/// Time for which a watch must lag without catching up.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Interval between scans of all watches while none is stuck.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Number of watches that are tracked; those furthest behind.
const TRACKED_MAX: usize = 32;

/// Watch that was lagging in every scan since `since`, by at least `revisions`.
#[derive(Clone, Copy, Debug)]
struct LaggingWatch {
    id: WatchRef,
    since: Instant,
    revisions: u64,
    is_stuck: bool,
}

/// Evaluator of `stuck-watcher`.
#[derive(Debug, Default)]
pub struct StuckWatchers {
    lagging: Vec<LaggingWatch>,
    /// Time before which no scan is needed.
    next_scan: Option<Instant>,
}

impl StuckWatchers {
    /// Reports the stuck watch of this member that is furthest behind.
    pub fn evaluate(&mut self, handle: &MemberHandle, now: Instant) -> Option<HealthCheck> {
        if self.next_scan.is_some_and(|next| now < next) {
            return None;
        }

        let mut watches = handle.watches(TRACKED_MAX).watches;
        watches.retain(|watch| watch.status.is_lagging);
        self.lagging = watches.iter().map(|watch| self.track(watch, now)).collect();

        let tracked = watches.iter().zip(&self.lagging);
        let mut stuck = tracked.filter(|(_, lagging)| lagging.is_stuck);
        let Some((watch, _)) = stuck.next() else {
            self.next_scan = Some(now + SCAN_INTERVAL);
            return None;
        };

        Some(report(handle, watch, stuck.next().is_some()))
    }

    /// Restarts the timer of a watch that is catching up, unless it is already reported.
    fn track(&self, watch: &ClientWatch, now: Instant) -> LaggingWatch {
        let revisions = watch.status.lag.revisions;
        match self.lagging.iter().find(|lagging| lagging.id == watch.id) {
            Some(previous) if previous.is_stuck || revisions >= previous.revisions => {
                LaggingWatch {
                    is_stuck: now - previous.since >= STUCK_AFTER,
                    ..*previous
                }
            }
            _ => LaggingWatch {
                id: watch.id,
                since: now,
                revisions,
                is_stuck: false,
            },
        }
    }
}

fn report(handle: &MemberHandle, watch: &ClientWatch, has_others: bool) -> HealthCheck {
    let identity = handle.identity();
    let others = if has_others {
        " Other watches on this member are stuck too."
    } else {
        ""
    };
    let detail = format!(
        "The watch on {}, is at least {} behind and not catching up, so its client works with outdated data.{others}",
        describe(watch),
        format::plural(watch.status.lag.revisions, "revision", "revisions"),
    );

    let request = CancelWatchRequest {
        member_id: identity.member_id,
        id: watch.id.to_string(),
    };
    let name = CheckName::StuckWatcher;
    HealthCheck::new(name, CheckSeverity::Warning, "Stuck watcher", detail)
        .with_remedy(CheckRemedy::CancelWatch(request))
}
