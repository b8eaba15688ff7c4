//! Allowed differences for watch streams.

use kvorum_tests::harness::model::Model;

use crate::watch_streams::WatchLog;

/// Makes both logs equal where an entry applies, and names it.
pub(crate) type NormalizeFn = fn(&mut [WatchLog; 2], &Model) -> Option<&'static str>;

pub(crate) const ENDED_WATCHER: &str = "cancel of a watcher that compaction ended";
pub(crate) const SUPERSEDED: &str = "change superseded at the compact revision";

/// Names with their reasons.
pub(crate) const LIST: &[(&str, &str)] = &[
    (
        ENDED_WATCHER,
        "etcd keeps a watcher that compaction ended until its client cancels it, and confirms the cancel; \
         here it is gone at once, so there is nothing to confirm",
    ),
    (
        SUPERSEDED,
        "etcd's compaction drops a change of the compact revision itself that the same transaction superseded; \
         here a watch from there sees every change",
    ),
];

/// etcd alone confirms that a watcher is gone which it had already ended.
pub(crate) fn ended_watcher_is_gone(logs: &mut [WatchLog; 2], _: &Model) -> Option<&'static str> {
    let [kvorum, etcd] = logs;
    let confirmed = etcd.control.last()?;
    let only = kvorum.control.is_empty() && etcd.control.len() == 1;
    if !(only && confirmed.canceled && confirmed.compact_revision == 0) {
        return None;
    }
    etcd.control.clear();
    Some(ENDED_WATCHER)
}

/// A progress request that was asked again may be answered more than once; each answer says the same.
pub(crate) fn progress_repeated(logs: &mut [WatchLog; 2], _: &Model) -> Option<&'static str> {
    for log in logs {
        log.control.dedup();
    }
    None
}

/// Leaves out of kvorum's events those that the same transaction superseded at a compact revision.
pub(crate) fn superseded(logs: &mut [WatchLog; 2], model: &Model) -> Option<&'static str> {
    let compacted = model.compact_revision();
    let [kvorum, etcd] = logs;
    let mut left_out = false;
    for (id, events) in &mut kvorum.events {
        let Some(theirs) = etcd.events.get(id) else {
            continue;
        };

        let mut mended = events.clone();
        let later = events.clone();
        let mut place = 0;
        mended.retain(|event| {
            place += 1;
            let (Some(kv), rest) = (&event.kv, &later[place..]) else {
                return true;
            };

            let again = |other: &kvorum_proto::mvccpb::Event| {
                other.kv.as_ref().is_some_and(|other| {
                    other.key == kv.key && other.mod_revision == kv.mod_revision
                })
            };
            !(kv.mod_revision == compacted && rest.iter().any(again))
        });

        if mended.len() < events.len() && mended == *theirs {
            *events = mended;
            left_out = true;
        }
    }

    left_out.then_some(SUPERSEDED)
}
