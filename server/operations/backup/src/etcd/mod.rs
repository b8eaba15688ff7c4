//! Conversion between the files of an etcd member and those of a kvorum member.
//!
//! Each member is converted separately, and members stop at different log indexes. None of them knows whether the end
//! of its log is committed. The conversion therefore preserves the Raft state: the applied state is copied, later
//! entries are translated, and the first election decides which of them are committed, as after any restart.
//!
//! Start reading in `take_over` (from etcd) or `convert` (to etcd).

mod convert;
mod log_end;
mod requests;
mod stopped;
mod take_over;

pub use kvorum_etcd_files::wal::FIRST_WAL_FILE;

pub use convert::{ConvertedMember, convert_to_etcd};
pub use stopped::StoppedEtcd;
