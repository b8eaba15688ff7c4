//! Grants, attaches and revokes leases at random, and compares those of each restore with the member's own.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_member::{Error, MemberHandle};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest,
};
use kvorum_test_support::{Rng, TempDir, seeded_rng};
use kvorum_types::Timestamp;

use super::{SITE, commit, content, op, restore_options, start, target_in};
use crate::format::{ChangeLog, LeaseTable, TimelineId};
use crate::keys::MemberKeys;
use crate::service::archive::Archive;
use crate::service::history::History;
use crate::service::writer::Writer;
use crate::service::{BackupError, saved_snapshot};
use crate::{BackupTarget, PreparedRestore, RestorePoint};

const ROUNDS: usize = 14;
/// The TTL of a lease is this many seconds plus its ID.
const TTL_S: i64 = 1000;

/// A member that sometimes records no leases, as in backups that began at feature level 1.
struct Release {
    archive: Arc<Archive>,
    is_old: Cell<bool>,
}

impl History for Release {
    async fn leases(&self) -> Option<LeaseTable> {
        self.archive.leases().await.filter(|_| !self.is_old.get())
    }

    fn position(&self) -> HistoryPosition {
        self.archive.position()
    }

    async fn records(&self, from: i64) -> Result<Vec<Record>, Error> {
        self.archive.records(from).await
    }

    async fn changes(&self, from: i64) -> Result<ChangeLog, Error> {
        self.archive.changes(from).await
    }

    fn keys(&self) -> Result<MemberKeys, BackupError> {
        self.archive.keys()
    }

    fn cluster_id(&self) -> u64 {
        self.archive.cluster_id()
    }

    fn now(&self) -> Timestamp {
        self.archive.now()
    }
}

/// The leases of the original member at one time.
#[derive(Debug)]
struct Moment {
    time: Timestamp,
    live: BTreeSet<i64>,
    with_keys: BTreeSet<i64>,
    /// Whether a new member has checked the leases directly before and after.
    is_recorded: bool,
}

async fn lease_ids(handle: &MemberHandle) -> BTreeSet<i64> {
    let listed = handle.lease_leases(&AuthInfo::internal()).await;
    let leases = listed.expect("lists leases").leases.into_iter();
    leases.map(|lease| lease.id).collect()
}

