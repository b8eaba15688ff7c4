//! What one application may take of the quota, the key index, the leases and the log.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_core::mvcc::encoding::key_bytes as key_bytes_of;
use kvorum_member::{AuthInfo, CompactionPolicy, Error, MemberOptions, MemoryUsage};
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::{etcdserverpb as pb, kvorumpb};
use kvorum_test_support::{TempDir, seeded_rng};
use kvorum_tests::requests::{delete, get, op, range, txn};

use super::Running;
use crate::running::{add, role_of};

const QUOTA_BYTES: usize = 4 << 20;
const VALUE_BYTES: usize = 50_000;

/// Name, first key and range end of an application.
type Application = (&'static str, &'static str, &'static str);
const A: Application = ("a", "a/", "a0");
const B: Application = ("b", "b/", "b0");
/// May only read its range.
const READER: Application = ("reader", "a/", "a0");

struct MemberWithApps {
    running: Running,
    _dir: TempDir,
}

impl MemberWithApps {
    async fn start(options: MemberOptions, applications: &[Application]) -> Self {
        let dir = TempDir::new();
        let running = Running::start_with(dir.join("data"), options).await;

        for application @ (name, key, end) in applications.iter().copied() {
            let access = if application == READER {
                Type::Read
            } else {
                Type::Readwrite
            };
            let grant = Op::RoleGrantPermission(kvorumpb::RoleGrant {
                role: name.into(),
                permission: Some(Permission {
                    perm_type: access.into(),
                    key: key.into(),
                    range_end: end.into(),
                }),
            });
            for change in [
                add(name),
                Op::RoleAdd(name.into()),
                grant,
                role_of(name, name),
            ] {
                running.change(change).await;
            }
        }
        Self { running, _dir: dir }
    }

    async fn put(&self, user: &str, key: &str, value_bytes: usize) -> Result<(), Error> {
        let request = pb::PutRequest::new(key, vec![0; value_bytes]);
        let put = self.running.handle.put(&caller(user), request).await;
        put.map(drop)
    }

    async fn grant(&self, user: &str, ttl: i64) -> Result<i64, Error> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let granted = self
            .running
            .handle
            .lease_grant(&caller(user), request)
            .await;
        granted.map(|lease| lease.id)
    }

    /// Adds keys of `a`, many at a time, until none is accepted. Returns the error.
    async fn leak_keys(&self, key_bytes: usize, value_bytes: usize) -> Error {
        for round in 0.. {
            let keys =
                Vec::from_iter((0..100).map(|n| format!("a/{:0key_bytes$}", round * 100 + n)));
            let results = join_all(keys.iter().map(|key| self.put("a", key, value_bytes))).await;
            if results.iter().all(Result::is_err) {
                return results[0].expect_err("all have failed");
            }
        }
        unreachable!("the store is finite")
    }

    /// Grants leases to `a`, many at a time, until one is rejected. Returns the error.
    async fn leak_leases(&self) -> Error {
        loop {
            let results = join_all((0..50).map(|_| self.grant("a", 600))).await;
            if let Some(error) = results.into_iter().find_map(Result::err) {
                return error;
            }
        }
    }
}

fn caller(user: &str) -> AuthInfo {
    AuthInfo::native_user(user, u64::MAX)
}

fn small_quota() -> MemberOptions {
    MemberOptions {
        quota_backend_bytes: QUOTA_BYTES.try_into().expect("it is small"),
        ..MemberOptions::default()
    }
}

