//! Generation of individual requests and their fields.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::prefix_range_end;
use pb::watch_request::RequestUnion;

use super::{Generator, Operation, SeededRandom, WATCHERS_PER_STREAM};
use crate::model::{Model, WatchStream};

const NOSPACE: i32 = 1;
const CORRUPT: i32 = 2;

/// Returns a few short keys that share prefixes and include the bytes 0x00 and 0xff.
pub(super) fn key_space(rng: &mut SeededRandom) -> Vec<Bytes> {
    const ALPHABET: [u8; 4] = [0x00, b'a', b'b', 0xff];

    let count = rng.pick(&[2, 5, 10, 20]);
    let mut keys: Vec<Bytes> = (0..count)
        .map(|_| {
            let len = rng.pick(&[1, 2, 2, 3]);
            (0..len)
                .map(|_| rng.pick(&ALPHABET))
                .collect::<Vec<u8>>()
                .into()
        })
        .collect();
    keys.sort();
    keys.dedup();
    keys
}

impl Generator {
    pub(super) fn key(&mut self) -> Bytes {
        if self.rng.one_in(150) {
            Bytes::new()
        } else {
            self.rng.pick(&self.weights.keys)
        }
    }

    /// Returns any form of `(key, range_end)`, most often a single key.
    pub(super) fn interval(&mut self) -> (Bytes, Bytes) {
        let key = self.key();
        match self.rng.below(10) {
            0..4 => (key, Bytes::new()),
            4 => (key, Bytes::from_static(b"\0")),
            5 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
            6 => {
                let end = prefix_end(&key);
                (key, end)
            }
            7 => (key.clone(), key),
            8 => {
                let end = [key.as_ref(), b"\0"].concat().into();
                (key, end)
            }
            // Reversed about half of the time.
            _ => (key, self.rng.pick(&self.weights.keys)),
        }
    }

    fn value(&mut self) -> Bytes {
        self.values += 1;
        match self.rng.below(12) {
            0 => Bytes::new(),
            1 => Bytes::from_static(b"same"),
            2 => Bytes::from_static(b"\0\xff\0"),
            3 => vec![b'x'; self.rng.index(600)].into(),
            _ => format!("v{}", self.values).into(),
        }
    }

    /// Usually returns 0; otherwise a past revision, one at or near the compact revision, a future or an invalid one.
    pub(super) fn revision(&mut self, model: &Model) -> i64 {
        let now = model.revision();
        let compacted = model.compact_revision();
        match self.rng.below(20) {
            0..10 => 0,
            10..15 => compacted.max(1) + self.rng.up_to((now - compacted.max(1)).max(0)),
            15 => now,
            16 => compacted,
            17 => compacted - 1,
            18 => now + 1,
            _ => self.rng.pick(&[now + 5, -1, -2, i64::MIN, i64::MAX, 1]),
        }
    }

    /// Returns a bound for a revision filter, usually 0 (disabled).
    fn bound(&mut self, model: &Model) -> i64 {
        if self.rng.one_in(6) {
            self.rng.up_to(model.revision() + 1)
        } else {
            0
        }
    }

    pub(super) fn range(&mut self, model: &Model) -> pb::RangeRequest {
        let (key, range_end) = self.interval();
        let invalid = [-1, 3, 5, 77];
        pb::RangeRequest {
            key,
            range_end,
            limit: match self.rng.below(12) {
                0..6 => 0,
                6..11 => 1 + self.rng.up_to(4),
                _ => self.rng.pick(&[-1, i64::MIN, i64::MAX]),
            },
            revision: self.revision(model),
            sort_order: match self.rng.below(60) {
                0 => self.rng.pick(&invalid),
                roll => [0, 0, 0, 1, 2]
                    .get(usize::try_from(roll % 5).unwrap_or(0))
                    .copied()
                    .unwrap_or(0),
            },
            sort_target: match self.rng.below(60) {
                0 => self.rng.pick(&invalid),
                1..30 => 0,
                _ => self.rng.pick(&[0, 1, 2, 3, 4]),
            },
            serializable: self.rng.one_in(4),
            keys_only: self.rng.one_in(5),
            count_only: self.rng.one_in(8),
            min_mod_revision: self.bound(model),
            max_mod_revision: self.bound(model),
            min_create_revision: self.bound(model),
            max_create_revision: self.bound(model),
        }
    }

