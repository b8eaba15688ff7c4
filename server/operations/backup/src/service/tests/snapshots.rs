//! What a backup's snapshot keeps of the history.

use super::*;

async fn delete(handle: &MemberHandle, key: &str) -> i64 {
    let request = DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    commit(handle, vec![op(Request::RequestDeleteRange(request))]).await;
    handle.status().revision
}

async fn put_random(handle: &MemberHandle, key: &str, lease: i64, random: &mut Rng) {
    let value: Vec<u8> = (0..10_000).map(|_| random.u8(..)).collect();
    let request = PutRequest {
        lease,
        ..PutRequest::new(key, value)
    };
    commit(handle, vec![op(Request::RequestPut(request))]).await;
}

/// Archives the changes, and adds a snapshot. Returns its size in bytes.
async fn back_up(
    dir: &TempDir,
    handle: &MemberHandle,
    archive: &Arc<Archive>,
    writer: &mut Writer,
) -> u64 {
    let saving = saved_snapshot::save(
        handle.clone(),
        archive.clone(),
        writer.site.folder.clone(),
        dir.path().to_owned(),
        writer.oldest_revision(),
    );
    let snapshot = saving.await.expect("saves and verifies");

    while writer.append_changes(&**archive).await.expect("writes") {}
    let state = BackupTask::with_envelope(handle, handle.maintenance().state_rows());
    let appending = writer.append_snapshot(&**archive, snapshot, state);
    appending.await.expect("writes");
    snapshot.bytes
}

#[tokio::test]
async fn snapshot_has_no_old_values_but_names_the_deleted_keys() {
    let (dir, key) = (TempDir::new(), RecoveryKey::generate().backup_key());
    let random = &mut Rng::with_seed(seed());
    let (member, handle) = start(&dir.join("data")).await;
    let lease = LeaseGrantRequest {
        ttl: 600,
        id: LEASE,
    };
    let caller = AuthInfo::internal();
    handle.lease_grant(&caller, lease).await.expect("is new");

    let target = BackupTarget::open(&target_in(&dir)).expect("exists");
    let folder = target.create_folder(SITE).expect("writes");
    let archive = Arc::new(Archive::open(
        handle.clone(),
        key.clone(),
        &dir.join("data"),
    ));
    let opening = Writer::open(folder.clone(), &*archive, None, None, None, TimelineId(1));
    let mut writer = opening.await.expect("lists the folder");

    // No backup has this key, so none lists it.
    put_random(&handle, "never-saved", 0, random).await;
    delete(&handle, "never-saved").await;
    back_up(&dir, &handle, &archive, &mut writer).await;

    let mut deletion = 0;
    for _ in 0..10 {
        for (key, lease) in [
            ("deleted", 0),
            ("kept", 0),
            ("lock", LEASE),
            ("last-lock", LEASE),
        ] {
            put_random(&handle, key, lease, random).await;
        }
        deletion = delete(&handle, "deleted").await;
        delete(&handle, "lock").await;
        delete(&handle, "last-lock").await;
    }
    let bytes = back_up(&dir, &handle, &archive, &mut writer).await;
    assert!((10_000..15_000).contains(&bytes), "one value: {bytes}");
    let revision = handle.status().revision;
    member.stop();

    // A busy site has too many change logs to search them all, so the snapshot alone must name the deleted key.
    let excerpt = read_state(folder, &key, revision, BaseState::All).await;
    let last_change = |key: &[u8]| excerpt.index().last_change(key, revision);
    assert_eq!(last_change(b"deleted"), Some(deletion));
    assert_eq!(
        (last_change(b"never-saved"), last_change(b"lock")),
        (None, None)
    );
    assert_eq!(excerpt.index().key_count(), 1);
}
