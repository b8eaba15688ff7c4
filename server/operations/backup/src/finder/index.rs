//! Which change logs have which keys. A change log that the index lacks may have any key.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::encoding::key_of;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

use crate::excerpt::{BaseState, Selection, Window};
use crate::format::Entry;

/// Memory from which no more change logs are added, in bytes.
const BYTES_MAX: usize = 8 << 20;
/// Memory of a key in the map, without its name and its files.
const KEY_BYTES: usize = 112;

/// The numbers of the change logs that have one key.
#[derive(Debug, Default)]
struct KeyFiles {
    /// Distances between the numbers, as varints. The first number is 1.
    distances: Vec<u8>,
    last: u64,
}

impl KeyFiles {
    fn numbers(&self) -> impl Iterator<Item = u64> {
        let (mut unread, mut number) = (&self.distances[..], 0_u64);
        std::iter::from_fn(move || {
            number = number.saturating_add(decode_varint(&mut unread).ok()?);
            Some(number)
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct ChangeIndex {
    /// Link of each numbered change log; 0 until it has been written.
    links: Vec<u64>,
    keys: BTreeMap<Bytes, KeyFiles>,
    bytes: usize,
    /// Whether the change log that is being written has the last number.
    is_adding: bool,
}

#[derive(Message)]
pub(super) struct StoredIndex {
    #[prost(fixed64, repeated, tag = "1")]
    links: Vec<u64>,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<StoredKey>,
}

#[derive(Message)]
struct StoredKey {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "vec", tag = "2")]
    distances: Vec<u8>,
}

impl From<StoredIndex> for ChangeIndex {
    fn from(stored: StoredIndex) -> Self {
        let keys = stored.keys.into_iter();
        let row = |StoredKey { key, distances }| (key, KeyFiles { distances, last: 0 });
        Self {
            links: stored.links,
            keys: keys.map(row).collect(),
            ..Self::default()
        }
    }
}

impl ChangeIndex {
    pub(super) fn to_stored(&self) -> StoredIndex {
        let row = |(key, files): (&Bytes, &KeyFiles)| StoredKey {
            key: key.clone(),
            distances: files.distances.clone(),
        };
        StoredIndex {
            links: self.links.clone(),
            keys: self.keys.iter().map(row).collect(),
        }
    }

    /// Adds the keys of a change log. They count once it is [confirmed](Self::confirm).
    pub(super) fn add(&mut self, records: &[Record]) {
        let cost = |record: &Record| KEY_BYTES + key_of(&record.kv).len();
        let is_new = |record: &&Record| !self.keys.contains_key(key_of(&record.kv));
        let new_bytes: usize = records.iter().filter(is_new).map(cost).sum();
        self.is_adding = self.bytes + new_bytes <= BYTES_MAX;
        if !self.is_adding {
            return;
        }

        self.links.push(0);
        self.bytes += size_of::<u64>();
        let number = self.links.len() as u64;

        for record in records {
            let key = key_of(&record.kv);
            if !self.keys.contains_key(key) {
                let name = Bytes::copy_from_slice(key);
                self.keys.insert(name, KeyFiles::default());
                self.bytes += cost(record);
            }

            if let Some(files) = self.keys.get_mut(key).filter(|files| files.last < number) {
                let capacity = files.distances.capacity();
                encode_varint(number - files.last, &mut files.distances);
                files.last = number;
                self.bytes += files.distances.capacity() - capacity;
            }
        }
    }

    /// Notes the entry of the change log that was added last.
    pub(super) fn confirm(&mut self, entry: Entry) {
        if std::mem::take(&mut self.is_adding)
            && let Some(link) = self.links.last_mut()
        {
            *link = entry.link();
        }
    }

    /// Returns those of the consecutive `files` that an excerpt needs, and how many of the last ones form its window.
    pub(super) fn select(&self, files: &[Entry], selection: &Selection) -> (Vec<Entry>, usize) {
        let by_link: HashMap<u64, usize> = files.iter().map(Entry::link).zip(0..).collect();
        let by_number: Vec<Option<usize>> = self
            .links
            .iter()
            .map(|link| by_link.get(link).copied())
            .collect();
        let position_of =
            |number: u64| *by_number.get(usize::try_from(number).ok()?.checked_sub(1)?)?;

        let mut is_unknown = vec![true; files.len()];
        for position in by_number.iter().flatten() {
            is_unknown[*position] = false;
        }

        // For each selected key, the positions of its files.
        let keys = || {
            let first = Bytes::copy_from_slice(&selection.keys.key);
            let rows = self.keys.range(first..);
            rows.take_while(|(key, _)| selection.keys.contains(key))
                .map(|(_, key_files)| Vec::from_iter(key_files.numbers().filter_map(position_of)))
        };

        let mut is_needed = is_unknown.clone();
        for position in keys().flatten() {
            is_needed[position] = true;
        }

        let candidates = (0..files.len())
            .rev()
            .filter(|position| is_needed[*position]);
        let window: Vec<usize> = match selection.window {
            Window::Files(count) => candidates.take(count).collect(),
            Window::After(revision) => candidates
                .take_while(|position| files[*position].end.revision > revision)
                .collect(),
        };
        let start = window.last().copied().unwrap_or(files.len());

        // Before the window, only the last version of a key counts.
        let has_base = selection.base != BaseState::None;
        for position in 0..start {
            is_needed[position] = has_base && is_unknown[position];
        }
        let needs_all = selection.base != BaseState::Changed
            || window.iter().any(|position| is_unknown[*position]);
        let versions = match selection.base {
            BaseState::None => 0,
            BaseState::Changed | BaseState::All => 1,
            BaseState::WithDeleted => 2,
        };

        for positions in keys() {
            let (before, within) = positions.split_at(positions.partition_point(|at| *at < start));
            if needs_all || !within.is_empty() {
                for position in before.iter().rev().take(versions) {
                    is_needed[*position] = true;
                }
            }
        }

        // The last file has the time of a state.
        if matches!(selection.window, Window::After(_))
            && window.is_empty()
            && let Some(last) = is_needed.last_mut()
        {
            *last = true;
        }

        let needed = files
            .iter()
            .zip(is_needed)
            .filter(|(_, is_needed)| *is_needed);
        (needed.map(|(file, _)| *file).collect(), window.len())
    }
}
