//! Backs up a running member under random writes, and restores random revisions.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use kvorum_core::auth::AuthInfo;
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
use crate::{
    BackupView, DecryptionKeys, PrivateKey, RestoreOptions, RestorePoint, ViewPlan, ViewSource,
    restore_backup,
};

const PEER_URL: &str = "http://localhost:2380";
const LEASE: i64 = 7;

/// Directory that is removed on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = format!("kvorum-backup-{}-{count}", std::process::id());
        let dir = std::env::temp_dir().join(dir);
        fs::create_dir_all(dir.join("backups")).expect("writes");
        Self(dir)
    }

    fn location(&self) -> String {
        self.0.join("backups").display().to_string()
    }

    fn restore(&self, point: RestorePoint, keys: &[PrivateKey]) -> Result<PathBuf, String> {
        let keys = DecryptionKeys::new(keys.to_vec());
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
        let result = restore_backup(&self.location(), point, &keys, options);
        result.map(|_| data_dir).map_err(|error| error.to_string())
    }

    /// Returns the latest backup file whose name contains `part`.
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
        files.pop().expect("a matching file")
    }
}

impl Drop for TempDir {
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
    let result = handle.txn(&AuthInfo::internal(), txn).await;
    let responses = result.expect("is valid").responses.into_iter();
    responses.filter_map(|op| op.response).collect()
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

/// Returns a seeded generator of numbers below a given limit.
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

fn change(prefix: &str, random: &mut impl FnMut(u64) -> u64) -> RequestOp {
    let key = format!("{prefix}{:02}", random(40));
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

/// A member and its backups, driven manually instead of by a timer.
struct Fixture {
    handle: MemberHandle,
    folder: BackupTarget,
    archive: Archive,
    temp_dir: PathBuf,
    key: PrivateKey,
    /// Contains the public key while encryption is enabled.
    public_keys: Vec<PublicKey>,
    /// Revisions of the snapshots.
    snapshots: Vec<i64>,
    /// Inclusive ranges of revisions that were compacted before being archived.
    lost: Vec<(i64, i64)>,
}

impl Fixture {
    async fn save_snapshot(&mut self) {
        let folder = self.folder.clone();
        let catalog = folder.list().await.expect("exists");
        let handle = self.handle.clone();
        let temp_dir = self.temp_dir.clone();
        let keys = &self.public_keys;
        let saved = saved_snapshot::save(handle, folder, catalog, temp_dir, i64::MAX / 2, keys);
        saved.await.expect("saves and verifies");
        self.snapshots.push(self.handle.status().revision);
    }

    /// Returns `true` if any changes between `revision` and the preceding snapshot are lost.
    fn is_lost(&self, revision: i64) -> bool {
        let before = self
            .snapshots
            .iter()
            .filter(|snapshot| **snapshot <= revision);
        let base = before.max().expect("the first has no changes before it");
        let mut lost = self.lost.iter();
        lost.any(|(first, last)| *first.max(&(base + 1)) <= revision.min(*last))
    }

    /// Resumes archiving like a member that has just started or become leader.
    async fn take_over(&mut self) {
        self.archive = Archive::new(
            self.handle.status().revision,
            self.handle.time().now_ms,
            Vec::new(),
        );

        let files = self.folder.list().await.expect("exists");
        if let Some(lost) = self
            .archive
            .resume(&files, self.handle.maintenance().removed_to())
        {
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

/// Writes random changes, interleaved with snapshots, archiving, compactions and backup restarts. Returns the contents
/// at some revisions.
async fn write_and_save(
    temp_dir: &TempDir,
    random: &mut impl FnMut(u64) -> u64,
) -> (Vec<(i64, Vec<KeyValue>)>, Fixture) {
    let (member, handle) = start(&temp_dir.0.join("data")).await;
    let folder = BackupTarget::open(&temp_dir.location()).expect("exists");
    let folder = folder.create_cluster("0123").expect("writes");
    let lease = LeaseGrantRequest {
        id: LEASE,
        ttl: 600,
    };
    let granted = handle.lease_grant(&AuthInfo::internal(), lease).await;
    granted.expect("is new");

    let mut fixture = Fixture {
        archive: Archive::new(handle.status().revision, handle.time().now_ms, Vec::new()),
        handle: handle.clone(),
        folder,
        temp_dir: temp_dir.0.clone(),
        key: PrivateKey::generate(),
        public_keys: Vec::new(),
        snapshots: Vec::new(),
        lost: Vec::new(),
    };
    fixture.save_snapshot().await;

    let mut checkpoints = Vec::new();
    for _ in 0..600 {
        match random(100) {
            0 => fixture.save_snapshot().await,
            1..=4 => fixture.archive_changes().await,
            5 => fixture.take_over().await,
            6 => {
                fixture.save_snapshot().await;
                fixture.take_over().await;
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
                // The encryption setting changes, and another member takes over.
                fixture.public_keys = if fixture.public_keys.is_empty() {
                    vec![fixture.key.public_key()]
                } else {
                    Vec::new()
                };
                fixture.take_over().await;
            }
            9..=12 => checkpoints.push((handle.status().revision, content(&handle).await)),
            kind => {
                let prefixes = if kind < 90 { &["a"][..] } else { &["a", "b"] };
                let ops = prefixes.iter().map(|prefix| change(prefix, random));
                commit(&handle, ops.collect()).await;
            }
        }
    }

    fixture.public_keys = vec![fixture.key.public_key()];
    fixture.save_snapshot().await;

    // Put the last changes in a change log rather than a snapshot.
    fixture.archive_changes().await;
    commit(&handle, vec![put("last", 1)]).await;
    fixture.archive_changes().await;
    member.stop();
    (checkpoints, fixture)
}

#[test]
fn restores_any_archived_revision() {
    let temp_dir = TempDir::new();
    let seed =
        u64::try_from(kvorum_member::WallClock::default().time().now_ms).expect("after 1970");
    eprintln!("seed {seed}");

    let mut random = random(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (checkpoints, fixture) = runtime.block_on(write_and_save(&temp_dir, &mut random));
    let files = runtime.block_on(fixture.folder.list()).expect("exists");
    let ranges = files.ranges();
    for revision in fixture.snapshots[0]..=fixture.handle.status().revision {
        let plan = files.plan(RestorePoint::Revision(revision));
        let is_in_range = ranges
            .iter()
            .any(|range| (range.from_revision..=range.to_revision).contains(&revision));
        assert_eq!(plan.is_ok(), is_in_range, "{revision}: {ranges:?}");
        assert_eq!(
            plan.is_err(),
            fixture.is_lost(revision),
            "{revision}: {plan:?}"
        );
    }

    for _ in 0..10 {
        let at = usize::try_from(random(checkpoints.len() as u64)).expect("fits");
        let (revision, expected) = &checkpoints[at];
        let keys = [fixture.key.clone()];
        let restored = temp_dir.restore(RestorePoint::Revision(*revision), &keys);
        if fixture.is_lost(*revision) {
            let error = restored.expect_err("its changes are lost");
            assert!(error.contains("are missing"), "{error}");
            continue;
        }

        assert_view_matches(&temp_dir, &fixture, &files, *revision, expected);
        let data_dir = restored.unwrap_or_else(|error| panic!("revision {revision}: {error}"));
        let actual = runtime.block_on(async {
            let (member, handle) = start(&data_dir).await;
            let actual = (handle.status().revision, content(&handle).await);
            let leases = handle.lease_leases(&AuthInfo::internal()).await;
            member.stop();
            assert_eq!(leases.expect("lists leases").leases.len(), 1);
            actual
        });
        assert_eq!(actual, (*revision, expected.clone()));
        fs::remove_dir_all(data_dir).expect("exists");
    }

    assert_requires_key(&temp_dir);
    assert_rejects_corruption(&temp_dir, &fixture.key);
}

/// Files in memory, each followed by `None`.
struct Parts(std::vec::IntoIter<Option<Bytes>>);

impl ViewSource for Parts {
    fn next_part(&mut self) -> std::io::Result<Option<Bytes>> {
        Ok(self.0.next().expect("no more files than planned are read"))
    }

    fn is_canceled(&self) -> bool {
        false
    }
}

fn assert_view_matches(
    temp_dir: &TempDir,
    fixture: &Fixture,
    files: &Catalog,
    revision: i64,
    expected: &[KeyValue],
) {
    let point = RestorePoint::Revision(revision);
    let plan = ViewPlan::new(files, files.plan(point).expect("is archived"), point);
    let parts = plan.files().flat_map(|file| {
        let mut content = Bytes::from(fs::read(fixture.folder.location(file)).expect("exists"));
        [Some(content.split_to(20)), Some(content), None]
    });
    let mut source = Parts(parts.collect::<Vec<_>>().into_iter());

    let keys = DecryptionKeys::new(vec![fixture.key.clone()]);
    let view = BackupView::build(&temp_dir.0, &plan, &keys, &mut source).expect("is readable");
    assert_eq!(view.revision(), revision);

    let listed = view.keys(b"", b"", usize::MAX).expect("reads");
    assert_eq!(listed.len(), expected.len());
    for ((key, version), kv) in listed.into_iter().zip(expected) {
        let value = view.value(version, usize::MAX).expect("reads");
        assert_eq!(
            (&key[..], &value[..], version.is_leased),
            (&kv.key[..], &kv.value[..], kv.lease != 0)
        );
    }
}

fn assert_requires_key(temp_dir: &TempDir) {
    let other = PrivateKey::generate();
    for (keys, advice) in [(&[][..], "--private-key"), (&[other], "different key")] {
        let result = temp_dir.restore(RestorePoint::Latest, keys);
        let error = result.expect_err("it is encrypted");
        assert!(error.contains(advice), "{error}");
        assert!(!temp_dir.0.join("restored").exists());
    }
}

/// Checks that the error names the corrupt file and that nothing is left behind.
fn assert_rejects_corruption(temp_dir: &TempDir, key: &PrivateKey) {
    for part in [".delta", ".db"] {
        let file = temp_dir.file(part);
        let content = fs::read(&file).expect("exists");
        for corrupt in [
            &content[..content.len() / 2],
            &[&content[..], b"x"].concat(),
        ] {
            fs::write(&file, corrupt).expect("writes");
            let result = temp_dir.restore(RestorePoint::Latest, std::slice::from_ref(key));
            let error = result.expect_err("is corrupt");
            let name = file.file_name().and_then(|name| name.to_str());
            assert!(error.contains(name.expect("a name")), "{error}");
            assert!(!temp_dir.0.join("restored").exists());
        }

        fs::write(&file, content).expect("writes");
    }
}
