//! Finds the watches that cover a key.

use std::collections::BTreeMap;

use kvorum_admin_api::{ByteString, MemberReport, WatchReport, WatchSummary};

use crate::text::bytes::escaped;
use crate::text::client_name::describe_client;

/// The watchers of one key on all members.
#[derive(Clone, Debug)]
pub struct Watchers {
    /// Their number by client and watched range.
    pub groups: BTreeMap<(String, String), u64>,
    /// False if a member has not responded, or has more watches than it lists.
    pub is_complete: bool,
}

impl Watchers {
    pub fn of(key: &[u8], members: &[MemberReport<WatchReport>]) -> Self {
        let mut groups = BTreeMap::new();
        for watch in members
            .iter()
            .filter_map(MemberReport::report)
            .flat_map(|report| &report.watches)
        {
            if let Some(range) = covering_range(watch, key) {
                *groups
                    .entry((describe_client(&watch.client).0, range))
                    .or_default() += watch.watches;
            }
        }

        let lists_all = |report: &WatchReport| {
            let exact = report
                .watches
                .iter()
                .filter(|watch| !watch.is_range_truncated);
            exact.map(|watch| watch.watches).sum::<u64>() >= report.total
        };
        Self {
            groups,
            is_complete: members
                .iter()
                .all(|member| member.report().is_some_and(lists_all)),
        }
    }
}

/// Describes what a watch is about, if that includes `key`.
fn covering_range(watch: &WatchSummary, key: &[u8]) -> Option<String> {
    let start = watch.key.bytes();
    match watch.range_end.as_ref().map(ByteString::bytes) {
        // A member reports only the folder of such keys.
        _ if watch.single_keys > 0 => {
            let name = key.strip_prefix(&start[..])?;
            (!name.contains(&b'/'))
                .then(|| "individual keys in this folder, which may include this one".to_owned())
        }
        None => (start == key).then(|| "this key".to_owned()),
        Some(end) if end == [0] && matches!(start[..], [] | [0]) => Some("all keys".to_owned()),
        Some(end) => {
            (start[..] <= *key && (end == [0] || *key < end[..])).then(|| escaped(&start) + "…")
        }
    }
}