#[tokio::test]
async fn leak_of_keys_stops_only_its_author_until_it_shrinks() {
    let small_index = MemberOptions {
        index_bytes_max: 1 << 20,
        ..MemberOptions::default()
    };

    for (options, key_bytes, value_bytes) in
        [(small_quota(), 4, VALUE_BYTES), (small_index, 1000, 1)]
    {
        let site = MemberWithApps::start(options, &[A, B]).await;
        let handle = &site.running.handle;
        for _ in 0..10 {
            site.put("b", "b/history", VALUE_BYTES).await.expect("fits");
        }
        site.put("a", "a/state", 100).await.expect("fits");

        let error = site.leak_keys(key_bytes, value_bytes).await;
        assert_eq!(error, Error::StorageShareReached);
        let held = handle.holdings("a");
        assert!(
            held.quota_share.is_reached || held.index_share.is_reached,
            "{held:?}"
        );

        site.put("b", "b/new", VALUE_BYTES).await.expect("b writes");
        site.grant("b", 10).await.expect("b gets a lease");
        let oldest = pb::RangeRequest {
            revision: 2,
            ..get("b/history")
        };
        handle
            .range(&caller("b"), oldest)
            .await
            .expect("b keeps its history");

        let first = format!("a/{:0key_bytes$}", 0);
        site.put("a", &first, value_bytes)
            .await
            .expect("it does not grow");
        if value_bytes == VALUE_BYTES {
            let grown = site.put("a", "a/state", 4 * VALUE_BYTES).await;
            assert_eq!(grown, Err(Error::StorageShareReached));
        } else {
            // A lease would keep a copy of the key in the index's memory.
            let lease = site.grant("a", 600).await.expect("a gets a lease");
            let put = pb::PutRequest::new(&*first, vec![0; value_bytes]).with_lease(lease);
            let leased = handle.put(&caller("a"), put).await;
            assert_eq!(leased.err(), Some(Error::StorageShareReached));
        }

        let all = pb::DeleteRangeRequest {
            range_end: "a0".into(),
            ..delete("a/")
        };
        handle
            .delete_range(&caller("a"), all)
            .await
            .expect("a deletes");
        site.put("a", &first, value_bytes)
            .await
            .expect("a has recovered");
    }
}

#[tokio::test]
async fn history_never_counts_against_a_share() {
    let small_index = MemberOptions {
        index_bytes_max: 1 << 20,
        ..MemberOptions::default()
    };

    for (options, key_bytes, value_bytes) in
        [(small_quota(), 4, VALUE_BYTES), (small_index, 1000, 1)]
    {
        let options = MemberOptions {
            compaction: CompactionPolicy::BySize,
            ..options
        };
        let site = MemberWithApps::start(options, &[A, B]).await;
        let handle = &site.running.handle;
        site.leak_keys(key_bytes, value_bytes).await;

        let keys = handle.range(&caller("a"), range("a/", "a0")).await;
        let keys = keys.expect("a reads").kvs;
        let quarter = pb::DeleteRangeRequest {
            range_end: key_bytes_of(&keys[keys.len() / 4]),
            ..delete("a/")
        };
        let deleted = handle.delete_range(&caller("a"), quarter).await;
        deleted.expect("a deletes");

        // Together, these leave more history than the store can hold.
        for round in 0..keys.len() {
            let key = format!("a/x{round:0key_bytes$}");
            site.put("b", "b/key", VALUE_BYTES.min(100 * value_bytes))
                .await
                .expect("b overwrites");
            site.put("a", &key, value_bytes).await.expect("a adds");
            let deleted = handle.delete_range(&caller("a"), delete(&key)).await;
            deleted.expect("a deletes");
        }
    }
}

/// No compaction removes the tombstones of the latest revision, and without a put there is no later one.
#[tokio::test]
async fn full_index_accepts_puts_after_a_single_delete() {
    let options = MemberOptions {
        index_bytes_max: 1 << 20,
        compaction: CompactionPolicy::BySize,
        ..MemberOptions::default()
    };
    let site = MemberWithApps::start(options, &[A]).await;
    assert_eq!(site.leak_keys(1000, 1).await, Error::NoSpace);

    let all = pb::DeleteRangeRequest {
        range_end: "a0".into(),
        ..delete("a/")
    };
    let deleted = site.running.handle.delete_range(&caller("a"), all).await;
    deleted.expect("a deletes");
    site.put("a", "a/new", 1).await.expect("there is space");
}

