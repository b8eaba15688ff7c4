//! Backups of a running member under random writes, and restores of random moments.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use kvorum_core::auth::AuthInfo;
use kvorum_member::offline::RestoreOptions;
use kvorum_member::peer::{PeerOptions, Peers};
use kvorum_member::{Member, MemberOptions};
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::response_op::Response;
use kvorum_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use kvorum_proto::mvccpb::KeyValue;

use super::*;
use kvorum_backup::{DecryptionKeys, PrivateKey, RestorePoint};

const PEER_URL: &str = "http://localhost:2380";
const LEASE: i64 = 7;

/// Directory that is removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = format!("kvorum-backup-{}-{count}", std::process::id());
        let dir = std::env::temp_dir().join(dir);
        fs::create_dir_all(dir.join("backups")).expect("writes");
        Self(dir)
    }

    fn place(&self) -> String {
        self.0.join("backups").display().to_string()
    }

    fn restore(&self, point: RestorePoint, keys: &[PrivateKey]) -> Result<PathBuf, String> {
        let keys = DecryptionKeys::Private(keys.to_vec());
        let data_dir = self.0.join("restored");
        let options = RestoreOptions {
            file: PathBuf::new(),
            data_dir: data_dir.clone(),
            name: "default".into(),
            initial_cluster: [("default".into(), vec![PEER_URL.into()])].into(),
            peer_urls: vec![PEER_URL.into()],
            token: "again".into(),
            skip_hash_check: false,
            bump_revision: 0,
            pki_dir: None,
        };
        restore(&self.place(), point, &keys, options).map(|_| data_dir)
    }

    /// Returns the newest backup file whose name has this part.
    fn file(&self, part: &str) -> PathBuf {
        let clusters = fs::read_dir(self.0.join("backups")).expect("exists");
        let cluster = clusters.flatten().next().expect("has backups").path();
        let mut files: Vec<_> = fs::read_dir(cluster)
            .expect("exists")
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.to_string_lossy().contains(part))
            .collect();
        files.sort();
        files.pop().expect("there is one")
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

async fn start(data_dir: &Path) -> (Member, MemberHandle) {
    let options = MemberOptions {
        data_dir: data_dir.to_owned(),
        log_segment_bytes: 1 << 20,
        ..Default::default()
    };
    let peers = Peers::start(PeerOptions::default()).expect("a thread");
    let member = Member::start(options, peers).expect("a member starts");
    let handle = member.spawn_handle().expect("a port");
    member.ready().await;
    (member, handle)
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

async fn commit(handle: &MemberHandle, ops: Vec<RequestOp>) -> Vec<Response> {
    let txn = TxnRequest {
        success: ops,
        ..Default::default()
    };
    let done = handle.txn(&AuthInfo::internal(), txn).await;
    let responses = done.expect("is valid").responses.into_iter();
    responses.filter_map(|it| it.response).collect()
}

/// Returns all keys with their values, revisions and leases.
async fn content(handle: &MemberHandle) -> Vec<KeyValue> {
    let all = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    match commit(handle, vec![op(Request::RequestRange(all))])
        .await
        .pop()
    {
        Some(Response::ResponseRange(range)) => range.kvs,
        other => panic!("{other:?}"),
    }
}

/// Returns numbers below a limit, the same for the same seed.
fn random(seed: u64) -> impl FnMut(u64) -> u64 {
    let mut state = seed;
    move |below| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    }
}

fn put(key: &str, size: u64) -> RequestOp {
    op(Request::RequestPut(PutRequest {
        key: key.to_owned().into(),
        value: vec![b'x'; usize::try_from(size).expect("is small")].into(),
        ..Default::default()
    }))
}

fn change(place: &str, random: &mut impl FnMut(u64) -> u64) -> RequestOp {
    let key = format!("{place}{:02}", random(40));
    let mut change = put(&key, random(2000));
    match (random(4), &mut change.request) {
        (0, request) => {
            *request = Some(Request::RequestDeleteRange(DeleteRangeRequest {
                key: key.into(),
                ..Default::default()
            }));
        }
        (1, Some(Request::RequestPut(put))) => put.lease = LEASE,
        _ => {}
    }

    change
}

