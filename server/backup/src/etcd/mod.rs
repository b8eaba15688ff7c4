//! Conversion between the files of an etcd member and those of a kvorum member.
//!
//! Each member is converted on its own, and members stop at different log indexes. None of them can tell whether the
//! end of its log is committed. So the conversion keeps the Raft state: the applied state is copied, the entries after
//! it are translated, and the first election decides which of them count, as after any restart.
//!
//! Start reading in `take_over` (from etcd) or `convert` (to etcd).

mod convert;
mod handover;
mod requests;
mod stopped;
mod take_over;

pub use convert::{ConvertedMember, convert_to_etcd};
pub use stopped::StoppedEtcd;
