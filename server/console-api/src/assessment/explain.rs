//! Leader changes and the room on a disk in plain sentences, the same in the console and on the command line.

use crate::assessment::health::Severity;
use crate::{DiskReport, LeaderChange, LeaderChangeCause, format};

/// Time until a database or disk is full from which a warning is shown, seconds. (etcd's alert on database growth)
const FULL_SOON_S: u64 = 4 * 3600;
/// Predictions beyond a year say nothing.
const PREDICTABLE_S: u64 = 365 * 86_400;

/// Explains who took over from whom, why, and how long nobody led.
#[must_use]
pub fn explain_leader_change(change: &LeaderChange) -> String {
    let leader = &change.leader;
    let previous = &change.previous;
    let what = match previous.as_str() {
        "" => format!("{leader} became the leader"),
        _ if previous == leader => format!("{leader} was elected again"),
        _ => format!("{leader} took over from {previous}"),
    };

    let previous = match previous.as_str() {
        "" => "the leader before",
        name => name,
    };
    let reason = match &change.cause {
        LeaderChangeCause::Unknown => "the reason is not known".to_owned(),
        LeaderChangeCause::Started => "the members had just started".to_owned(),
        LeaderChangeCause::Silent { silent_ms } => {
            let silence = format::short_duration(*silent_ms);
            format!("{previous} did not answer for {silence}")
        }
        LeaderChangeCause::Stopped => format!("{previous} was stopped, and handed over first"),
        LeaderChangeCause::SlowDisk => {
            format!("the disk of {previous} did not finish a write, so it handed over")
        }
        LeaderChangeCause::Damaged => {
            format!("the data of {previous} differed from that of the others, so it handed over")
        }
        LeaderChangeCause::Requested { by } if by.is_empty() => "a client asked for it".to_owned(),
        LeaderChangeCause::Requested { by } => format!("{by} asked for it"),
    };

    let pause = match change.leaderless_ms {
        None | Some(0) => String::new(),
        Some(ms) => format!(" Nobody led for {}.", format::short_duration(ms)),
    };
    format!("{what}: {reason}.{pause}")
}

/// Says when the database or the disk of a member is full if both go on growing as they did, whichever is first.
#[must_use]
pub fn predict_full_disk(disk: &DiskReport) -> (Severity, String) {
    if disk.is_full {
        let text = "The file system is almost full: writes are refused until there is space.";
        return (Severity::Critical, text.to_owned());
    }
    if disk.quota > 0 && disk.db_size >= disk.quota {
        let text = "The database has reached its quota: writes are refused.";
        return (Severity::Critical, text.to_owned());
    }
    if disk.has_alarm {
        let text = "The alarm NOSPACE is raised: writes are refused until it is cleared.";
        return (Severity::Critical, text.to_owned());
    }

    let database = (disk.quota_full_in_s, "the database reaches its quota");
    let file_system = (disk.disk_full_in_s, "the file system is full");
    let first = [database, file_system]
        .into_iter()
        .filter_map(|(left_s, event)| Some((left_s?, event)))
        .min();
    let Some((left_s, event)) = first else {
        let text = if disk.is_growth_unknown {
            "Growth is not known yet: that takes ten minutes of records."
        } else {
            "No growth is recorded that would fill it."
        };
        return (Severity::Good, text.to_owned());
    };

    if left_s > PREDICTABLE_S {
        let text = "Not full within a year at this pace.";
        return (Severity::Good, text.to_owned());
    }

    let severity = match left_s {
        ..FULL_SOON_S => Severity::Warning,
        _ => Severity::Good,
    };
    let left = format::rough_duration(left_s);
    let text = format!("At this pace {event} in about {left}. Writes are refused then.");
    (severity, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_change_is_told_in_plain_words() {
        let change = |leader: &str, previous: &str, leaderless_ms, cause| {
            explain_leader_change(&LeaderChange {
                leader: leader.into(),
                previous: previous.into(),
                leaderless_ms,
                cause,
                ..LeaderChange::default()
            })
        };

        let silent = LeaderChangeCause::Silent { silent_ms: 1200 };
        let by = |by: &str| LeaderChangeCause::Requested { by: by.into() };
        for (text, expected) in [
            (
                change("c", "a", Some(1400), silent.clone()),
                "c took over from a: a did not answer for 1.2 s. Nobody led for 1.4 s.",
            ),
            (
                change("a", "a", None, silent),
                "a was elected again: a did not answer for 1.2 s.",
            ),
            (
                change("a", "", None, LeaderChangeCause::Started),
                "a became the leader: the members had just started.",
            ),
            (
                change("b", "", Some(30), LeaderChangeCause::Stopped),
                "b became the leader: the leader before was stopped, and handed over first. Nobody led for 30 ms.",
            ),
            (
                change("b", "a", Some(0), by("root")),
                "b took over from a: root asked for it.",
            ),
            (
                change("b", "a", None, by("")),
                "b took over from a: a client asked for it.",
            ),
        ] {
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn what_is_full_first_is_predicted() {
        let disk = DiskReport {
            db_size: 10,
            quota: 100,
            quota_full_in_s: Some(3 * 86_400),
            disk_full_in_s: Some(9 * 86_400),
            ..DiskReport::default()
        };

        let soon = DiskReport {
            disk_full_in_s: Some(3600),
            ..disk.clone()
        };
        let slow = DiskReport {
            quota_full_in_s: None,
            disk_full_in_s: Some(u64::MAX),
            ..disk.clone()
        };

        let idle = DiskReport {
            disk_full_in_s: None,
            ..slow.clone()
        };
        let full = DiskReport {
            db_size: 100,
            ..disk.clone()
        };

        let new = DiskReport {
            is_growth_unknown: true,
            ..idle.clone()
        };
        let refusing = DiskReport {
            has_alarm: true,
            ..new.clone()
        };

        for (disk, severity, text) in [
            (
                disk,
                Severity::Good,
                "At this pace the database reaches its quota in about 3 days. Writes are refused then.",
            ),
            (
                soon,
                Severity::Warning,
                "At this pace the file system is full in about 60 minutes. Writes are refused then.",
            ),
            (slow, Severity::Good, "Not full within a year at this pace."),
            (
                idle,
                Severity::Good,
                "No growth is recorded that would fill it.",
            ),
            (
                full,
                Severity::Critical,
                "The database has reached its quota: writes are refused.",
            ),
            (
                new,
                Severity::Good,
                "Growth is not known yet: that takes ten minutes of records.",
            ),
            (
                refusing,
                Severity::Critical,
                "The alarm NOSPACE is raised: writes are refused until it is cleared.",
            ),
        ] {
            assert_eq!(predict_full_disk(&disk), (severity, text.to_owned()));
        }
    }
}