/// Member with its backups, driven by hand instead of by the clock.
struct Rig {
    handle: MemberHandle,
    folder: BackupTarget,
    archive: Archive,
    scratch: PathBuf,
    key: PrivateKey,
    /// The public key while files are encrypted.
    public_keys: Vec<PublicKey>,
    /// Revisions of the snapshots.
    snapshots: Vec<i64>,
    /// Changes that were compacted before they were archived, from the first to the last revision.
    lost: Vec<(i64, i64)>,
}

impl Rig {
    async fn save_snapshot(&mut self) {
        let folder = self.folder.clone();
        let catalog = folder.list().await.expect("exists");
        let handle = self.handle.clone();
        let scratch = self.scratch.clone();
        let keys = &self.public_keys;
        let saved = saved_snapshot::save(handle, folder, catalog, scratch, i64::MAX / 2, keys);
        saved.await.expect("is saved and proven");
        self.snapshots.push(self.handle.status().revision);
    }

    /// Returns `true` if changes between the last snapshot before a revision and this revision are lost.
    fn is_lost(&self, revision: i64) -> bool {
        let before = self.snapshots.iter().filter(|it| **it <= revision);
        let base = before.max().expect("the first has no changes before it");
        let mut lost = self.lost.iter();
        lost.any(|(first, last)| *first.max(&(base + 1)) <= revision.min(*last))
    }

    /// Continues as a member does that starts, or that begins to lead.
    async fn take_over(&mut self) {
        self.archive = Archive::new(
            self.handle.status().revision,
            self.handle.time().now_ms,
            Vec::new(),
        );

        let files = self.folder.list().await.expect("exists");
        if let Some(lost) = self.archive.resume(&files, self.handle.removed_to()) {
            self.lost.push(lost);
            self.save_snapshot().await;
        }
    }