/// Returns the current leases, at a time that no other event has.
async fn observe(handle: &MemberHandle, archive: &Archive, is_recorded: bool) -> Moment {
    archive.record_revision();
    let time = archive.now() + Duration::from_millis(1);
    while archive.now() <= time {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    let keys = content(handle).await.into_iter();
    Moment {
        time,
        live: lease_ids(handle).await,
        with_keys: keys.map(|kv| kv.lease).filter(|id| *id != 0).collect(),
        is_recorded,
    }
}

async fn change_lease(handle: &MemberHandle, last_id: &mut i64, random: &mut Rng) {
    let caller = AuthInfo::internal();
    match (random.choice(lease_ids(handle).await), random.u32(..7)) {
        (Some(id), 0..2) => {
            let revoking = handle.lease_revoke(&caller, LeaseRevokeRequest { id });
            revoking.await.expect("exists");
        }
        // This also takes a key away from another lease.
        (Some(lease), 2..4) => {
            let key = random.u32(..3).to_string();
            let put = PutRequest {
                lease,
                ..PutRequest::new(key.as_str(), Vec::new())
            };
            commit(handle, vec![op(Request::RequestPut(put))]).await;
        }
        _ => {
            *last_id += 1;
            let (id, ttl) = (*last_id, TTL_S + *last_id);
            let granting = handle.lease_grant(&caller, LeaseGrantRequest { id, ttl });
            granting.await.expect("is new");
        }
    }
}

/// Saves what has changed, as the service does every ten seconds.
async fn save(writer: &mut Writer, member: &Release) {
    let has_changes = writer.append_changes(member).await.expect("writes");
    if !has_changes && writer.has_lease_changes(member).await {
        let state = writer.append_state(member, Vec::new());
        state.await.expect("writes");
    }
}

/// Returns moments between two files, and moments at which the backups were up to date.
async fn write_and_back_up(dir: &TempDir, key: &RecoveryKey) -> Vec<Moment> {
    let (mut random, mut last_id) = (seeded_rng(), 0);
    let data_dir = dir.join("data");
    let (running, handle) = start(&data_dir).await;
    let archive = Arc::new(Archive::open(handle.clone(), key.backup_key(), &data_dir));
    let member = Release {
        archive: archive.clone(),
        is_old: Cell::new(true),
    };

    let target = BackupTarget::open(&target_in(dir)).expect("exists");
    let folder = target.create_folder(SITE).expect("writes");
    let open = || Writer::open(folder.clone(), &member, None, None, None, TimelineId(1));
    let mut writer = open().await.expect("lists the folder");
    let mut moments = Vec::new();
    for round in 0..ROUNDS {
        for _ in 0..random.u32(2..5) {
            change_lease(&handle, &mut last_id, &mut random).await;
        }
        if round > 0 {
            moments.push(observe(&handle, &archive, false).await);
        }
        change_lease(&handle, &mut last_id, &mut random).await;
        save(&mut writer, &member).await;

        if round % 7 == 0 {
            let saving = saved_snapshot::save(
                handle.clone(),
                archive.clone(),
                folder.clone(),
                dir.path().to_owned(),
                writer.oldest_revision(),
            );
            let snapshot = saving.await.expect("saves and verifies");
            let appending = writer.append_snapshot(&member, snapshot, Vec::new());
            appending.await.expect("writes");
        }
        // Such a member leads at first, and once more later. Each new leader writes a state.
        let is_old = round < 3 || round == 9;
        if member.is_old.replace(is_old) != is_old {
            writer = open().await.expect("lists the folder");
            let state = writer.append_state(&member, Vec::new());
            state.await.expect("writes");
        }

        moments.push(observe(&handle, &archive, !is_old).await);
        save(&mut writer, &member).await;
    }

    let state = writer.append_state(&member, Vec::new());
    state.await.expect("writes");
    running.stop();
    moments
}

#[test]
fn restore_revives_no_lease_and_keeps_the_recorded_ones() {
    let (dir, key) = (TempDir::new(), RecoveryKey::generate());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let moments = runtime.block_on(write_and_back_up(&dir, &key));

    let last = moments.last().expect("has moments");
    let points = moments
        .iter()
        .map(|moment| (RestorePoint::Time(moment.time), moment));
    let data_dir = dir.join("restored");
    let mut recorded_without_keys = 0;
    for (point, moment) in points.chain([(RestorePoint::Latest, last)]) {
        let prepared = PreparedRestore::open(&target_in(&dir), &key, None, point);
        let restoring = prepared
            .expect("is covered")
            .run(restore_options(&data_dir), |_| {});
        let count = restoring.expect("is intact").leases;

        runtime.block_on(async {
            let (member, handle) = start(&data_dir).await;
            let restored = lease_ids(&handle).await;
            assert_eq!(restored.len() as u64, count);
            assert!(
                restored.is_superset(&moment.with_keys),
                "{restored:?}, {moment:?}"
            );

            // A lease that was granted just after the point may be there too, but none that had ended.
            let granted = moments.iter().filter(|earlier| earlier.time <= moment.time);
            let newest = granted.filter_map(|earlier| earlier.live.last()).max();
            let mut revived = restored.difference(&moment.live);
            assert!(
                revived.all(|id| Some(id) > newest),
                "{restored:?}, {moment:?}"
            );

            if moment.is_recorded {
                assert_eq!(restored, moment.live, "{moment:?}");
                recorded_without_keys += moment.live.len() - moment.with_keys.len();
                for id in restored {
                    let request = LeaseTimeToLiveRequest { id, keys: false };
                    let lease = handle
                        .lease_time_to_live(&AuthInfo::internal(), request)
                        .await;
                    assert_eq!(lease.expect("responds").granted_ttl, TTL_S + id);
                }
            }
            member.stop();
        });
        fs::remove_dir_all(&data_dir).expect("exists");
    }
    assert!(recorded_without_keys > 0);
}

/// Returns a time during the upload of a snapshot, and one in changes that say nothing about leases, as those of a backlog.
/// Lease 1 exists throughout, lease 2 ends before the first time, and lease 3 is granted before the second.
async fn write_unrecorded_times(dir: &TempDir, key: &RecoveryKey) -> [Moment; 2] {
    let data_dir = dir.join("data");
    let (running, handle) = start(&data_dir).await;
    let archive = Arc::new(Archive::open(handle.clone(), key.backup_key(), &data_dir));
    let member = Release {
        archive: archive.clone(),
        is_old: Cell::new(false),
    };
    let caller = AuthInfo::internal();
    let grant = async |id| {
        let request = LeaseGrantRequest { id, ttl: TTL_S };
        handle.lease_grant(&caller, request).await.expect("is new");
    };
    let put = async || {
        let put = PutRequest::new("key", Vec::new());
        commit(&handle, vec![op(Request::RequestPut(put))]).await;
    };

    let target = BackupTarget::open(&target_in(dir)).expect("exists");
    let folder = target.create_folder(SITE).expect("writes");
    let opening = Writer::open(folder.clone(), &member, None, None, None, TimelineId(1));
    let mut writer = opening.await.expect("lists the folder");
    grant(1).await;
    grant(2).await;
    put().await;
    save(&mut writer, &member).await;

    let temp_dir = dir.path().to_owned();
    let saving = saved_snapshot::save(handle.clone(), archive.clone(), folder, temp_dir, None);
    let snapshot = saving.await.expect("saves and verifies");
    let revoking = handle.lease_revoke(&caller, LeaseRevokeRequest { id: 2 });
    revoking.await.expect("exists");
    put().await;
    let during_upload = observe(&handle, &archive, true).await;
    put().await;
    save(&mut writer, &member).await;

    let appending = writer.append_snapshot(&member, snapshot, Vec::new());
    appending.await.expect("writes");
    grant(3).await;
    save(&mut writer, &member).await;

    member.is_old.set(true);
    put().await;
    let in_backlog = observe(&handle, &archive, true).await;
    put().await;
    save(&mut writer, &member).await;

    member.is_old.set(false);
    grant(4).await;
    let state = writer.append_state(&member, Vec::new());
    state.await.expect("writes");
    running.stop();
    [during_upload, in_backlog]
}

#[test]
fn lease_without_keys_outlasts_an_upload_and_a_backlog() {
    let (dir, key) = (TempDir::new(), RecoveryKey::generate());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");

    let data_dir = dir.join("restored");
    for moment in runtime.block_on(write_unrecorded_times(&dir, &key)) {
        let point = RestorePoint::Time(moment.time);
        let prepared = PreparedRestore::open(&target_in(&dir), &key, None, point);
        let restoring = prepared
            .expect("is covered")
            .run(restore_options(&data_dir), |_| {});
        restoring.expect("is intact");

        runtime.block_on(async {
            let (member, handle) = start(&data_dir).await;
            assert_eq!(lease_ids(&handle).await, moment.live);
            member.stop();
        });
        fs::remove_dir_all(&data_dir).expect("exists");
    }
}
