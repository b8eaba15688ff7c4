//! Records which cluster a recovery or a restore replaces, so that the new one can stop those members if they return.

use kvorum_core::backend::MetadataWrite;
use kvorum_core::console::ConsoleStore;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::FormerCluster;
use kvorum_trust::FORMER_CLUSTER_RECORD;
use kvorum_types::Timestamp;

/// Bounds the list after repeated recoveries. The latest members are kept.
const MEMBERS_MAX: usize = 32;

/// Returns the writes of the record. `console` is that of the replaced cluster, which may itself have replaced one.
pub(crate) fn former_cluster_writes(
    mut members: Vec<Member>,
    console: &ConsoleStore,
    is_drill: bool,
) -> Vec<MetadataWrite> {
    // The new cluster needs a record of its own, even if that of the replaced one is unreadable.
    let earlier = FORMER_CLUSTER_RECORD.get(console).unwrap_or_default();
    let earlier = earlier.unwrap_or_default();
    members.extend(earlier.members);
    members.truncate(MEMBERS_MAX);

    // The later recovery wins, even if this host's clock is behind.
    let after_earlier = earlier.recovered_unix_ms.saturating_add(1);
    let now = Timestamp::now();
    let former = FormerCluster {
        recovered_unix_ms: now.unix_ms().max(after_earlier),
        replaced_unix_ms: if is_drill { 0 } else { now.unsigned_ms() },
        members,
    };
    let record = FORMER_CLUSTER_RECORD.initial(&former);
    ConsoleStore::initial_writes(std::iter::empty(), [&record])
}