#[tokio::test]
async fn lease_takes_only_the_keys_whose_deletion_fits_into_memory() {
    const POOL_BYTES: usize = 24 << 20;
    const KEY_BYTES: usize = 10_000;

    let options = MemberOptions {
        pool_bytes: POOL_BYTES,
        ..MemberOptions::default()
    };
    let site = MemberWithApps::start(options, &[A, B]).await;
    let handle = &site.running.handle;
    let root = AuthInfo::internal();
    let put = async |number: usize, lease| {
        let key = format!("{number:0KEY_BYTES$}");
        let request = pb::PutRequest::new(&*key, "").with_lease(lease);
        handle.put(&root, request).await.map(drop)
    };

    // Writes in flight count too.
    let large = site.grant("a", 600).await.expect("the first");
    let results = join_all((0..1000).map(|number| put(number, large))).await;
    let mut accepted = results.iter().filter(|result| result.is_ok()).count();
    while put(accepted, large).await.is_ok() {
        accepted += 1;
    }
    assert_eq!(put(accepted, large).await, Err(Error::LeaseTooLarge));

    // A deletion needs eight copies of a key.
    let bytes = accepted * KEY_BYTES * 8;
    assert!(
        (POOL_BYTES / 4..POOL_BYTES).contains(&bytes),
        "{accepted} keys"
    );

    put(0, large).await.expect("an overwrite adds no key");
    let other = site.grant("b", 600).await.expect("b gets a lease");
    put(accepted, other)
        .await
        .expect("another lease takes keys");
}

#[tokio::test]
async fn owner_of_the_whole_store_has_no_share() {
    let as_etcd = MemberOptions {
        has_shares: false,
        ..small_quota()
    };
    let all_keys = ("a", "\0", "\0");

    for (options, applications) in [
        (small_quota(), &[A][..]),
        (small_quota(), &[A, READER]),
        (small_quota(), &[all_keys, B]),
        (as_etcd, &[A, B]),
    ] {
        let site = MemberWithApps::start(options, applications).await;
        assert_eq!(site.leak_keys(4, VALUE_BYTES).await, Error::NoSpace);
    }
}

#[tokio::test]
async fn measurement_follows_writes_deletions_and_compactions() {
    let site = MemberWithApps::start(MemberOptions::default(), &[A, B]).await;
    let handle = &site.running.handle;
    let root = AuthInfo::internal();
    let mut random = seeded_rng();
    let mut model = BTreeMap::new();

    for _ in 0..20 {
        for _ in 0..20 {
            let key = format!(
                "{}/{}",
                ["a", "b", "c"][random.usize(..3)],
                random.usize(..8)
            );
            if random.usize(..4) == 0 {
                handle
                    .delete_range(&root, delete(&key))
                    .await
                    .expect("deletes");
                model.remove(&key);
            } else {
                let bytes = random.usize(..10) * 10_000;
                let put = pb::PutRequest::new(&*key, vec![0; bytes]);
                handle.put(&root, put).await.expect("fits");
                model.insert(key, bytes as u64);
            }
        }
        if random.bool() {
            let revision = handle.status().revision;
            let request = pb::CompactionRequest {
                revision,
                physical: true,
            };
            handle.compact(&root, request).await.expect("compacts");
        }

        handle.measure_keys(Duration::from_secs(60)).await;
        for user in ["a", "b"] {
            let own = model.iter().filter(|(key, _)| key.starts_with(user));
            let values: u64 = own.map(|(_, bytes)| bytes).sum();
            let measured = handle.holdings(user).data_bytes.expect("it is measured");
            // Each of up to eight records has some overhead.
            assert!(
                (values..values + 800).contains(&measured),
                "{measured} for {values}"
            );
        }
    }
}

