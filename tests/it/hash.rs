//! HashKV must return etcd's own hash, so that etcd's tools can compare members.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seed};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use tonic::Code;

use crate::support::compare::{assert_rejected, delete, on_both, op, put, txn};

#[tokio::test]
async fn hash_matches_known_values() {
    on_both("hash-kv", async |rpc, server_kind| {
        for (key, value) in [("a", "1"), ("a", "2"), ("b/1", "x")] {
            rpc.call(put(key, value)).await.expect("put");
        }

        rpc.call(delete("b/1")).await.expect("delete");
        rpc.call(put("b/1", "y")).await.expect("put");
        rpc.call(put("c", "z")).await.expect("put");
        let compact = pb::CompactionRequest {
            revision: 4,
            physical: true,
        };
        rpc.call(compact).await.expect("compaction");
        rpc.call(put("d", "3")).await.expect("put");
        rpc.call(delete("a")).await.expect("delete");

        let hash = async |revision| {
            let response = rpc
                .call(pb::HashKvRequest { revision })
                .await
                .expect("hash");
            (
                response.hash,
                response.compact_revision,
                response.hash_revision,
            )
        };
        assert_eq!(hash(0).await, (3_294_298_418, 4, 9), "{server_kind:?}");
        assert_eq!(hash(6).await, (1_479_949_269, 4, 6), "{server_kind:?}");
    })
    .await;
}

#[tokio::test]
async fn out_of_range_revisions_match_etcd() {
    on_both("hash-bounds", async |rpc, server_kind| {
        for value in ["1", "2", "3"] {
            rpc.call(put("a", value)).await.expect("put");
        }

        let hash = async |revision| rpc.call(pb::HashKvRequest { revision }).await;
        let uncompacted = hash(0).await.expect("hash");
        assert_eq!(
            (uncompacted.compact_revision, uncompacted.hash_revision),
            (-1, 4),
            "{server_kind:?}"
        );

        let compact = pb::CompactionRequest {
            revision: 3,
            physical: true,
        };
        rpc.call(compact).await.expect("compaction");

        // A negative revision is accepted and hashes only the bucket name.
        for revision in [-1, -7, i64::MIN] {
            let response = hash(revision).await.expect("hash");
            let summary = (
                response.hash,
                response.compact_revision,
                response.hash_revision,
            );
            assert_eq!(summary, (1_084_519_789, 3, revision), "{server_kind:?}");
            assert_eq!(response.header.expect("header").revision, 4);
        }

        let text = "etcdserver: mvcc: required revision has been compacted";
        assert_rejected(hash(2).await, Code::OutOfRange, text);
        let text = "etcdserver: mvcc: required revision is a future revision";
        assert_rejected(hash(5).await, Code::OutOfRange, text);
        assert_rejected(hash(i64::MAX).await, Code::OutOfRange, text);
    })
    .await;
}

fn random_key(rng: &mut Rng) -> Bytes {
    let number = rng.u8(..12);
    Bytes::from(vec![number, 0, 0xff - number])
}

/// One step of a history, the same on both sides.
enum Step {
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Grant(i64),
    Revoke(i64),
    Compact(i64),
}

/// State of the generated history, the same on both servers.
struct History {
    rng: Rng,
    revision: i64,
    compacted: i64,
    leases: Vec<i64>,
}

