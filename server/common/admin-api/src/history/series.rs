//! Groups of values in the metrics history, so that a client can request only those that it draws.

use std::mem::take;

use super::HistoryPoint;

/// Group of related values of a [`HistoryPoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Series {
    /// Rates of requests and errors.
    Requests,
    /// Commit latency and its histogram.
    Commit,
    /// Stages of the commit latency.
    CommitDetails,
    /// Read latency.
    Read,
    /// Latency, operations and throughput of the disk.
    Disk,
    /// Number of keys, database size and free space.
    Space,
    /// Watchers and their events.
    Watches,
    /// CPU, memory and the pressure on the host.
    Process,
    /// Network throughput and round trips.
    Network,
}

impl Series {
    /// All groups.
    pub const ALL: [Self; 9] = [
        Self::Requests,
        Self::Commit,
        Self::CommitDetails,
        Self::Read,
        Self::Disk,
        Self::Space,
        Self::Watches,
        Self::Process,
        Self::Network,
    ];

    /// Returns the name in a query.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Commit => "commit",
            Self::CommitDetails => "commit-details",
            Self::Read => "read",
            Self::Disk => "disk",
            Self::Space => "space",
            Self::Watches => "watches",
            Self::Process => "process",
            Self::Network => "network",
        }
    }

    /// Resets the values of this group in a point.
    pub fn clear(self, point: &mut HistoryPoint) {
        match self {
            Self::Requests => {
                take(&mut point.puts_per_s);
                take(&mut point.gets_per_s);
                take(&mut point.requests);
                take(&mut point.errors_per_s);
                take(&mut point.errors);
            }
            Self::Commit => {
                take(&mut point.commit);
                take(&mut point.commit_counts);
            }
            Self::CommitDetails => {
                take(&mut point.stages);
            }
            Self::Read => point.read = None,
            Self::Disk => {
                take(&mut point.sync);
                take(&mut point.sync_counts);
                take(&mut point.syncs_per_s);
                take(&mut point.written_bytes_per_s);
            }
            Self::Space => {
                take(&mut point.keys);
                take(&mut point.db_size);
                take(&mut point.db_size_in_use);
                take(&mut point.disk_free_bytes);
            }
            Self::Watches => {
                take(&mut point.watchers);
                take(&mut point.watch_events_per_s);
            }
            Self::Process => {
                take(&mut point.cpu_percent);
                take(&mut point.memory_bytes);
                take(&mut point.pressure);
            }
            Self::Network => {
                take(&mut point.network);
                take(&mut point.round_trips);
            }
        }
    }
}
