//! Wall clock of a member: its own readings and those of its peers, combined by [`TimeEstimator`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use kvorum_core::MemberId;
use kvorum_host::durable;
use kvorum_storage::data_dir::CLOCK;

pub use kvorum_core::cluster_time::ClusterTime;
use kvorum_core::cluster_time::TimeEstimator;
use kvorum_host::MonotonicClock;
use parking_lot::Mutex;
use rustls_pki_types::UnixTime;

/// Earliest plausible time, as `build.rs` determines it. A clock before this time is wrong.
const EARLIEST_UNIX_MS: i64 = include!(concat!(env!("OUT_DIR"), "/earliest_unix_ms.rs"));
/// How long a peer's clock reading stays valid.
const READING_LIFETIME: Duration = Duration::from_secs(120);

/// Source of the time of day. Clones share their state.
#[derive(Clone, Debug)]
pub struct WallClock(Arc<Mutex<Readings>>);

#[derive(Debug)]
struct Readings {
    estimator: TimeEstimator,
    monotonic: MonotonicClock,
    /// Each peer's last reading in Unix milliseconds, and when it arrived.
    peers: BTreeMap<MemberId, (i64, Instant)>,
}

impl Readings {
    /// Extrapolates the peers' readings to the current time.
    fn peer_times(&self) -> impl Iterator<Item = (MemberId, i64)> {
        self.peers.iter().filter_map(|(id, (unix_ms, arrived))| {
            let age = Some(arrived.elapsed()).filter(|age| *age < READING_LIFETIME)?;
            Some((
                *id,
                unix_ms.saturating_add(i64::try_from(age.as_millis()).ok()?),
            ))
        })
    }
}

impl Default for WallClock {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Readings {
            estimator: TimeEstimator::new(EARLIEST_UNIX_MS, None),
            monotonic: MonotonicClock::start(),
            peers: BTreeMap::new(),
        })))
    }
}

impl WallClock {
    /// Returns the cluster time.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        let mut readings = self.0.lock();
        let peers: Vec<i64> = readings.peer_times().map(|(_, unix_ms)| unix_ms).collect();
        let monotonic_ms = readings.monotonic.now_ms();
        readings
            .estimator
            .estimate(system_unix_ms(), &peers, monotonic_ms)
    }

    /// Returns each peer's clock offset from `time` in milliseconds.
    pub fn peer_offsets(&self, time: ClusterTime) -> Vec<(MemberId, i64)> {
        let readings = self.0.lock();
        let offsets = readings
            .peer_times()
            .map(|(id, unix_ms)| (id, unix_ms.saturating_sub(time.now_ms)));
        offsets.collect()
    }

    /// Records the reading of a peer; `None` if it has disconnected or does not report its clock.
    pub(crate) fn set_peer(&self, peer: MemberId, unix_ms: Option<i64>) {
        let peers = &mut self.0.lock().peers;
        match unix_ms {
            Some(unix_ms) => peers.insert(peer, (unix_ms, Instant::now())),
            None => peers.remove(&peer),
        };
    }

    /// Restores the settled time saved by the previous run, if it is readable.
    pub fn load(&self, data_dir: &Path) {
        let saved = fs::read_to_string(data_dir.join(CLOCK[0])).ok();
        if let Some(settled_ms) = saved.and_then(|text| text.trim().parse().ok()) {
            let mut readings = self.0.lock();
            readings.estimator = TimeEstimator::new(EARLIEST_UNIX_MS, Some(settled_ms));
            readings.monotonic = MonotonicClock::start();
        }
    }

    /// Saves the settled time atomically.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        let text = format!("{}\n", self.time().settled_ms);
        durable::replace(
            &data_dir.join(CLOCK[0]),
            &data_dir.join(CLOCK[1]),
            text.as_bytes(),
        )
    }
}

impl rustls::time_provider::TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        let now = Duration::from_millis(self.time().now_ms.unsigned_abs());
        Some(UnixTime::since_unix_epoch(now))
    }
}

/// Returns the system clock in Unix milliseconds, or 0 before the epoch. It may be wrong: base decisions on
/// `WallClock`.
pub fn system_unix_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}