impl History {
    fn put(&mut self, key: Bytes) -> pb::PutRequest {
        let lease = self.rng.u64(..2 * self.leases.len() as u64 + 1) as usize;
        pb::PutRequest {
            key,
            value: vec![b'v'; self.rng.u64(..40) as usize].into(),
            lease: self.leases.get(lease).copied().unwrap_or(0),
            ..Default::default()
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let key = random_key(&mut self.rng);
        let to_the_end = self.rng.u64(..12) == 0;
        pb::DeleteRangeRequest {
            key,
            range_end: if to_the_end {
                Bytes::from_static(b"\0")
            } else {
                Bytes::new()
            },
            ..Default::default()
        }
    }

    fn step(&mut self) -> Step {
        match self.rng.u64(..20) {
            0..9 => {
                let key = random_key(&mut self.rng);
                Step::Put(self.put(key))
            }
            9..13 => Step::Delete(self.delete()),
            13..16 => {
                let mut keys: Vec<Bytes> = (0..4).map(|_| random_key(&mut self.rng)).collect();
                keys.sort();
                keys.dedup();
                let deleted = keys.pop().expect("at least one key");
                let mut ops: Vec<_> = keys.into_iter().map(|key| op(self.put(key))).collect();
                ops.push(op(pb::DeleteRangeRequest {
                    key: deleted,
                    ..Default::default()
                }));
                Step::Txn(txn(ops))
            }
            16 => Step::Grant(1 + self.rng.u64(..1 << 40) as i64),
            17 if !self.leases.is_empty() => {
                let index = self.rng.u64(..self.leases.len() as u64) as usize;
                Step::Revoke(self.leases.remove(index))
            }
            18 if self.revision > self.compacted + 1 => {
                let span = (self.revision - self.compacted) as u64;
                self.compacted += 1 + self.rng.u64(..span) as i64;
                Step::Compact(self.compacted)
            }
            _ => Step::Delete(self.delete()),
        }
    }
}

/// Applies a step and returns the resulting revision.
async fn apply(rpc: &Rpc, step: &Step) -> i64 {
    let header = match step {
        Step::Put(r) => rpc.call(r.clone()).await.expect("put").header,
        Step::Delete(r) => rpc.call(r.clone()).await.expect("delete").header,
        Step::Txn(r) => rpc.call(r.clone()).await.expect("txn").header,
        Step::Grant(id) => {
            let grant = pb::LeaseGrantRequest { id: *id, ttl: 9999 };
            rpc.call(grant).await.expect("grant").header
        }
        Step::Revoke(id) => {
            let revoke = pb::LeaseRevokeRequest { id: *id };
            rpc.call(revoke).await.expect("revoke").header
        }
        Step::Compact(revision) => {
            let compact = pb::CompactionRequest {
                revision: *revision,
                physical: true,
            };
            rpc.call(compact).await.expect("compaction").header
        }
    };
    header.expect("header").revision
}

/// Compares only revisions after the last compaction: at a recent compaction's revision, etcd returns the cached hash
/// of that compaction.
#[tokio::test]
async fn random_histories_hash_like_etcd() {
    let Some(binary) = reference::etcd() else {
        return;
    };

    let seed = seed();
    let steps = scaled(600);
    let dir = TestDir::new("hash-histories");
    let ours = Member::plain(&dir).started();
    let etcd = Member::etcd(&binary, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    let ours = ours.rpc().await;
    let etcd = etcd.rpc().await;

    let mut history = History {
        rng: Rng::with_seed(seed),
        revision: 1,
        compacted: 1,
        leases: Vec::new(),
    };

    let mut compared = 0;
    for number in 0..steps {
        let step = history.step();
        let revision = apply(&ours, &step).await;
        assert_eq!(
            revision,
            apply(&etcd, &step).await,
            "seed {seed}, step {number}"
        );

        history.revision = revision;
        if let Step::Grant(id) = step {
            history.leases.push(id);
        }

        let span = (revision - history.compacted).max(1) as u64;
        let revisions = [
            0,
            revision,
            history.compacted + 1 + history.rng.u64(..span) as i64,
        ];
        for revision in revisions
            .into_iter()
            .filter(|at| *at == 0 || (history.compacted < *at && *at <= revision))
        {
            if revision == 0 && history.compacted == history.revision {
                continue;
            }

            let request = pb::HashKvRequest { revision };
            let left = ours.call(request).await.expect("hash");
            let right = etcd.call(request).await.expect("hash");
            let summary =
                |response: &pb::HashKvResponse| (response.hash, response.compact_revision);
            assert_eq!(
                summary(&left),
                summary(&right),
                "seed {seed}, step {number}, revision {revision}"
            );
            compared += 1;
        }
    }

    println!("HashKV: {compared} hashes are equal on both, seed {seed}");
    assert!(compared > steps);
}
