//! Watchers and their expected events.

use std::collections::HashMap;

use kvorum_proto::etcdserverpb::{WatchCreateRequest, watch_create_request::FilterType};

use super::{GROUPS, KEYS_PER_GROUP, write::Acknowledged};

/// A change of one key. Without a write ID, it is a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) key: u16,
    pub(super) write_id: Option<u64>,
}

/// A compact form of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) revision: i64,
    pub(super) key: u16,
    pub(super) write_id: Option<u64>,
    /// Revision and write ID of the key's previous value.
    pub(super) previous: Option<(i64, u64)>,
}

pub(super) fn key_name(key: u16) -> String {
    let group = usize::from(key) / KEYS_PER_GROUP;
    let number = usize::from(key) % KEYS_PER_GROUP;
    format!("{group:02}/{number:02}")
}

pub(super) fn key_number(name: &[u8]) -> Option<u16> {
    let (group, number) = std::str::from_utf8(name).ok()?.split_once('/')?;
    let group: usize = group.parse().ok()?;
    let number: usize = number.parse().ok()?;
    u16::try_from(group * KEYS_PER_GROUP + number).ok()
}

#[derive(Clone, Copy, Debug)]
enum Watched {
    Everything,
    Group(usize),
    Key(u16),
}

/// One watcher.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watcher {
    watched: Watched,
    previous: bool,
    fragment: bool,
    filter: Option<FilterType>,
}

impl Watcher {
    /// Four watchers cover all keys and four each group. The rest watch single keys, for about eight events per change.
    pub(super) fn from_index(index: usize) -> Self {
        let watched = match index {
            0..4 => Watched::Everything,
            4..100 => Watched::Group((index - 4) / 4 % GROUPS),
            _ => Watched::Key((index * 31 % (GROUPS * KEYS_PER_GROUP)) as u16),
        };
        let filter = match index % 4 {
            2 => Some(FilterType::Nodelete),
            3 => Some(FilterType::Noput),
            _ => None,
        };
        let filter = if index < 100 { filter } else { None };

        Self {
            watched,
            previous: index % 2 == 1,
            fragment: index.is_multiple_of(5),
            filter,
        }
    }

    pub(super) fn request(&self) -> WatchCreateRequest {
        let (key, range_end) = match self.watched {
            Watched::Everything => ("\0".to_owned(), "\0".to_owned()),
            Watched::Group(group) => (format!("{group:02}/"), format!("{group:02}0")),
            Watched::Key(key) => (key_name(key), String::new()),
        };
        WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            prev_kv: self.previous,
            fragment: self.fragment,
            filters: self.filter.into_iter().map(i32::from).collect(),
            ..Default::default()
        }
    }

    fn wants(&self, change: &Change) -> bool {
        let watched = match self.watched {
            Watched::Everything => true,
            Watched::Group(group) => usize::from(change.key) / KEYS_PER_GROUP == group,
            Watched::Key(key) => key == change.key,
        };
        let filtered = match self.filter {
            Some(FilterType::Noput) => change.write_id.is_some(),
            Some(FilterType::Nodelete) => change.write_id.is_none(),
            None => false,
        };
        watched && !filtered
    }
}

/// All changes in the order of their revisions.
pub(super) struct History(Vec<Event>);

impl History {
    /// Sorts the acknowledged writes. Fails if a revision is missing or was issued twice.
    pub(super) fn new(mut acknowledged: Acknowledged) -> Result<Self, String> {
        acknowledged.sort_by_key(|(revision, _)| *revision);
        let mut current: HashMap<u16, (i64, u64)> = HashMap::new();
        let mut history = Vec::new();
        for (expected, (revision, changes)) in (2..).zip(acknowledged) {
            if revision != expected {
                return Err(format!("expected revision {expected}, found {revision}"));
            }
            for Change { key, write_id } in changes {
                let previous = match write_id {
                    Some(write_id) => current.insert(key, (revision, write_id)),
                    None => current.remove(&key),
                };
                history.push(Event {
                    revision,
                    key,
                    write_id,
                    previous,
                });
            }
        }

        Ok(Self(history))
    }

    pub(super) fn changes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn last_revision(&self) -> i64 {
        self.0.last().map_or(1, |seen| seen.revision)
    }

    /// Returns the expected events of the watcher, from the first change on.
    pub(super) fn seen_by(&self, watcher: &Watcher) -> Vec<Event> {
        let matching = self.0.iter().filter(|seen| {
            watcher.wants(&Change {
                key: seen.key,
                write_id: seen.write_id,
            })
        });
        matching
            .map(|seen| Event {
                previous: seen.previous.filter(|_| watcher.previous),
                ..*seen
            })
            .collect()
    }
}

/// Describes the first difference.
pub(super) fn difference(seen: &[Event], expected: &[Event]) -> Option<String> {
    let same = seen
        .iter()
        .zip(expected)
        .take_while(|(seen, expected)| seen == expected)
        .count();
    if same == seen.len() && same == expected.len() {
        return None;
    }

    Some(format!(
        "{} events, {} expected; after {same}: {:?}, expected {:?}",
        seen.len(),
        expected.len(),
        seen.get(same),
        expected.get(same)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: u16, write_id: Option<u64>) -> Vec<Change> {
        vec![Change { key, write_id }]
    }

    fn history() -> History {
        let acknowledged = vec![
            (3, change(5, Some(2))),
            (2, change(5, Some(1))),
            (4, change(5, None)),
            (5, change(700, Some(3))),
        ];
        History::new(acknowledged).expect("no gap")
    }

    #[test]
    fn detects_gap_or_repeated_revision() {
        assert!(History::new(vec![(2, change(1, Some(1))), (4, change(1, Some(2)))]).is_err());
        assert!(History::new(vec![(2, change(1, Some(1))), (2, change(1, Some(2)))]).is_err());
    }

    #[test]
    fn expected_events_respect_range_and_prev_kv() {
        let watcher = |watched, previous, filter| Watcher {
            watched,
            previous,
            fragment: false,
            filter,
        };
        let all = history().seen_by(&watcher(Watched::Everything, true, None));
        let before: Vec<_> = all.iter().map(|seen| seen.previous).collect();
        assert_eq!(before, [None, Some((2, 1)), Some((3, 2)), None]);

        let key = history().seen_by(&watcher(Watched::Key(5), false, Some(FilterType::Nodelete)));
        assert_eq!(key.len(), 2);
        assert!(key.iter().all(|seen| seen.previous.is_none()));
        assert_eq!(
            history()
                .seen_by(&watcher(Watched::Group(7), false, None))
                .len(),
            1
        );
    }

    #[test]
    fn detects_lost_repeated_and_swapped_events() {
        let expected = history().0;
        assert_eq!(difference(&expected, &expected), None);
        assert!(difference(&expected[1..], &expected).is_some());
        assert!(difference(&[&expected[..1], &expected].concat(), &expected).is_some());
        let mut swapped = expected.clone();
        swapped.swap(1, 2);
        assert!(difference(&swapped, &expected).is_some());
    }

    #[test]
    fn key_names_round_trip() {
        for key in [0, 99, 100, 2399] {
            assert_eq!(key_number(key_name(key).as_bytes()), Some(key));
        }
    }
}
