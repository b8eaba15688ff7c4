//! Dates the revisions of a change log.

use std::time::Duration;

use kvorum_core::backend::Record;
use kvorum_core::mvcc::stamp;
use kvorum_types::Timestamp;

use crate::format::Mark;

/// Delay from which a member has not seen a revision when it was written: it was down, or has dropped the mark.
const LATE: Duration = Duration::from_secs(5);

/// Returns the marks for `records`. `seen` has the times at which this member has had its revisions, oldest first.
///
/// Those times follow a clock that is set back, and exist for every revision. The time in a record is therefore used only if
/// the member has seen it late.
pub(super) fn marks_of(records: &[Record], seen: &[Mark], now: Timestamp) -> Vec<Mark> {
    let mut marks: Vec<Mark> = Vec::new();
    for record in records.iter().filter(|record| record.revision.sub == 0) {
        let revision = record.revision.main;
        let first_seen = seen.get(seen.partition_point(|mark| mark.revision < revision));
        let seen_at = first_seen.map_or(now, |mark| mark.time());

        // Rounded up, so that there is at most one mark for each second.
        let written_by = stamp::unix_ms(&record.stamp).map(|unix_ms| {
            Timestamp::from_unix_ms(unix_ms).whole_second() + Duration::from_secs(1)
        });
        let time = written_by
            .filter(|time| *time + LATE < seen_at)
            .unwrap_or(seen_at);

        match marks.last_mut() {
            Some(last) if time <= last.time() => last.revision = revision,
            _ => marks.push(Mark::new(revision, time)),
        }
    }
    marks
}

#[cfg(test)]
mod tests {
    use kvorum_core::Revision;
    use kvorum_proto::kvorumpb::ChangeStamp;
    use prost::Message as _;

    use super::*;

    #[test]
    fn revision_that_was_seen_late_has_its_own_time() {
        let at = Timestamp::from_unix_s;
        let record = |(revision, unix_ms)| Record {
            revision: Revision::first_of(revision),
            tombstone: false,
            kv: bytes::Bytes::new(),
            stamp: ChangeStamp {
                unix_ms,
                ..ChangeStamp::default()
            }
            .encode_to_vec()
            .into(),
        };
        let written = [(2, 10_100), (3, 10_900), (4, 50_000), (5, 99_500), (6, 0)];

        let marks = marks_of(&written.map(record), &[Mark::new(5, at(100))], at(101));
        let expected = [(3, 11), (4, 51), (5, 100), (6, 101)];
        assert_eq!(
            marks,
            expected.map(|(revision, time)| Mark::new(revision, at(time)))
        );
    }
}
