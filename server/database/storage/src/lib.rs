//! Persistent storage of a member: Raft log, state store and data directory.
//!
//! All code here is synchronous and accesses files through `Disk`, so that it runs on a real directory as well as on
//! the simulated disk. It uses no network, clock or random source.
//!
//! Durability comes from the log: an entry is acknowledged once its log batch has been written and synced. The state
//! store is written later, with the applied index in the same transaction as the effects of the applied entries.
//!
//! Start at [`raft_log`], then [`state_store`]. [`data_dir`] owns the directory layout and the lock, [`disk`] is the
//! file abstraction, and [`mod@verify`] checks the files for corruption.

mod aligned_buffer;
mod byte_array;
mod compression;
pub mod data_dir;
pub mod disk;
pub mod error;
mod file_names;
pub mod raft_log;
mod slot_file;
pub mod state_store;
pub mod temp_file;
pub mod verify;

pub use data_dir::{DataDir, DataDirError, MemberOrigin, StoredIdentity, StoredMember};
pub use disk::{Disk, DiskFile, FlippedBit, MemDisk, OpenMode, RealDisk, SyncMethod};
pub use error::StorageError;
pub use raft_log::{
    AppendStats, LogReader, MayLose, RaftLog, RaftLogOptions, RecoveredLog, SegmentRecycler,
};
pub use slot_file::{SLOT_DATA_BYTES, SlotConversion, SlotData, SlotFile, SlotFormat, StoredSlots};
pub use state_store::snapshot::{
    SnapshotChunkError, SnapshotHeader, SnapshotReader, SnapshotWriter, StagedDatabase,
};
pub use state_store::{
    DefragStep, Defragmenter, FlushStats, FullDiskWait, LostRecords, RecordFormat, RecordRef,
    StateStore, StateStoreOptions, StateView, catch_panic, panic_as_corruption, salvage,
};
pub use verify::{ScrubStats, ScrubStep, Scrubber, VerifyReport, verify, verify_disks};
