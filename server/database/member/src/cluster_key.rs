//! The one thing that a member needs from the cluster CA: the key that opens the replicated secrets.

use std::any::Any;
use std::fmt::Debug;

use kvorum_core::ca::CaState;
use kvorum_pki::seal::ClusterKey;

/// Holder of this member's private key, to which the CA state encrypts the cluster key.
pub trait ClusterKeySource: Any + Debug + Send + Sync {
    /// Returns `true` if the CA state has the cluster key encrypted to this member.
    fn is_holder(&self, ca_state: &CaState) -> bool;

    /// Returns the cluster key, or `None` if this member has not received it.
    fn open_cluster_key(&self, ca_state: &CaState) -> Option<ClusterKey>;
}
