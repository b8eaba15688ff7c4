//! To which of the watching instances a change was delivered.

use kvorum_admin_api::deliveries::{GONE_RETENTION_MS, WatchedRange, WatchingInstance};
use kvorum_admin_api::{ByteString, WatchSummary, format};

use super::cluster::describe_range;
use crate::components::status::Status;
use crate::sort::sort_by_key;

/// The limit of the word, for a tooltip.
pub const DELIVERED_HELP: &str = "Delivered means that the member has passed the change to the connection. Whether the \
    program has used it is unknown.";

/// Where a change is on its way to an instance, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    /// The watch ended before the change was sent.
    Missed,
    Behind,
    /// The watch has ended since. The change may have been in the buffers of a dead connection.
    Gone,
    Sending,
    Delivered,
    /// The watch begins after the change, so the instance must read it by itself.
    StartedLater,
}

impl Progress {
    const fn of(instance: &WatchingInstance, revision: i64) -> Self {
        let is_later = instance.start_revision > revision;
        let is_sent = instance.delivered_revision >= revision;
        match instance.gone_ms {
            Some(_) if is_later || is_sent => Self::Gone,
            Some(_) => Self::Missed,
            None if is_later => Self::StartedLater,
            None if is_sent => Self::Delivered,
            None if instance.is_lagging => Self::Behind,
            None => Self::Sending,
        }
    }

    const fn level(self) -> &'static str {
        match self {
            Self::Missed | Self::Behind | Self::Gone => "warning",
            Self::Delivered => "good",
            Self::Sending | Self::StartedLater => "unknown",
        }
    }
}

/// Formats what is watched, as in the table of watches.
pub fn range_name(range: &WatchedRange) -> String {
    describe_range(&WatchSummary {
        key: range.key.clone(),
        range_end: range.range_end.clone(),
        ..WatchSummary::default()
    })
}

/// Returns `true` if a change of `key` is an event for the watchers of a range.
pub fn covers(range: &WatchedRange, key: &[u8]) -> bool {
    let start = range.key.bytes();
    match range.range_end.as_ref().map(ByteString::bytes) {
        None => start == key,
        Some(end) => start[..] <= *key && (end == [0] || *key < end[..]),
    }
}

/// Returns the instances with their status for the change at `revision`, those that lack it first.
pub fn instances(range: &WatchedRange, revision: i64) -> Vec<(&WatchingInstance, Status)> {
    let mut instances = Vec::from_iter(&range.instances);
    sort_by_key(&mut instances, |instance| Progress::of(instance, revision));

    let instances = instances.into_iter();
    instances
        .map(|instance| (instance, status(instance, revision)))
        .collect()
}

fn status(instance: &WatchingInstance, revision: i64) -> Status {
    let progress = Progress::of(instance, revision);
    let gone = format::duration(instance.gone_ms.unwrap_or_default());
    let text = match progress {
        Progress::Missed => format!("Not delivered: gone for {gone}"),
        Progress::Behind if instance.buffered_bytes > 0 => {
            format!(
                "Not delivered: behind, {} queued",
                format::bytes(instance.buffered_bytes)
            )
        }
        Progress::Behind => "Not delivered: behind".to_owned(),
        Progress::Gone => format!("Gone for {gone}; it left after this change"),
        Progress::Sending => "Being sent".to_owned(),
        Progress::Delivered => "Delivered".to_owned(),
        Progress::StartedLater => "Began to watch after it".to_owned(),
    };
    Status {
        level: progress.level(),
        text,
    }
}

