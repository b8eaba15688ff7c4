//! Membership: the replicated member list, checks of changes, automatic promotion and the cluster version. (etcd:
//! server/etcdserver/api/membership)
//!
//! A change is checked three times: by the member that receives the request, with its connections
//! (`check_connections`); by the leader before the proposal, with the replication progress (`reconfig_check`); and by
//! every member when it is applied, with replicated state only (`ClusterMembership::apply_change`).

mod cluster_membership;
mod connectivity;
mod promotion;
mod reconfig_check;
mod url;
mod version;

#[cfg(test)]
mod tests;

pub use cluster_membership::{ClusterMembership, Role};
pub use connectivity::PeerConnectivity;
pub use promotion::next_promotion;
pub use reconfig_check::{ReconfigContext, check, check_connections};
pub use url::{PeerUrl, peer_urls};
pub use version::{MIN_CLUSTER_VERSION, next_cluster_version};
