//! Records which cluster a recovery or a restore replaces, so that the new one can stop those members if they return.

use kvorum_core::backend::MetadataWrite;
use kvorum_core::console::ConsoleStore;
use kvorum_core::formation::FORMER_CLUSTER_RECORD;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{FormerCluster, TaskRecord};
use kvorum_types::Timestamp;
use prost::Message as _;

/// Bounds the list after repeated recoveries. The latest members are kept.
const MEMBERS_MAX: usize = 32;

/// Returns the writes of the record. `console` is that of the replaced cluster, which may itself have replaced one.
pub(crate) fn former_cluster_writes(
    mut members: Vec<Member>,
    console: &ConsoleStore,
    is_drill: bool,
) -> Vec<MetadataWrite> {
    let earlier = console.record(FORMER_CLUSTER_RECORD);
    let earlier = earlier.and_then(|record| FormerCluster::decode(record.value.clone()).ok());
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
    let record = TaskRecord {
        name: FORMER_CLUSTER_RECORD.to_owned(),
        version: 1,
        value: former.encode_to_vec().into(),
    };
    ConsoleStore::initial_writes(std::iter::empty(), [&record])
}
