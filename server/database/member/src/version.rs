//! Cluster version of this build.

/// Cluster version reported to clients: the latest etcd minor version whose API kvorum implements completely.
pub(crate) const CLUSTER_VERSION: &str = "3.6.0";
