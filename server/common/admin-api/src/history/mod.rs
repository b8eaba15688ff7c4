//! Metrics history, leader changes, slow requests and disk usage.

mod commit_stages;
mod disk_usage;
pub mod events;
mod forecast;
mod latency;
mod leader_changes;
mod rate;
mod series;
mod slow_requests;
mod traffic;

pub use commit_stages::CommitStages;
pub use disk_usage::{DiskReport, PrefixUsage, StorageUsage};
pub use forecast::{Forecast, SpaceSample, Trend};
pub use latency::Latency;
pub use leader_changes::{LeaderChange, LeaderChangeCause};
pub use rate::Rate;
pub use series::Series;
pub use slow_requests::{ClientOrigin, SlowRequest};
pub use traffic::{TrafficEntry, TrafficRates, TrafficReport};

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::MemberReport;

/// Metrics of all members over a time span.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HistoryResponse {
    /// End of the span, in Unix seconds, by the clock of the responding member.
    pub end_unix_s: u64,
    /// Seconds from one point to the next.
    pub step_s: u32,
    /// Points of each member, oldest first. A gap means that the member was not running. The points of an unreachable
    /// or removed member come from the copies that the other members keep.
    pub members: Vec<MemberReport<Vec<HistoryPoint>>>,
    /// Members that did not respond.
    pub unreachable: Vec<UnreachableMember>,
}

/// Member that did not respond to a history query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnreachableMember {
    /// Member ID.
    pub member_id: MemberId,
    /// Why it did not respond.
    pub reason: String,
    /// Time of the last point that any other member received from it, in Unix seconds.
    pub last_unix_s: Option<u64>,
    /// True if it is running, and its points arrive through another member.
    #[serde(default)]
    pub is_relayed: bool,
}

/// Metrics of one member for one interval. Values that are zero, empty or were not requested are omitted from JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HistoryPoint {
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Seconds that the values were averaged over. Exceeds the step where only coarser points are retained.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resolution_s: u32,
    /// Part of the interval that was not recorded, from 0 to 1, as when the member was not running. The rates are averages
    /// over the rest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missing_share: f64,
    /// True if the member was the leader at the end of the interval.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_leader: bool,
    /// Puts applied per second, including those in transactions. Every member applies all of them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub puts_per_s: f64,
    /// Successful reads of the store per second.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gets_per_s: f64,
    /// Watchers on this member.
    #[serde(default, skip_serializing_if = "is_default")]
    pub watchers: u32,
    /// Watch events sent to this member's clients per second.
    #[serde(default, skip_serializing_if = "is_default")]
    pub watch_events_per_s: f64,
    /// Number of keys at the end of the interval.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys: u32,
    /// Write latency from arrival to response, excluding the network.
    #[serde(default, skip_serializing_if = "is_default")]
    pub commit: Option<LatencyQuantiles>,
    /// Breakdown of `commit` by stage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stages: CommitStages<Option<LatencyQuantiles>>,
    /// Histogram of `commit`, with counts accurate to 5 %. Bucket i holds writes up to 2^i × 64 µs, and the last one
    /// holds all slower writes. Empty if there were no writes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub commit_counts: Vec<u32>,
    /// WAL fsync latency, with one sample per log write.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync: Option<LatencyQuantiles>,
    /// Histogram of `sync`, in the form of `commit_counts`. Empty if it was not recorded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync_counts: Vec<u32>,
    /// WAL fsyncs per second.
    #[serde(default, skip_serializing_if = "is_default")]
    pub syncs_per_s: f64,
    /// Disk write throughput of the process, in bytes per second.
    #[serde(default, skip_serializing_if = "is_default")]
    pub written_bytes_per_s: f64,
    /// Logical size of the database, in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub db_size: u64,
    /// Part of `db_size` that is in use, in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub db_size_in_use: u64,
    /// Free space of the file system with the data directory, in bytes; 0 if it was not measured.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk_free_bytes: u64,
    /// Resident memory of the process, in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub memory_bytes: u64,
    /// Successful client requests per second.
    #[serde(default, skip_serializing_if = "is_default")]
    pub requests: RequestRates,
    /// Failed client requests per second.
    #[serde(default, skip_serializing_if = "is_default")]
    pub errors_per_s: f64,
    /// Most frequent status codes of the failed requests, most frequent first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub errors: Vec<ErrorRate>,
    /// Latency of successful reads from arrival to response, excluding the network.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read: Option<LatencyQuantiles>,
    /// CPU usage of the process, in percent of one core.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpu_percent: f64,
    /// Pressure on the host; `None` if it was not recorded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pressure: Option<Pressure>,
    /// Network throughput.
    #[serde(default, skip_serializing_if = "is_default")]
    pub network: NetworkRates,
    /// Round-trip times to the connected peers, slowest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub round_trips: Vec<RoundTrip>,
}

