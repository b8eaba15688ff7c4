//! Building blocks that `kvorum-backup` needs to create or modify a member's files exactly as a running member would.

pub use crate::ca::{migrate_ca, saved_cluster_key};
pub use crate::cluster::identity::{cluster_id, known_member, member_id};
pub use crate::runtime::store_recovery::{machine as recover_machine, store as recover_store};
pub use crate::snapshot::etcd_tables::etcd_tables;
pub use crate::snapshot::status::read_status;
