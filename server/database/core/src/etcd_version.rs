//! etcd versions that this server reports.

/// etcd release whose behavior this server implements.
pub const SERVER_VERSION: &str = "3.6.14";
/// Cluster version: the latest etcd minor version whose API kvorum implements completely, with patch 0.
pub const CLUSTER_VERSION: &str = "3.6.0";
/// Version of etcd's storage layout.
pub const STORAGE_VERSION: &str = "3.6.0";
/// The only version that etcd would downgrade such a cluster to: major and minor version.
pub const DOWNGRADE_VERSION: (u64, u64) = (3, 5);