    pub(super) fn put(&mut self, model: &Model) -> pb::PutRequest {
        let ignore_value = self.rng.one_in(12);
        let ignore_lease = self.rng.one_in(12);

        // Occasionally set an ignored field anyway, which is an error.
        let set_value = !ignore_value || self.rng.one_in(6);
        let set_lease = !ignore_lease || self.rng.one_in(6);
        pb::PutRequest {
            key: self.key(),
            value: if set_value {
                self.value()
            } else {
                Bytes::new()
            },
            lease: if set_lease && self.rng.one_in(3) {
                self.lease_id(model)
            } else {
                0
            },
            prev_kv: self.rng.one_in(3),
            ignore_value,
            ignore_lease,
        }
    }

    pub(super) fn delete_range(&mut self) -> pb::DeleteRangeRequest {
        let (key, mut range_end) = self.interval();
        // Wide deletes would leave nothing to read.
        if self.rng.below(100) >= self.weights.deletes {
            range_end = Bytes::new();
        }

        pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.rng.one_in(2),
        }
    }

    /// Returns a lease ID, usually that of an existing lease.
    fn lease_id(&mut self, model: &Model) -> i64 {
        let ids: Vec<i64> = model.leases().map(|(id, _)| id).collect();
        if ids.is_empty() || self.rng.one_in(15) {
            return self.rng.pick(&[self.next_lease, 1, -3, i64::MAX]);
        }
        self.rng.pick(&ids)
    }

    pub(super) fn lease(&mut self, model: &Model) -> Operation {
        let id = self.lease_id(model);
        let few = model.leases().count() < 4;
        match self.rng.below(10) {
            0..3 if few => Operation::LeaseGrant(self.grant(id)),
            0..5 => Operation::LeaseRevoke(pb::LeaseRevokeRequest { id }),
            5..7 => Operation::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id }),
            7..9 => {
                let keys = self.rng.one_in(2);
                Operation::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys })
            }
            _ => Operation::LeaseLeases,
        }
    }

    fn grant(&mut self, existing_id: i64) -> pb::LeaseGrantRequest {
        self.next_lease += 1;
        pb::LeaseGrantRequest {
            ttl: self.rng.pick(&[
                0,
                -1,
                1,
                3,
                5,
                20,
                600,
                9_000_000_000,
                9_000_000_001,
                i64::MAX,
            ]),
            id: if self.rng.one_in(10) {
                existing_id
            } else {
                self.next_lease
            },
        }
    }

    pub(super) fn alarm(&mut self) -> pb::AlarmRequest {
        pb::AlarmRequest {
            action: self.rng.pick(&[0, 1, 1, 2]),
            member_id: self.rng.pick(&[1, 2, u64::MAX]),
            alarm: self.rng.pick(&[0, NOSPACE, NOSPACE, CORRUPT]),
        }
    }

    pub(super) fn disarm(&mut self, model: &Model) -> Operation {
        let raised: Vec<_> = model.alarms().collect();
        let (alarm, member_id) = self.rng.pick(&raised);
        Operation::Alarm(pb::AlarmRequest {
            action: 2,
            member_id,
            alarm,
        })
    }

    pub(super) fn watch(&mut self, model: &Model, streams: &[WatchStream]) -> Operation {
        let stream = self.stream();
        let ids: Vec<i64> = streams[stream].watchers.keys().copied().collect();
        let full = ids.len() >= WATCHERS_PER_STREAM;
        let request = match self.rng.below(20) {
            0..8 if !full => RequestUnion::CreateRequest(self.watcher(model)),
            0..13 => {
                let existing_id = if ids.is_empty() {
                    0
                } else {
                    self.rng.pick(&ids)
                };
                let watch_id = if self.rng.one_in(10) { 99 } else { existing_id };
                RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })
            }
            13..18 => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
            18 => return Operation::Reconnect(stream),
            _ => {
                return Operation::Watch(
                    stream,
                    pb::WatchRequest {
                        request_union: None,
                    },
                );
            }
        };

        Operation::Watch(
            stream,
            pb::WatchRequest {
                request_union: Some(request),
            },
        )
    }

    fn watcher(&mut self, model: &Model) -> pb::WatchCreateRequest {
        let (key, range_end) = self.interval();
        let filters: [&[i32]; 8] = [&[], &[], &[], &[], &[0], &[1], &[0, 1], &[7]];
        pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: self.revision(model),
            progress_notify: self.rng.one_in(3),
            filters: self.rng.pick(&filters).to_vec(),
            prev_kv: self.rng.one_in(2),
            watch_id: self.rng.pick(&[0, 0, 0, 0, 1, 2, 3, -5, i64::MAX]),
            fragment: self.rng.one_in(4),
        }
    }
}

/// The end of the interval of keys that begin with `prefix`, as clients compute it.
#[must_use]
pub(super) fn prefix_end(prefix: &[u8]) -> Bytes {
    prefix_range_end(prefix).map_or(Bytes::from_static(b"\0"), Bytes::from)
}