    async fn archive_changes(&mut self) {
        loop {
            match self
                .archive
                .next_file(&self.handle, self.handle.time().now_ms)
                .await
            {
                Ok(None) => return,
                Ok(Some((mut file, content))) => {
                    file.is_encrypted = !self.public_keys.is_empty();
                    let content = encrypt_for(&self.public_keys, content).expect("encrypts");
                    let written = self.folder.put(BackupFile::Changes(file), content).await;
                    written.expect("writes");
                    self.archive.advance(file);
                }
                Err(Error::Compacted) => {
                    self.lost.push(self.archive.skip_compacted(&self.handle));
                    self.save_snapshot().await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
}

/// Writes for a while, with snapshots, archived changes, compactions and restarts of the backups at random moments. Returns the contents at some
/// revisions.
async fn write_and_save(
    scratch: &Scratch,
    random: &mut impl FnMut(u64) -> u64,
) -> (Vec<(i64, Vec<KeyValue>)>, Rig) {
    let (member, handle) = start(&scratch.0.join("data")).await;
    let folder = BackupTarget::open(&scratch.place()).expect("exists");
    let folder = folder.create_cluster("0123").expect("writes");
    let lease = LeaseGrantRequest {
        id: LEASE,
        ttl: 600,
    };
    let granted = handle.lease_grant(&AuthInfo::internal(), lease).await;
    granted.expect("is new");

    let mut rig = Rig {
        archive: Archive::new(handle.status().revision, handle.time().now_ms, Vec::new()),
        handle: handle.clone(),
        folder,
        scratch: scratch.0.clone(),
        key: PrivateKey::generate().expect("random numbers"),
        public_keys: Vec::new(),
        snapshots: Vec::new(),
        lost: Vec::new(),
    };
    rig.save_snapshot().await;

    let mut moments = Vec::new();
    for _ in 0..600 {
        match random(100) {
            0 => rig.save_snapshot().await,
            1..=4 => rig.archive_changes().await,
            5 => rig.take_over().await,
            6 => {
                rig.save_snapshot().await;
                rig.take_over().await;
            }
            7 => {
                let compact = CompactionRequest {
                    revision: handle.status().revision - i64::try_from(random(40)).expect("fits"),
                    physical: true,
                };
                // The revision may be compacted already.
                let _ = handle.compact(&AuthInfo::internal(), compact).await;
            }
            8 => {
                // The setting was changed, and another member continues.
                rig.public_keys = if rig.public_keys.is_empty() {
                    vec![rig.key.public_key()]
                } else {
                    Vec::new()
                };
                rig.take_over().await;
            }
            9..=12 => moments.push((handle.status().revision, content(&handle).await)),
            kind => {
                let places = if kind < 90 { &["a"][..] } else { &["a", "b"] };
                let ops = places.iter().map(|place| change(place, random));
                commit(&handle, ops.collect()).await;
            }
        }
    }

    rig.public_keys = vec![rig.key.public_key()];
    rig.save_snapshot().await;

    // The last changes are in a file, not in a snapshot.
    rig.archive_changes().await;
    commit(&handle, vec![put("last", 1)]).await;
    rig.archive_changes().await;
    member.stop();
    (moments, rig)
}

#[test]
fn every_archived_moment_comes_back_with_all_it_held() {
    let scratch = Scratch::new();
    let seed =
        u64::try_from(kvorum_member::WallClock::default().time().now_ms).expect("after 1970");
    eprintln!("seed {seed}");

    let mut random = random(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (moments, rig) = runtime.block_on(write_and_save(&scratch, &mut random));
    let files = runtime.block_on(rig.folder.list()).expect("exists");
    for revision in rig.snapshots[0]..=rig.handle.status().revision {
        let plan = files.plan(RestorePoint::Revision(revision));
        assert_eq!(plan.is_err(), rig.is_lost(revision), "{revision}: {plan:?}");
    }

    for _ in 0..10 {
        let at = usize::try_from(random(moments.len() as u64)).expect("fits");
        let (revision, expected) = &moments[at];
        let keys = [rig.key.clone()];
        let restored = scratch.restore(RestorePoint::Revision(*revision), &keys);
        if rig.is_lost(*revision) {
            let error = restored.expect_err("its changes are lost");
            assert!(error.contains("are missing"), "{error}");
            continue;
        }

        let data_dir = restored.unwrap_or_else(|error| panic!("revision {revision}: {error}"));
        let found = runtime.block_on(async {
            let (member, handle) = start(&data_dir).await;
            let found = (handle.status().revision, content(&handle).await);
            let leases = handle.lease_leases(&AuthInfo::internal()).await;
            member.stop();
            assert_eq!(leases.expect("answers").leases.len(), 1);
            found
        });
        assert_eq!(found, (*revision, expected.clone()));
        fs::remove_dir_all(data_dir).expect("exists");
    }

    refuses_without_the_key(&scratch);
    refuses_damage(&scratch, &rig.key);
}

fn refuses_without_the_key(scratch: &Scratch) {
    let other = PrivateKey::generate().expect("random numbers");
    for (keys, advice) in [(&[][..], "--private-key"), (&[other], "another key")] {
        let refused = scratch.restore(RestorePoint::Latest, keys);
        let error = refused.expect_err("it is encrypted");
        assert!(error.contains(advice), "{error}");
        assert!(!scratch.0.join("restored").exists());
    }
}

/// A damaged file is named, and leaves nothing behind.
fn refuses_damage(scratch: &Scratch, key: &PrivateKey) {
    for part in [".log", ".db"] {
        let file = scratch.file(part);
        let content = fs::read(&file).expect("exists");
        for damaged in [
            &content[..content.len() / 2],
            &[&content[..], b"x"].concat(),
        ] {
            fs::write(&file, damaged).expect("writes");
            let refused = scratch.restore(RestorePoint::Latest, std::slice::from_ref(key));
            let error = refused.expect_err("is damaged");
            let name = file.file_name().and_then(|name| name.to_str());
            assert!(error.contains(name.expect("a name")), "{error}");
            assert!(!scratch.0.join("restored").exists());
        }

        fs::write(&file, content).expect("writes");
    }
}
