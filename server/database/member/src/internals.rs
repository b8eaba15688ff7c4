//! Building blocks that `kvorum-backup` and `kvorum-trust` need to create or modify a member's files exactly as a running member would.

pub use crate::cluster::known_peers::other_peer_urls;
pub use crate::identity::{cluster_id, known_member, member_id, u64_prefix};
pub use crate::random::random;
pub use crate::snapshot::etcd_tables::etcd_tables;
pub use crate::state::store::recovery::{machine as recover_machine, store as recover_store};
