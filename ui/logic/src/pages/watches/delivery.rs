//! To which of the watching instances a change was delivered.

use kvorum_admin_api::deliveries::{
    ExportFailure, ExportReport, GONE_RETENTION_MS, WatchedRange, WatchingInstance,
};
use kvorum_admin_api::{ByteString, Finding, Verdict, WatchSummary, format};

use super::cluster::describe_range;

/// The limit of the words, for a tooltip.
pub const DELIVERED_HELP: &str = "Delivered means that the client has responded after the change was sent. Only a file \
    exporter reports whether it has applied or rejected the change.";

/// Where a change is on its way to an instance, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    /// A file exporter has not applied it.
    Rejected,
    /// The watch ended before the change was sent.
    Missed,
    Behind,
    /// The watch ended after the change was sent, and before the client confirmed it.
    GoneUnconfirmed,
    /// The watch has ended since.
    Gone,
    Sending,
    /// It was sent to a client that cannot confirm it.
    Unknown,
    /// A file exporter has it, and has not reported the result yet.
    Applying,
    Delivered,
    Applied,
    /// The watch begins after the change, so the instance must read it by itself.
    StartedLater,
}

impl Progress {
    fn of(range: &WatchedRange, instance: &WatchingInstance, revision: i64) -> Self {
        let delivery = Self::of_watch(instance, revision);
        let of_exporter = |report: &ExportReport| match reported_revision(range, report, revision) {
            at if at > report.revision && delivery < Self::Unknown => delivery,
            at if at > report.revision => Self::Applying,
            at if at < report.first_revision => Self::StartedLater,
            at if report.failure_at(at).is_some() => Self::Rejected,
            _ => Self::Applied,
        };
        instance
            .exports
            .iter()
            .map(of_exporter)
            .min()
            .unwrap_or(delivery)
    }

    fn of_watch(instance: &WatchingInstance, revision: i64) -> Self {
        let is_later = instance.start_revision > revision;
        let is_sent = instance.delivered_revision >= revision;
        let is_confirmed = instance
            .confirmed_revision
            .map(|confirmed| confirmed >= revision);

        match (instance.gone_ms, is_confirmed) {
            (Some(_), _) if is_later => Self::Gone,
            (Some(_), _) if !is_sent => Self::Missed,
            (Some(_), Some(false)) => Self::GoneUnconfirmed,
            (Some(_), _) => Self::Gone,
            (None, _) if is_later => Self::StartedLater,
            (None, Some(true)) if is_sent => Self::Delivered,
            (None, None) if is_sent => Self::Unknown,
            (None, _) if instance.is_lagging && !is_sent => Self::Behind,
            (None, _) => Self::Sending,
        }
    }

    const fn verdict(self) -> Verdict {
        match self {
            Self::Rejected | Self::Missed | Self::Behind | Self::GoneUnconfirmed | Self::Gone => {
                Verdict::Warning
            }
            Self::Delivered | Self::Applied => Verdict::Good,
            Self::Sending | Self::Unknown | Self::Applying | Self::StartedLater => Verdict::Unknown,
        }
    }
}

/// Returns the revision under which a report has the result of a change. For the latest change, that is the exporter's present
/// state, which may be due to a later attempt or a restart.
fn reported_revision(range: &WatchedRange, report: &ExportReport, revision: i64) -> i64 {
    match &range.latest {
        Some(latest) if latest.revision <= revision => revision.max(report.revision),
        _ => revision,
    }
}