#[tokio::test]
async fn leak_of_leases_stops_only_its_author_and_can_be_cleaned_up() {
    let options = MemberOptions {
        pool_bytes: 2 << 20,
        ..MemberOptions::default()
    };
    let site = MemberWithApps::start(options, &[A, B]).await;
    let handle = &site.running.handle;
    let used = site.grant("a", 600).await.expect("the first");
    let put = pb::PutRequest::new("a/key", "v").with_lease(used);
    handle.put(&caller("a"), put).await.expect("fits");

    assert_eq!(site.leak_leases().await, Error::LeaseShareReached);
    assert!(handle.holdings("a").lease_share.is_reached);

    site.grant("b", 3600).await.expect("b gets a lease");
    let request = pb::LeaseGrantRequest { ttl: 3600, id: 0 };
    let root = AuthInfo::administrator("root".into());
    handle
        .lease_grant(&root, request)
        .await
        .expect("so does root");

    handle.revoke_unused_leases("a").await.expect("revokes");
    assert_eq!(
        (handle.holdings("a").leases, handle.holdings("b").leases),
        (1, 1)
    );
    site.grant("a", 3600).await.expect("a has recovered");
}

#[tokio::test]
async fn leases_of_a_removed_application_do_not_stop_the_last_one() {
    let options = MemberOptions {
        pool_bytes: 2 << 20,
        ..MemberOptions::default()
    };
    let site = MemberWithApps::start(options, &[A, B]).await;
    site.leak_leases().await;

    // Without a neighbor, `b` has no share. The other member has no memory left.
    site.running.change(Op::UserDelete("a".into())).await;
    let handle = &site.running.handle;
    handle.set_peer_memory(&[(2, Some(MemoryUsage::default()))]);

    site.grant("b", 3600).await.expect("b gets a lease");
}

#[tokio::test]
async fn large_denied_write_never_enters_the_log() {
    let site = MemberWithApps::start(MemberOptions::default(), &[A, B]).await;
    let handle = &site.running.handle;
    site.put("a", "a/key", 1).await.expect("fits");

    let entries_before = handle.status().last_index;
    for _ in 0..20 {
        assert_eq!(
            site.put("a", "b/key", 1 << 20).await,
            Err(Error::PermissionDenied)
        );
        let nested = txn(vec![op(pb::PutRequest::new("b/key", vec![0; 1 << 20]))]);
        let denied = handle.txn(&caller("a"), nested).await;
        assert_eq!(denied.err(), Some(Error::PermissionDenied));
    }

    // The member appends a few entries of its own.
    assert!(handle.status().last_index < entries_before + 10);
}

#[tokio::test]
async fn flood_of_expensive_transactions_lets_others_go_first() {
    const FLOOD: i64 = 40;

    let site = MemberWithApps::start(MemberOptions::default(), &[A, B]).await;
    let handle = &site.running.handle;
    for batch in 0..10 {
        let pairs = (0..100).map(|n| (format!("a/{batch}/{n}").into_bytes(), b"v".to_vec()));
        site.running.put(pairs.collect()).await;
    }

    // Each compare loads a thousand values.
    let keys = range("a/", "a0");
    let compare = pb::Compare {
        result: pb::compare::CompareResult::NotEqual.into(),
        target: pb::compare::CompareTarget::Value.into(),
        key: keys.key,
        range_end: keys.range_end,
        ..Default::default()
    };
    let expensive = pb::TxnRequest {
        compare: vec![compare; 2],
        ..txn(vec![op(pb::PutRequest::new("a/flood", "v"))])
    };

    let (a, b) = (caller("a"), caller("b"));
    let before = handle.status().revision;
    let flood = join_all((0..FLOOD).map(|_| handle.txn(&a, expensive.clone())));
    let other = async {
        while handle.status().revision == before {
            tokio::task::yield_now().await;
        }
        handle.put(&b, pb::PutRequest::new("b/key", "v")).await
    };
    let (flood, other) = tokio::join!(flood, other);

    assert!(flood.iter().all(Result::is_ok));
    let position = other.expect("b writes").header.expect("a header").revision - before;
    assert!(position < FLOOD / 2, "b was write number {position}");
}