/// Says to how many instances the change at `revision` was delivered. `is_complete` is `false` if there may be others.
pub fn summary(range: &WatchedRange, revision: i64, is_complete: bool) -> Status {
    let all = Vec::from_iter(
        range
            .instances
            .iter()
            .map(|instance| Progress::of(instance, revision)),
    );
    let count =
        |wanted: Progress| all.iter().filter(|progress| **progress == wanted).count() as u64;
    let (delivered, later) = (count(Progress::Delivered), count(Progress::StartedLater));
    let due = all.len() as u64 - later;

    let instances = format::plural(due, "instance", "instances");
    let mut text = match delivered {
        _ if due == 0 => "All began to watch later".to_owned(),
        2.. if delivered == due && later == 0 && is_complete => format!("All {instances}"),
        _ if delivered == due => instances,
        _ => format!("{} of {instances}", format::count(delivered)),
    };
    for (count, state) in [
        (count(Progress::Behind), "behind"),
        (count(Progress::Missed) + count(Progress::Gone), "gone"),
        (if due > 0 { later } else { 0 }, "began later"),
    ] {
        if count > 0 {
            text += &format!(", {} {state}", format::count(count));
        }
    }

    let level = all.iter().min().map_or("unknown", |worst| worst.level());
    if is_complete {
        return Status { level, text };
    }
    Status {
        level: if level == "good" { "unknown" } else { level },
        text: text + "; others are unknown",
    }
}

/// Says which instances the lists lack after a member's start. Empty once that was long enough ago.
pub fn describe_known_time(known_ms: u64) -> String {
    if known_ms >= GONE_RETENTION_MS {
        return String::new();
    }
    format!(
        "A member started {} ago. Instances that left it before then are not listed.",
        format::duration(known_ms)
    )
}

#[cfg(test)]
pub(super) mod tests {
    use kvorum_admin_api::deliveries::LatestChange;

    use super::*;
    use crate::text::bytes;

    /// Returns a prefix that changed at revision 10. Each instance has its start, its delivered revision, and whether it is gone.
    pub(crate) fn range(prefix: &str, instances: &[(i64, i64, bool)]) -> WatchedRange {
        let instance = |(number, &(start_revision, delivered_revision, is_gone)): (
            usize,
            &(i64, i64, bool),
        )| WatchingInstance {
            user: "till".to_owned(),
            address: format!("10.0.0.{number}"),
            watches: (!is_gone).into(),
            start_revision,
            delivered_revision,
            is_lagging: delivered_revision < 9,
            gone_ms: is_gone.then_some(120_000),
            ..WatchingInstance::default()
        };
        WatchedRange {
            key: ByteString::new(prefix.as_bytes()),
            range_end: Some(ByteString::new(&bytes::prefix_end(prefix.as_bytes()))),
            latest: Some(LatestChange {
                revision: 10,
                ..LatestChange::default()
            }),
            instances: instances.iter().enumerate().map(instance).collect(),
        }
    }

    #[test]
    fn claims_delivery_only_for_open_watches_that_got_the_change() {
        let (delivered, later) = ((1, 10, false), (11, 12, false));
        for (instances, is_complete, level, text) in [
            (&[delivered, delivered][..], true, "good", "All 2 instances"),
            (
                &[delivered, delivered],
                false,
                "unknown",
                "2 instances; others are unknown",
            ),
            (
                &[delivered, later],
                true,
                "good",
                "1 instance, 1 began later",
            ),
            (&[later], true, "unknown", "All began to watch later"),
            (
                &[delivered, (1, 9, false)],
                true,
                "unknown",
                "1 of 2 instances",
            ),
            (
                &[delivered, (1, 12, true)],
                true,
                "warning",
                "1 of 2 instances, 1 gone",
            ),
            (
                &[delivered, (1, 5, false), (1, 9, true)],
                true,
                "warning",
                "1 of 3 instances, 1 behind, 1 gone",
            ),
        ] {
            let status = summary(&range("/a/", instances), 10, is_complete);
            assert_eq!((status.level, &*status.text), (level, text));
        }
    }

    #[test]
    fn names_a_start_for_as_long_as_it_can_hide_an_instance() {
        assert!(describe_known_time(120_000).contains("started 2 min ago"));
        assert_eq!(describe_known_time(GONE_RETENTION_MS), "");
    }

    #[test]
    fn lists_the_instances_that_lack_the_change_first() {
        let range = range(
            "/a/",
            &[(1, 10, false), (1, 10, true), (1, 5, false), (1, 9, true)],
        );
        let listed = instances(&range, 10).into_iter();
        assert_eq!(
            Vec::from_iter(listed.map(|(_, status)| status.text)),
            [
                "Not delivered: gone for 2 min",
                "Not delivered: behind",
                "Gone for 2 min; it left after this change",
                "Delivered"
            ]
        );

        assert!(covers(&range, b"/a/b") && !covers(&range, b"/a0"));
    }
}
