//! Performance targets of kvorum relative to etcd.

use crate::workload::{Row, TargetMembers, Workload};

/// The CPU target applies from this many clients on.
const CPU_CLIENTS_MIN: u32 = 16;
/// Largest share of etcd's CPU per operation.
pub(crate) const CPU_SHARE_MAX: f64 = 1.0 / 3.0;

/// Returns the minimum throughput ratio for a row, or `None` if there is no target.
pub(crate) fn rate(row: Row) -> Option<f64> {
    let by_clients = |floors: [f64; 4]| match row.clients {
        1 => Some(floors[0]),
        16 => Some(floors[1]),
        256 => Some(floors[2]),
        1000 => Some(floors[3]),
        _ => None,
    };
    match (row.via, row.workload) {
        (TargetMembers::Leader, workload) => return rate_via_leader(workload, by_clients),
        (TargetMembers::All, Workload::Put) => return Some(3.2),
        (TargetMembers::All, Workload::Get) => return Some(3.1),
        (TargetMembers::All, Workload::SerializableGet) => return Some(3.3),
        (TargetMembers::All, _) => return None,
        (TargetMembers::Alone, _) => {}
    }

    match row.workload {
        Workload::Put => by_clients([1.15, 1.7, 2.4, 1.9]),
        Workload::Get => by_clients([1.6, 2.1, 3.5, 3.0]),
        Workload::Range(_) => Some(2.5),
        Workload::Txn => Some(2.8),
        Workload::Mix => Some(2.4),
        Workload::Watch => Some(2.2),
        Workload::SerializableGet | Workload::Lease => None,
    }
}

/// Targets for a cluster whose clients connect to the leader.
fn rate_via_leader(
    workload: Workload,
    by_clients: impl Fn([f64; 4]) -> Option<f64>,
) -> Option<f64> {
    match workload {
        Workload::Put => by_clients([1.2, 2.3, 2.9, 2.4]),
        Workload::Get => by_clients([1.3, 2.0, 2.2, 1.8]),
        Workload::Txn => Some(3.5),
        Workload::Watch => Some(2.2),
        _ => None,
    }
}

/// Returns the maximum p99 ratio: at most etcd's latency, and half of it for watch events.
pub(crate) fn p99(row: Row) -> f64 {
    match row.workload {
        Workload::Watch => 0.5,
        _ => 1.0,
    }
}

/// Returns the maximum ratio of CPU time per operation.
pub(crate) fn cpu(row: Row) -> Option<f64> {
    (row.clients >= CPU_CLIENTS_MIN).then_some(CPU_SHARE_MAX)
}