/// Returns `true` if an instance has left, and may lack the change at `revision`.
pub fn has_left_without(instance: &WatchingInstance, revision: i64) -> bool {
    matches!(
        Progress::of_watch(instance, revision),
        Progress::Missed | Progress::GoneUnconfirmed
    )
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
pub fn instances(range: &WatchedRange, revision: i64) -> Vec<(&WatchingInstance, Finding)> {
    let mut instances = Vec::from_iter(&range.instances);
    instances.sort_by_key(|instance| Progress::of(range, instance, revision));

    let instances = instances.into_iter();
    instances
        .map(|instance| (instance, status(range, instance, revision)))
        .collect()
}

fn status(range: &WatchedRange, instance: &WatchingInstance, revision: i64) -> Finding {
    let progress = Progress::of(range, instance, revision);
    let gone = format::duration(instance.gone_ms.unwrap_or_default());
    let text = match progress {
        Progress::Rejected => {
            let mut reports = instance.exports.iter();
            let failure = reports
                .find_map(|report| report.failure_at(reported_revision(range, report, revision)));
            format!("Rejected: {}", failure.map_or("", ExportFailure::describe))
        }
        Progress::Missed => format!("Not delivered: gone for {gone}"),
        Progress::Behind if instance.buffered_bytes > 0 => {
            format!(
                "Not delivered: behind, {} queued",
                format::bytes(instance.buffered_bytes)
            )
        }
        Progress::Behind => "Not delivered: behind".to_owned(),
        Progress::GoneUnconfirmed => format!("Unknown: gone for {gone}, without a response"),
        Progress::Gone => format!("Gone for {gone}; it left after this change"),
        Progress::Sending => "Sending".to_owned(),
        Progress::Unknown => "Unknown: sent, but it cannot confirm".to_owned(),
        Progress::Applying => "Applying".to_owned(),
        Progress::Applied => "Applied".to_owned(),
        Progress::Delivered => "Delivered".to_owned(),
        Progress::StartedLater => "Began to watch after it".to_owned(),
    };
    progress.verdict().because(text)
}

/// Says to how many instances the change at `revision` was delivered. `is_complete` is `false` if there may be others.
pub fn summary(range: &WatchedRange, revision: i64, is_complete: bool) -> Finding {
    let all = Vec::from_iter(
        range
            .instances
            .iter()
            .map(|instance| Progress::of(range, instance, revision)),
    );
    let count =
        |wanted: Progress| all.iter().filter(|progress| **progress == wanted).count() as u64;
    let (applied, later) = (count(Progress::Applied), count(Progress::StartedLater));
    let delivered = applied + count(Progress::Delivered);
    let due = all.len() as u64 - later;

    let instances = format::plural(due, "instance", "instances");
    let mut text = match delivered {
        _ if due == 0 => "All began to watch later".to_owned(),
        2.. if delivered == due && later == 0 && is_complete => format!("All {instances}"),
        _ if delivered == due => instances,
        _ => format!("{} of {instances}", format::count(delivered)),
    };
    if applied > 0 && applied == delivered {
        text += " applied it";
    }
    for (count, state) in [
        (count(Progress::Rejected), "rejected"),
        (count(Progress::Behind), "behind"),
        (
            count(Progress::Missed) + count(Progress::GoneUnconfirmed) + count(Progress::Gone),
            "gone",
        ),
        (count(Progress::Sending), "sending"),
        (count(Progress::Applying), "applying"),
        (count(Progress::Unknown), "unknown"),
        (if due > 0 { later } else { 0 }, "began later"),
    ] {
        if count > 0 {
            text += &format!(", {} {state}", format::count(count));
        }
    }

    // An instance that began later is not owed the change.
    let owed = all.iter().filter(|one| **one != Progress::StartedLater);
    let verdict = Verdict::of_all(owed.map(|progress| progress.verdict()));
    if is_complete {
        verdict.because(text)
    } else {
        (verdict.max(Verdict::Unknown)).because(text + "; others are unknown")
    }
}

/// Says which instances the lists lack after a member's start. Empty once that was long enough ago.
pub fn describe_known_time(known_ms: u64) -> String {
    if known_ms >= GONE_RETENTION_MS {
        return String::new();
    }
    format!(
        "A member started {} ago. Instances that watched a single key through it, or began just before that, may be missing.",
        format::duration(known_ms)
    )
}

#[cfg(test)]
pub(super) mod tests {
    use kvorum_admin_api::deliveries::{ExportRejection, LatestChange};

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
            confirmed_revision: Some(delivered_revision),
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
                "1 of 2 instances, 1 sending",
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
            assert_eq!((status.verdict.word(), &*status.text), (level, text));
        }
    }

    /// Returns the level and the text of the only instance of a range.
    fn state(range: &WatchedRange, revision: i64) -> String {
        let (_, status) = &instances(range, revision)[0];
        format!("{}: {}", status.verdict.word(), status.text)
    }

    #[test]
    fn sent_change_is_not_delivered_until_the_client_responds() {
        for (confirmed_revision, is_gone, expected) in [
            (Some(10), false, "good: Delivered"),
            (Some(9), false, "unknown: Sending"),
            (None, false, "unknown: Unknown: sent, but it cannot confirm"),
            (
                Some(9),
                true,
                "warning: Unknown: gone for 2 min, without a response",
            ),
        ] {
            let mut range = range("/a/", &[(1, 10, is_gone)]);
            range.instances[0].confirmed_revision = confirmed_revision;
            assert_eq!(state(&range, 10), expected);
            assert_eq!(has_left_without(&range.instances[0], 10), is_gone);
        }
    }

    #[test]
    fn exporter_keeps_its_rejection_of_an_earlier_change() {
        let exporter = |first_revision, revision, rejected| {
            let mut range = range("/a/", &[(1, 12, false)]);
            range.instances[0].exports = vec![ExportReport {
                exporter_id: 1,
                first_revision,
                revision,
                rejections: vec![ExportRejection {
                    first_revision: rejected,
                    last_revision: rejected,
                    reason: ExportFailure::Check,
                }],
            }];
            range
        };
        let rejected = "warning: Rejected: the check failed";

        let recovered = exporter(5, 10, 7);
        assert_eq!(state(&recovered, 4), "unknown: Began to watch after it");
        assert_eq!(state(&recovered, 7), rejected);
        assert_eq!(state(&recovered, 10), "good: Applied");
        assert_eq!(summary(&recovered, 10, true).text, "1 instance applied it");
        assert_eq!(
            summary(&recovered, 7, true).text,
            "0 of 1 instance, 1 rejected"
        );

        assert_eq!(state(&exporter(5, 9, 7), 10), "unknown: Applying");
        // It was restarted after the latest change, or has succeeded in a later attempt.
        assert_eq!(state(&exporter(12, 12, 12), 10), rejected);
        assert_eq!(state(&exporter(5, 12, 10), 10), "good: Applied");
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
