//! A real etcd must serve a snapshot of kvorum, and kvorum must read a snapshot of etcd.

use std::collections::BTreeMap;
use std::path::Path;

use kvorum_etcd_files::bbolt::SnapshotItem;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_test_support::scaled;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;

use super::content::{hash_kv, leases, put_bytes, range_all, write_many, write_mixed};
use super::{etcdctl, read, run_tool, save};

/// Saves a snapshot and restores it with etcd's tools. An etcd that starts from it must have all of kvorum's data.
async fn assert_etcd_restores(name: &str, fill: impl AsyncFn(&Rpc)) {
    let (Some(etcdctl_bin), Some(etcdutl), Some(etcd)) = (
        reference::etcdctl(),
        reference::etcdutl(),
        reference::etcd(),
    ) else {
        return;
    };

    let dir = TestDir::new(name);
    let member = Member::plain(&dir).started();
    let kvorum = member.rpc().await;
    fill(&kvorum).await;

    let file = dir.path().join("saved.db");
    let data = dir.path().join("etcd");
    let path = |path: &Path| path.to_str().expect("UTF-8").to_owned();
    etcdctl(
        &etcdctl_bin,
        &[
            "--endpoints",
            &member.address().to_string(),
            "snapshot",
            "save",
            &path(&file),
        ],
    );

    let status = run_tool(&etcdutl, &["snapshot", "status", &path(&file)]);
    run_tool(
        &etcdutl,
        &[
            "snapshot",
            "restore",
            &path(&file),
            "--data-dir",
            &path(&data),
        ],
    );

    let restored = Member::etcd(&etcd, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    let etcd = restored.rpc().await;

    let ours = range_all(&kvorum, 0).await;
    assert!(
        range_all(&etcd, 0).await == ours,
        "{name}: the pairs or their revisions differ"
    );

    let columns: Vec<&str> = status.trim().split(", ").collect();
    let file = std::fs::read(&file).expect("the snapshot can be read");
    let (summary, _) = read(&file);
    assert_eq!(
        columns[0],
        format!("{:x}", summary.hash),
        "{name}: {status}"
    );
    assert_eq!(summary.revision, ours.0);

    let compacted = summary.tables.finished_compact.unwrap_or(0);
    for age in 0..30 {
        let at = ours.0 - age;
        if at > compacted.max(1) {
            assert_eq!(
                hash_kv(&etcd, at).await,
                hash_kv(&kvorum, at).await,
                "{name} at {at}"
            );
        }

        if at > compacted.max(1) && age % 10 == 3 {
            let ours = range_all(&kvorum, at).await;
            let theirs = range_all(&etcd, at).await;
            assert!(ours == theirs, "{name}: history differs at {at}");
        }
    }

    assert_eq!(leases(&etcd).await, leases(&kvorum).await, "{name}");
    // The file must also be writable, which exercises its page structure.
    write_many(&etcd, 300, 700).await;
    let after = range_all(&etcd, 0).await.1;
    assert!(after.iter().any(|kv| kv.key == "many/00000299"));
}

#[tokio::test]
async fn etcd_restores_empty_store() {
    assert_etcd_restores("restore-empty", async |_| {}).await;
}

#[tokio::test]
async fn etcd_restores_mixed_data() {
    assert_etcd_restores("restore-mixed", write_mixed).await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn etcd_restores_many_keys() {
    assert_etcd_restores("restore-many", async |rpc| {
        write_many(rpc, scaled(28_000) as usize, 20).await
    })
    .await;
}

#[tokio::test]
async fn etcd_restores_page_sized_values() {
    assert_etcd_restores("restore-pages", async |rpc| {
        for n in 0..400 {
            let key = format!("page/{n:03}");
            rpc.call(put_bytes(key.as_bytes(), vec![b'p'; 3900 + n]))
                .await
                .expect("put");
        }
    })
    .await;
}

/// Returns the live keys after all records of a snapshot.
fn live_keys(items: &[SnapshotItem]) -> BTreeMap<Vec<u8>, KeyValue> {
    let mut alive = BTreeMap::new();
    for item in items {
        if let SnapshotItem::Record { tombstone, kv, .. } = item {
            if *tombstone {
                alive.remove(&kv.key[..]);
            } else {
                alive.insert(kv.key.to_vec(), kv.clone());
            }
        }
    }

    alive
}

#[tokio::test]
async fn etcd_snapshot_matches_served_data() {
    let (Some(etcdctl_bin), Some(etcd)) = (reference::etcdctl(), reference::etcd()) else {
        return;
    };

    let dir = TestDir::new("read-etcd");
    let server = Member::etcd(&etcd, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    let rpc = server.rpc().await;
    write_mixed(&rpc).await;
    write_many(&rpc, 3000, 50).await;

    let path = dir.path().join("etcd.db");
    let path = path.to_str().expect("UTF-8");
    etcdctl(
        &etcdctl_bin,
        &[
            "--endpoints",
            &server.address().to_string(),
            "snapshot",
            "save",
            path,
        ],
    );

    let (summary, items) = read(&std::fs::read(path).expect("the snapshot can be read"));
    let (revision, pairs) = range_all(&rpc, 0).await;
    assert_eq!(summary.revision, revision);

    let alive: Vec<KeyValue> = live_keys(&items).into_values().collect();
    assert!(alive == pairs, "the pairs differ");
    let read_leases = items.iter().filter_map(|item| match item {
        SnapshotItem::Lease(lease) => Some((lease.id, lease.ttl)),
        _ => None,
    });
    let known = leases(&rpc).await;
    let known: Vec<(i64, i64)> = known.iter().map(|(id, ttl, _)| (*id, *ttl)).collect();
    assert_eq!(read_leases.collect::<Vec<_>>(), known);
    assert_eq!(summary.tables.members.len(), 1);
    assert_eq!(summary.tables.members[0].name, "default");

    assert_eq!(
        summary.tables.scheduled_compact,
        summary.tables.finished_compact
    );
}

#[tokio::test]
async fn kvorum_snapshot_matches_served_data() {
    let dir = TestDir::new("read-own");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    write_mixed(&rpc).await;

    let (summary, items) = read(&save(&rpc).await.expect("a snapshot"));
    let (revision, pairs) = range_all(&rpc, 0).await;
    assert_eq!(summary.revision, revision);

    let alive: Vec<KeyValue> = live_keys(&items).into_values().collect();
    assert!(alive == pairs, "the pairs differ");
    let tables = &summary.tables;
    assert_eq!(tables.members.len(), 1);

    let voters = tables.conf_state.as_ref().map(|state| state.voters.clone());
    assert_eq!(voters, Some(vec![tables.members[0].id]));
    assert_eq!(tables.cluster_version.as_deref(), Some("3.6.0"));
    assert_eq!(tables.storage_version.as_deref(), Some("3.6.0"));
    assert!(tables.term > 0 && tables.consistent_index > 0);
}
