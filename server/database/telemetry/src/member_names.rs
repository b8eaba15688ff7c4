//! Names of members, for the log.
//!
//! Most code knows only a member's ID. It logs that in hexadecimal in one of [`LOG_FIELDS`], and the log formatter
//! replaces it with the name. The table is global because the formatter is.

use std::collections::BTreeMap;

use kvorum_host::rw_lock::RwLock;
use kvorum_proto::etcdserverpb::Member;

/// Log fields that refer to a member. Any other field, such as `member_id`, keeps the ID.
pub const LOG_FIELDS: [&str; 3] = ["leader", "member", "peer"];

/// Removed members stay in the table, because their connections are still logged.
static NAMES: RwLock<BTreeMap<u64, String>> = RwLock::new(BTreeMap::new());

/// Records the names of these members. A member that has never started may have none.
pub fn record(members: &[Member]) {
    let named = members
        .iter()
        .filter(|member| !member.name.is_empty())
        .map(|member| (member.id, member.name.clone()));
    NAMES.write().extend(named);
}

/// Returns the name of a member, if it is known.
pub fn get(id: u64) -> Option<String> {
    NAMES.read().get(&id).cloned()
}

/// Returns the name of the member with this hexadecimal ID, if it is known.
pub fn lookup(hex_id: &str) -> Option<String> {
    get(u64::from_str_radix(hex_id, 16).ok()?)
}