impl HistoryPoint {
    /// Returns the recorded time in an interval of `step_s` seconds.
    #[must_use]
    pub fn covered_s(&self, step_s: u64) -> f64 {
        (1.0 - self.missing_share) * step_s as f64
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Share of the time in which a member had to wait for its host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Pressure {
    /// Time in which the member's writes waited for a CPU, in percent. A member of 0.6.0, or on a kernel without scheduler
    /// statistics, reports that of any task on its host.
    pub cpu_percent: f64,
    /// Time in which a task on the host waited for I/O, in percent.
    pub io_percent: f64,
}

impl Pressure {
    /// CPU pressure from which waiting for a CPU can explain a high latency, in percent.
    const STARVED_PERCENT: f64 = 25.0;

    /// Returns the mean over the points that have a pressure; `None` if none has.
    #[must_use]
    pub fn mean<'a>(points: impl IntoIterator<Item = &'a HistoryPoint>) -> Option<Self> {
        let (mut cpu, mut io, mut count) = (0.0, 0.0, 0.0);
        for pressure in points.into_iter().filter_map(|point| point.pressure) {
            cpu += pressure.cpu_percent;
            io += pressure.io_percent;
            count += 1.0;
        }

        (count > 0.0).then(|| Self {
            cpu_percent: f64::round(cpu / count),
            io_percent: f64::round(io / count),
        })
    }

    /// Returns `true` if the CPU is a likelier cause of a high latency than the disk. A thread that has written to the
    /// disk needs a CPU to notice it, so that wait is measured as part of the fsync.
    #[must_use]
    pub fn is_cpu_starved(self) -> bool {
        self.cpu_percent >= Self::STARVED_PERCENT && self.cpu_percent > self.io_percent
    }
}

/// Successful requests per second by type, over gRPC and the JSON gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RequestRates {
    /// `Range` and `RangeStream`.
    pub range: f64,
    /// `Put`.
    pub put: f64,
    /// `DeleteRange`.
    pub delete: f64,
    /// `Txn`.
    pub txn: f64,
    /// Lease requests, including each keep-alive.
    pub lease: f64,
    /// Requests on watch streams, such as the creation of a watcher.
    pub watch: f64,
    /// All other requests.
    pub other: f64,
}

impl RequestRates {
    /// Names of the types, in the order of [`Self::to_array`].
    pub const NAMES: [&str; 7] = ["range", "put", "delete", "txn", "lease", "watch", "other"];

    /// Creates the rates from values in the order of the fields.
    #[must_use]
    pub const fn from_array([range, put, delete, txn, lease, watch, other]: [f64; 7]) -> Self {
        Self {
            range,
            put,
            delete,
            txn,
            lease,
            watch,
            other,
        }
    }

    /// Returns the rates in the order of the fields.
    #[must_use]
    pub const fn to_array(self) -> [f64; 7] {
        [
            self.range,
            self.put,
            self.delete,
            self.txn,
            self.lease,
            self.watch,
            self.other,
        ]
    }

    /// Returns the rate of all types together.
    #[must_use]
    pub fn total(self) -> f64 {
        self.to_array().iter().sum()
    }
}

/// Names of the gRPC status codes, by number, as in etcd's metrics.
pub const STATUS_CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Requests that failed with one status code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorRate {
    /// Number of the gRPC status code.
    pub code: u8,
    /// Requests per second.
    pub per_s: f64,
}

impl ErrorRate {
    /// Returns the name of the status code, such as `PermissionDenied`.
    #[must_use]
    pub fn name(self) -> &'static str {
        let name = STATUS_CODE_NAMES.get(usize::from(self.code));
        name.copied().unwrap_or("Unknown")
    }
}

/// Message bytes per second, without the overhead of TCP and TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NetworkRates {
    /// Received from clients.
    pub client_received_bytes_per_s: f64,
    /// Sent to clients.
    pub client_sent_bytes_per_s: f64,
    /// Received from other members.
    pub peer_received_bytes_per_s: f64,
    /// Sent to other members.
    pub peer_sent_bytes_per_s: f64,
}

impl NetworkRates {
    /// Creates the rates from values in the order of the fields.
    #[must_use]
    pub const fn from_array(
        [
            client_received_bytes_per_s,
            client_sent_bytes_per_s,
            peer_received_bytes_per_s,
            peer_sent_bytes_per_s,
        ]: [f64; 4],
    ) -> Self {
        Self {
            client_received_bytes_per_s,
            client_sent_bytes_per_s,
            peer_received_bytes_per_s,
            peer_sent_bytes_per_s,
        }
    }

    /// Returns the rates in the order of the fields.
    #[must_use]
    pub const fn to_array(self) -> [f64; 4] {
        [
            self.client_received_bytes_per_s,
            self.client_sent_bytes_per_s,
            self.peer_received_bytes_per_s,
            self.peer_sent_bytes_per_s,
        ]
    }
}

/// Round-trip time to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RoundTrip {
    /// Lowest 16 bits of the peer's member ID.
    pub peer: u16,
    /// Round-trip time, in milliseconds.
    pub ms: f64,
}

impl RoundTrip {
    /// Returns `true` if the peer is the member with this ID.
    #[must_use]
    pub fn is_to(self, member_id: MemberId) -> bool {
        member_id.0 & 0xffff == u64::from(self.peer)
    }
}

/// Quantiles of a latency, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LatencyQuantiles {
    /// Median.
    pub p50_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
}
