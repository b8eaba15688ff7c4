//! Wall clock of a member: its own readings and those of its peers, combined by [`TimeEstimator`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use kvorum_core::MemberId;
use kvorum_host::durable;
use kvorum_storage::data_dir::CLOCK;
use kvorum_types::Timestamp;

pub use kvorum_core::cluster_time::ClusterTime;
use kvorum_core::cluster_time::TimeEstimator;
use kvorum_host::MonotonicClock;
use parking_lot::Mutex;
use rustls_pki_types::UnixTime;

/// Earliest plausible time, as `build.rs` determines it. A clock before this time is wrong.
const EARLIEST: Timestamp =
    Timestamp::from_unix_ms(include!(concat!(env!("OUT_DIR"), "/earliest_unix_ms.rs")));
/// How long a peer's clock reading stays valid.
const READING_LIFETIME: Duration = Duration::from_secs(120);

/// Source of the time of day. Clones share their state.
#[derive(Clone, Debug)]
pub struct WallClock(Arc<Mutex<Readings>>);

#[derive(Debug)]
struct Readings {
    estimator: TimeEstimator,
    monotonic: MonotonicClock,
    /// Each peer's last reading, and when it arrived.
    peers: BTreeMap<MemberId, (Timestamp, Instant)>,
}

impl Readings {
    /// Extrapolates the peers' readings to the current time.
    fn peer_times(&self) -> impl Iterator<Item = (MemberId, Timestamp)> {
        self.peers.iter().filter_map(|(id, (reading, arrived))| {
            let age = Some(arrived.elapsed()).filter(|age| *age < READING_LIFETIME)?;
            Some((*id, *reading + age))
        })
    }
}

impl Default for WallClock {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Readings {
            estimator: TimeEstimator::new(EARLIEST, None),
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
        let peers: Vec<_> = readings.peer_times().map(|(_, reading)| reading).collect();
        let monotonic_ms = readings.monotonic.now_ms();
        readings
            .estimator
            .estimate(Timestamp::now(), &peers, monotonic_ms)
    }

    /// Returns each peer's clock offset from `time` in milliseconds.
    pub fn peer_offsets(&self, time: ClusterTime) -> Vec<(MemberId, i64)> {
        let readings = self.0.lock();
        let offsets = readings
            .peer_times()
            .map(|(id, reading)| (id, reading.unix_ms().saturating_sub(time.now.unix_ms())));
        offsets.collect()
    }

    /// Records the reading of a peer; `None` if it has disconnected or does not report its clock.
    pub(crate) fn set_peer(&self, peer: MemberId, reading: Option<Timestamp>) {
        let peers = &mut self.0.lock().peers;
        match reading {
            Some(reading) => peers.insert(peer, (reading, Instant::now())),
            None => peers.remove(&peer),
        };
    }

    /// Restores the settled time saved by the previous run, if it is readable.
    pub fn load(&self, data_dir: &Path) {
        let saved = fs::read_to_string(data_dir.join(CLOCK[0])).ok();
        if let Some(settled_ms) = saved.and_then(|text| text.trim().parse().ok()) {
            let mut readings = self.0.lock();
            readings.estimator =
                TimeEstimator::new(EARLIEST, Some(Timestamp::from_unix_ms(settled_ms)));
            readings.monotonic = MonotonicClock::start();
        }
    }

    /// Saves the settled time atomically.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        let text = format!("{}\n", self.time().settled.unix_ms());
        durable::replace(
            &data_dir.join(CLOCK[0]),
            &data_dir.join(CLOCK[1]),
            text.as_bytes(),
        )
    }
}

impl rustls::time_provider::TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        let now = Duration::from_millis(self.time().now.unsigned_ms());
        Some(UnixTime::since_unix_epoch(now))
    }
}
