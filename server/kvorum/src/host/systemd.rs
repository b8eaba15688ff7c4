//! What systemd is told, if it started this process: that the member serves, its role and quorum, signs of life, and that
//! a long start makes progress.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_member::{Liveness, MemberHandle};
use rustix::time::{ClockId, clock_gettime};
use sd_notify::NotifyState;
use tracing::warn;

/// Time that a start gets with each sign of progress, microseconds.
const START_EXTENSION_US: u32 = 120_000_000;
/// Interval at which a start is checked, and the processor time that it must have used meanwhile.
const START_CHECK: Duration = Duration::from_secs(5);
const START_WORK: Duration = Duration::from_millis(5);
/// Interval at which role and quorum are compared with what systemd shows.
const STATUS_CHECK: Duration = Duration::from_secs(1);

/// Notifies systemd.
pub(crate) fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(%error, "systemd could not be notified");
    }
}

fn is_listening() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Keeps systemd from ending a long start until the returned value is dropped. Replaying a log uses the processor; a start
/// that hangs does not, and gets no more time.
pub(crate) fn extend_start() -> Sender<()> {
    let (running, ended) = mpsc::channel();
    if !is_listening() {
        return running;
    }

    notify(&[NotifyState::Status("recovering the data")]);
    let check = move || {
        let mut used = processor_time();
        while ended.recv_timeout(START_CHECK) == Err(RecvTimeoutError::Timeout) {
            let now = processor_time();
            if now.saturating_sub(used) >= START_WORK {
                notify(&[
                    NotifyState::ExtendTimeoutUsec(START_EXTENSION_US),
                    // This may be a restart to rebuild a damaged member, which the watchdog sees as running.
                    NotifyState::Watchdog,
                ]);
            }
            used = now;
        }
    };
    if let Err(error) = thread::Builder::new().name("start".into()).spawn(check) {
        warn!(%error, "systemd may end a long start");
    }

    running
}

/// Returns the processor time that this process has used.
fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Reports role, quorum and signs of life until the member stops.
pub(crate) async fn report(handle: MemberHandle) {
    if !is_listening() {
        return;
    }

    let mut watchdog = Watchdog::new(sd_notify::watchdog_enabled(), Instant::now());
    let mut shown = String::new();
    let mut ticks = tokio::time::interval(STATUS_CHECK);
    loop {
        ticks.tick().await;
        let status = describe(&handle);
        if status != shown {
            notify(&[NotifyState::Status(&status)]);
            shown = status;
        }

        if watchdog.is_due(handle.liveness(), Instant::now()) {
            notify(&[NotifyState::Watchdog]);
            // Without a majority a start takes as long as the others do.
            if handle.leader() == 0 || !handle.is_ready() {
                notify(&[NotifyState::ExtendTimeoutUsec(START_EXTENSION_US)]);
            }
        }
    }
}

/// Decides when systemd gets a sign of life: only while the replica thread runs and no write to the log hangs.
struct Watchdog {
    interval: Duration,
    fed: Instant,
    passes: u64,
}

impl Watchdog {
    /// `limit` is the silence after which systemd restarts the member.
    fn new(limit: Option<Duration>, now: Instant) -> Self {
        Self {
            interval: limit.unwrap_or(Duration::from_secs(30)) / 4,
            fed: now,
            passes: 0,
        }
    }

    fn is_due(&mut self, seen: Liveness, now: Instant) -> bool {
        let is_alive = seen.replica_passes != self.passes && seen.log_write < self.interval;
        if !is_alive || now.duration_since(self.fed) < self.interval {
            return false;
        }
        (self.fed, self.passes) = (now, seen.replica_passes);
        true
    }
}

/// Describes role and quorum, as in `follower of a, 2 of 3 voters connected`.
fn describe(handle: &MemberHandle) -> String {
    let own = handle.identity().member_id.0;
    let leader = handle.leader();
    let members = handle.members();
    let peers = handle.peers();
    let is_connected = |id| id == own || peers.iter().any(|p| p.id.0 == id && p.is_connected);
    let voters = members.iter().filter(|member| !member.is_learner);
    let (all, connected) = voters.fold((0, 0), |(all, connected), voter| {
        (all + 1, connected + usize::from(is_connected(voter.id)))
    });
    if members.is_empty() {
        return "copying the data of the cluster".to_owned();
    }

    let is_learner = members.iter().any(|m| m.id == own && m.is_learner);
    let name = members.iter().find(|m| m.id == leader).map(|m| &*m.name);
    let role = match (leader, is_learner) {
        (0, _) => format!("no leader until {} voters are connected", all / 2 + 1),
        (leader, _) if leader == own => "leader".to_owned(),
        (_, true) => format!("learner of {}", name.unwrap_or_default()),
        (_, false) => format!("follower of {}", name.unwrap_or_default()),
    };
    format!("{role}, {connected} of {all} voters connected")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hanging_thread_or_disk_gives_no_sign_of_life() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let seen = |replica_passes, write_s| Liveness {
            replica_passes,
            log_write: Duration::from_secs(write_s),
        };
        let mut watchdog = Watchdog::new(Some(Duration::from_secs(40)), begin);
        assert!(!watchdog.is_due(seen(5, 0), at(9)), "too early");
        assert!(watchdog.is_due(seen(5, 0), at(10)));
        assert!(!watchdog.is_due(seen(5, 0), at(30)), "no pass since");
        assert!(!watchdog.is_due(seen(9, 10), at(30)), "the disk hangs");
        assert!(watchdog.is_due(seen(9, 0), at(31)));
    }
}
