//! Allowed differences for watch streams.

use kvorum_oracle::model::Model;

use crate::watch_streams::WatchLog;

/// If its entry applies, makes both logs equal and returns the entry's name.
pub(crate) type NormalizeFn = fn(&mut [WatchLog; 2], &Model) -> Option<&'static str>;

pub(crate) const COMPACTED_WATCHER: &str = "cancel of a compacted watcher";
pub(crate) const SUPERSEDED: &str = "change superseded at the compact revision";

/// Names and reasons of the entries.
pub(crate) const LIST: &[(&str, &str)] = &[
    (
        COMPACTED_WATCHER,
        "etcd keeps a compacted watcher until its client cancels it, and confirms the cancellation; \
         kvorum removes it immediately, so there is nothing to confirm",
    ),
    (
        SUPERSEDED,
        "etcd's compaction drops a change at the compact revision that the same transaction superseded; \
         in kvorum, a watch from that revision sees every change",
    ),
];

/// Only etcd confirms the cancellation of a watcher that compaction has already canceled.
pub(crate) fn compacted_watcher_canceled(
    logs: &mut [WatchLog; 2],
    _: &Model,
) -> Option<&'static str> {
    let [kvorum, etcd] = logs;
    let confirmed = etcd.control.last()?;
    let only = kvorum.control.is_empty() && etcd.control.len() == 1;
    if !(only && confirmed.canceled && confirmed.compact_revision == 0) {
        return None;
    }
    etcd.control.clear();
    Some(COMPACTED_WATCHER)
}

/// A repeated progress request may get several identical responses.
pub(crate) fn progress_repeated(logs: &mut [WatchLog; 2], _: &Model) -> Option<&'static str> {
    for log in logs {
        log.control.dedup();
    }
    None
}

/// Removes from kvorum's events those that the same transaction superseded at the compact revision.
pub(crate) fn superseded(logs: &mut [WatchLog; 2], model: &Model) -> Option<&'static str> {
    let compacted = model.compact_revision();
    let [kvorum, etcd] = logs;
    let mut removed = false;
    for (id, events) in &mut kvorum.events {
        let Some(theirs) = etcd.events.get(id) else {
            continue;
        };

        let mut filtered = events.clone();
        let later = events.clone();
        let mut index = 0;
        filtered.retain(|event| {
            index += 1;
            let (Some(kv), rest) = (&event.kv, &later[index..]) else {
                return true;
            };

            let same_key_and_revision = |other: &kvorum_proto::mvccpb::Event| {
                other.kv.as_ref().is_some_and(|other| {
                    other.key == kv.key && other.mod_revision == kv.mod_revision
                })
            };
            !(kv.mod_revision == compacted && rest.iter().any(same_key_and_revision))
        });

        if filtered.len() < events.len() && filtered == *theirs {
            *events = filtered;
            removed = true;
        }
    }

    removed.then_some(SUPERSEDED)
}
