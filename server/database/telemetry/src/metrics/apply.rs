//! Apply duration histograms by command type and result.

use std::sync::OnceLock;
use std::time::Duration;

use kvorum_proto::kvorumpb::auth_op;
use kvorum_proto::kvorumpb::command::Op;
use prometheus::{Histogram, HistogramVec, IntCounter, Registry};

use crate::metrics::families::{ExponentialBuckets, counter, histograms};

/// Commands that take longer count as slow. (etcd: --warning-apply-duration)
const SLOW: Duration = Duration::from_millis(100);

/// Command names as etcd's metrics have them.
const NAMES: [&str; 27] = [
    "Put",
    "DeleteRange",
    "Txn",
    "Compaction",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseCheckpoint",
    "Alarm",
    "ClusterMemberAttrSet",
    "ClusterVersionSet",
    "ClusterMemberUpdate",
    "DigestCheck",
    "AuthEnable",
    "AuthDisable",
    "AuthUserAdd",
    "AuthUserDelete",
    "AuthUserChangePassword",
    "AuthUserGrantRole",
    "AuthUserRevokeRole",
    "AuthRoleAdd",
    "AuthRoleDelete",
    "AuthRoleGrantPermission",
    "AuthRoleRevokePermission",
    "Authenticate",
    "Ca",
    "Console",
    "FeatureLevel",
];

/// Apply duration histograms. As in etcd, a series is created by its first command.
pub struct ApplyMetrics {
    family: HistogramVec,
    series: [[OnceLock<Histogram>; 2]; NAMES.len()],
    slow: IntCounter,
}

const fn name_index(op: &Op) -> usize {
    match op {
        Op::Put(_) => 0,
        Op::DeleteRange(_) => 1,
        Op::Txn(_) => 2,
        Op::Compaction(_) => 3,
        Op::LeaseGrant(_) => 4,
        Op::LeaseRevoke(_) | Op::LeaseExpire(_) => 5,
        Op::LeaseCheckpoint(_) => 6,
        Op::Alarm(_) => 7,
        Op::Publish(_) => 8,
        Op::ClusterVersion(_) => 9,
        Op::MemberUpdate(_) => 10,
        Op::DigestCheck(_) => 11,
        Op::Auth(op) => 12 + auth_index(op.op.as_ref()),
        Op::Ca(_) => 24,
        Op::Console(_) => 25,
        Op::FeatureLevel(_) | Op::Test(_) => 26,
    }
}

/// Returns the index of an auth command's name. Unknown commands of later versions count as the last one.
const fn auth_index(op: Option<&auth_op::Op>) -> usize {
    match op {
        Some(auth_op::Op::Enable(_)) => 0,
        Some(auth_op::Op::Disable(_)) => 1,
        Some(auth_op::Op::UserAdd(_)) => 2,
        Some(auth_op::Op::UserDelete(_)) => 3,
        Some(auth_op::Op::UserChangePassword(_) | auth_op::Op::UserSetPassword(_)) => 4,
        Some(auth_op::Op::UserGrantRole(_)) => 5,
        Some(auth_op::Op::UserRevokeRole(_)) => 6,
        Some(auth_op::Op::RoleAdd(_)) => 7,
        Some(auth_op::Op::RoleDelete(_)) => 8,
        Some(auth_op::Op::RoleGrantPermission(_)) => 9,
        Some(auth_op::Op::RoleRevokePermission(_)) => 10,
        Some(auth_op::Op::TokenIssued(_)) | None => 11,
    }
}

impl ApplyMetrics {
    pub fn new(registry: &Registry) -> Self {
        Self {
            family: histograms(
                registry,
                "etcd_server_apply_duration_seconds",
                "Latency of applying commands.",
                ExponentialBuckets(0.0001, 20).bounds(),
                &["version", "op", "success"],
            ),
            series: Default::default(),
            slow: counter(
                registry,
                "etcd_server_slow_apply_total",
                "Commands and reads that took longer than 100 ms.",
            ),
        }
    }

    pub fn record(&self, op: &Op, ok: bool, elapsed: Duration) {
        let index = name_index(op);
        let (Some(series), Some(name)) = (self.series.get(index), NAMES.get(index)) else {
            return;
        };

        let [failed, succeeded] = series;
        let cell = if ok { succeeded } else { failed };
        let histogram = cell.get_or_init(|| {
            let success = if ok { "true" } else { "false" };
            self.family.with_label_values(&["v3", name, success])
        });
        histogram.observe(elapsed.as_secs_f64());
        self.count_if_slow(elapsed);
    }

    /// Counts a command that took longer than `SLOW`.
    pub fn count_if_slow(&self, elapsed: Duration) {
        if elapsed > SLOW {
            self.slow.inc();
        }
    }
}
