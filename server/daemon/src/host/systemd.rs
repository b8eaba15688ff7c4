//! systemd notifications: readiness, status, watchdog pings, and timeout extensions during a slow start.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_admin_api::health::{HealthCheck, alert_severity, needing_attention};
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{Liveness, MemberHandle};
use rustix::time::{ClockId, clock_gettime};
use sd_notify::NotifyState;
use tokio::sync::watch;
use tracing::warn;

/// Election timeouts for which the unit's start waits for the member to serve clients.
const START_ELECTION_TIMEOUTS: u32 = 20;
/// Less than systemd's default start timeout.
const START_WAIT_MAX: Duration = Duration::from_secs(60);
/// Timeout extension requested each time startup makes progress.
const START_EXTENSION_US: u32 = 120_000_000;
/// Startup counts as making progress if it uses `START_CPU_TIME_MIN` of CPU time per interval.
const START_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const START_CPU_TIME_MIN: Duration = Duration::from_millis(5);

pub(crate) fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(%error, "failed to notify systemd");
    }
}

/// Returns `true` if systemd supervises this process.
pub(crate) fn is_listening() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Reports readiness after a bounded wait, whatever the member is waiting for by then. The rest of the boot waits for
/// this unit, and may be what brings up the network to the other members.
pub(crate) fn limit_start(election_timeout: Duration) {
    if !is_listening() {
        return;
    }

    let wait = move || {
        thread::sleep((election_timeout * START_ELECTION_TIMEOUTS).min(START_WAIT_MAX));
        // Readiness starts the watchdog, whose timeout is too short for a recovery.
        notify(&[NotifyState::Ready]);
        notify(&[NotifyState::ExtendTimeoutUsec(START_EXTENSION_US)]);
    };
    if let Err(error) = thread::Builder::new().name("ready".into()).spawn(wait) {
        warn!(%error, "failed to start the readiness timer; systemd may time out a slow start");
    }
}

/// Reports readiness once the member has tried to write the files of its applications, whose units start next.
pub(crate) async fn report_ready(mut attempted: watch::Receiver<bool>) {
    // An error means that the member is stopping.
    if attempted.wait_for(|is_set| *is_set).await.is_ok() {
        notify(&[NotifyState::Ready]);
    }
}

/// Extends systemd's timeouts until the returned value is dropped. Replaying the log uses CPU time; a stalled
/// start does not, and gets no extension.
pub(crate) fn extend_start() -> Sender<()> {
    let (running, finished) = mpsc::channel();
    if !is_listening() {
        return running;
    }

    notify(&[NotifyState::Status("recovering data")]);
    let check = move || {
        let mut used = cpu_time();
        while finished.recv_timeout(START_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = cpu_time();
            if now.saturating_sub(used) >= START_CPU_TIME_MIN {
                // In this order, because a ping resets the extension of the watchdog's timeout.
                notify(&[NotifyState::Watchdog]);
                notify(&[NotifyState::ExtendTimeoutUsec(START_EXTENSION_US)]);
            }
            used = now;
        }
    };
    if let Err(error) = thread::Builder::new().name("start".into()).spawn(check) {
        warn!(%error, "failed to start the progress reporter; systemd may time out a slow start");
    }

    running
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Reports role, quorum and the worst failing check, and pings the watchdog.
pub(crate) struct StatusReport {
    checks: watch::Receiver<Vec<HealthCheck>>,
    watchdog: Watchdog,
    last_status: String,
}

impl StatusReport {
    /// Returns `None` unless systemd has started this process.
    pub(crate) fn new(checks: watch::Receiver<Vec<HealthCheck>>) -> Option<Self> {
        is_listening().then(|| Self {
            checks,
            watchdog: Watchdog::new(sd_notify::watchdog_enabled(), Instant::now()),
            last_status: String::new(),
        })
    }
}

impl Duty for StatusReport {
    const NAME: &'static str = "report to systemd";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let status = describe(member) + &describe_worst(&self.checks.borrow());
        if status != self.last_status {
            notify(&[NotifyState::Status(&status)]);
            self.last_status = status;
        }

        if self.watchdog.is_due(member.liveness(), Instant::now()) {
            notify(&[NotifyState::Watchdog]);
        }
        Ok(())
    }
}

/// Pings systemd's watchdog only while the replica thread makes progress and no log write is stalled.
struct Watchdog {
    interval: Duration,
    last_ping: Instant,
    passes: u64,
}

impl Watchdog {
    /// `limit` is systemd's watchdog timeout.
    fn new(limit: Option<Duration>, now: Instant) -> Self {
        Self {
            interval: limit.unwrap_or(Duration::from_secs(30)) / 4,
            last_ping: now,
            passes: 0,
        }
    }

    fn is_due(&mut self, liveness: Liveness, now: Instant) -> bool {
        let is_alive = liveness.replica_passes != self.passes && liveness.log_write < self.interval;
        if !is_alive || now.duration_since(self.last_ping) < self.interval {
            return false;
        }
        self.last_ping = now;
        self.passes = liveness.replica_passes;
        true
    }
}

/// Returns the text to append for the most urgent alert, as in `; failing check member-down: Member down (b)`.
fn describe_worst(checks: &[HealthCheck]) -> String {
    let Some(check) = needing_attention(checks).find(|check| alert_severity(check).is_some())
    else {
        return String::new();
    };

    let text = format!("; failing check {}: {}", check.name.as_str(), check.title);
    let subject = if check.subject.is_empty() {
        String::new()
    } else {
        format!(" ({})", check.subject)
    };

    // A line break would start another variable of the notification.
    (text + &subject).replace(char::is_control, " ")
}

/// Describes role and quorum, as in `follower of a, 2 of 3 voters online`.
fn describe(handle: &MemberHandle) -> String {
    let own_id = handle.identity().member_id.0;
    let leader = handle.leader();
    let members = handle.members();
    let (online, all) = handle.cluster().online_voters();
    if let Some(wait) = handle.cluster().describe_wait() {
        return wait;
    }

    let is_learner = members.iter().any(|m| m.id == own_id && m.is_learner);
    let name = members.iter().find(|m| m.id == leader).map(|m| &*m.name);
    let role = match (leader, is_learner) {
        (0, _) => format!("no leader until {} voters are online", all / 2 + 1),
        (leader, _) if leader == own_id => "leader".to_owned(),
        (_, true) => format!("learner of {}", name.unwrap_or_default()),
        (_, false) if handle.is_self_arbiter() == Some(true) => {
            format!("arbiter, following {}", name.unwrap_or_default())
        }
        (_, false) => format!("follower of {}", name.unwrap_or_default()),
    };
    let progress = if leader == 0 || handle.is_ready() {
        ""
    } else {
        ", catching up"
    };
    format!("{role}, {online} of {all} voters online{progress}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_thread_or_disk_stops_pings() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let liveness = |replica_passes, write_s| Liveness {
            replica_passes,
            log_write: Duration::from_secs(write_s),
        };
        let mut watchdog = Watchdog::new(Some(Duration::from_secs(40)), start);
        assert!(!watchdog.is_due(liveness(5, 0), at(9)), "too early");
        assert!(watchdog.is_due(liveness(5, 0), at(10)));
        assert!(!watchdog.is_due(liveness(5, 0), at(30)), "no pass since");
        assert!(!watchdog.is_due(liveness(9, 10), at(30)), "stalled disk");
        assert!(watchdog.is_due(liveness(9, 0), at(31)));
    }
}
