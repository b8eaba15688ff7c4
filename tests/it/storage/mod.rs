//! A member's files under crashes, corruption, a full disk and an exhausted quota. Start with `crash_recovery`.

pub(crate) mod compaction;
pub(crate) mod corrupt_state_file;
pub(crate) mod crash_recovery;
pub(crate) mod defrag;
pub(crate) mod durability;
pub(crate) mod full_disk;
pub(crate) mod quota;
pub(crate) mod small_disks;
