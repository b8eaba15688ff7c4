//! Backs up a running member under random writes, and restores it from intact and from manipulated files.

mod corruption;
mod excerpts;
mod leases;
mod reports;
mod routine_work;
mod simulation;
mod snapshots;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kvorum_core::auth::AuthInfo;
use kvorum_member::{Member, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::response_op::Response;
use kvorum_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use kvorum_proto::kvorumpb::Revocation;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_test_support::{Rng, TempDir, seed};
use kvorum_types::Timestamp;
use prost::Message as _;

use super::*;
use crate::finder::FileFinder;
use crate::format::{BackupFile, Digest, Entry, EntryKind, encode_rows};
use crate::{
    BackupTarget, BaseState, Excerpt, KeySelection, PreparedRestore, RestoreError, RestoreOptions,
    RestorePoint, Selection, Site, TimelineId, Window,
};

const PEER_URL: &str = "http://localhost:2380";
const LEASE: i64 = 7;
const SITE: &str = "site-1";

/// Returns the backup target in a test's directory, and creates it.
fn target_in(dir: &TempDir) -> String {
    fs::create_dir_all(dir.join("backups")).expect("writes");
    dir.path_of("backups")
}

/// Returns the files of the site, sorted by name.
fn site_files(dir: &TempDir) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("backups").join(SITE)).expect("exists");
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    files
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

fn put(key: &str, size: u64) -> RequestOp {
    op(Request::RequestPut(PutRequest::new(
        key,
        vec![b'x'; usize::try_from(size).expect("is small")],
    )))
}

fn change(prefix: &str, random: &mut Rng) -> RequestOp {
    let key = format!("{prefix}{:02}", random.u64(..40));
    let mut change = put(&key, random.u64(..2000));
    match (random.u64(..4), &mut change.request) {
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

fn restore_options(data_dir: &Path) -> RestoreOptions {
    RestoreOptions {
        file: PathBuf::new(),
        data_dir: data_dir.to_owned(),
        name: "default".into(),
        initial_cluster: [("default".into(), vec![PEER_URL.into()])].into(),
        peer_urls: vec![PEER_URL.into()],
        token: "again".into(),
        skip_hash_check: false,
        bump_revision: 0,
        pki_dir: None,
        site: None,
    }
}

/// The backups of a stopped member.
struct Fixture {
    dir: TempDir,
    runtime: tokio::runtime::Runtime,
    key: RecoveryKey,
    /// The keys at every revision.
    contents: BTreeMap<i64, Vec<KeyValue>>,
    random: Rng,
}

impl Fixture {
    fn new() -> Self {
        let seed = seed();
        let (dir, key, mut random) = (
            TempDir::new(),
            RecoveryKey::generate(),
            Rng::with_seed(seed),
        );

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let contents = runtime.block_on(write_and_back_up(&dir, &key, &mut random));
        Self {
            dir,
            runtime,
            key,
            contents,
            random,
        }
    }

    /// Restores a point, asserts that the result is the state that the restore reports, and returns its revision.
    fn restore(&self, point: RestorePoint) -> Result<i64, RestoreError> {
        let data_dir = self.dir.join("restored");
        let prepared = PreparedRestore::open(&target_in(&self.dir), &self.key, None, point)?;
        let revision = prepared.reached.revision;
        let restored = prepared.run(restore_options(&data_dir), |_| {});
        restored.inspect_err(|error| assert!(!data_dir.exists(), "files remain after: {error}"))?;

        self.runtime.block_on(async {
            let (member, handle) = start(&data_dir).await;
            assert_eq!(handle.status().revision, revision);
            assert!(
                content(&handle).await == self.contents[&revision],
                "revision {revision} differs"
            );
            member.stop();
        });
        fs::remove_dir_all(data_dir).expect("exists");
        Ok(revision)
    }

    fn last_revision(&self) -> i64 {
        *self.contents.keys().next_back().expect("has revisions")
    }
}

/// Writes random changes, between snapshots, compactions and changes of the writer. Returns the keys at each revision.
async fn write_and_back_up(
    dir: &TempDir,
    key: &RecoveryKey,
    random: &mut Rng,
) -> BTreeMap<i64, Vec<KeyValue>> {
    let (member, handle) = start(&dir.join("data")).await;
    let lease = LeaseGrantRequest {
        id: LEASE,
        ttl: 600,
    };
    handle
        .lease_grant(&AuthInfo::internal(), lease)
        .await
        .expect("is new");

    let folder = BackupTarget::open(&target_in(dir))
        .and_then(|target| target.create_folder(SITE))
        .expect("writes");
    let archive = Arc::new(Archive::open(
        handle.clone(),
        key.backup_key(),
        &dir.join("data"),
    ));
    let mut contents = BTreeMap::from([(1, Vec::new())]);

    for round in 0..12 {
        let mut writer = Writer::open(
            folder.clone(),
            &*archive,
            None,
            None,
            None,
            TimelineId(round),
        )
        .await
        .expect("lists the folder");
        assert_eq!(writer.timeline_id(), TimelineId(0));

        let mut snapshot = None;
        if round % 5 == 0 {
            let saved = saved_snapshot::save(
                handle.clone(),
                archive.clone(),
                folder.clone(),
                dir.path().to_owned(),
                writer.oldest_revision(),
            );
            snapshot = Some(saved.await.expect("saves and verifies"));
        }
        for _ in 0..random.u32(1..20) {
            let prefixes = &["a", "b"][..random.usize(1..=2)];
            let mut ops: Vec<_> = prefixes
                .iter()
                .map(|prefix| change(prefix, random))
                .collect();
            // A deletion of a missing key alone makes no revision.
            ops.push(put("count", random.u64(..9)));
            commit(&handle, ops).await;
            contents.insert(archive.position().revision, content(&handle).await);
        }

        while writer.append_changes(&*archive).await.expect("writes") {}
        if let Some(snapshot) = snapshot {
            let state = BackupTask::with_envelope(&handle, handle.maintenance().state_rows());
            writer
                .append_snapshot(&*archive, snapshot, state)
                .await
                .expect("writes");
        }
        if random.bool() {
            let compact = CompactionRequest {
                revision: writer.revision(),
                physical: true,
            };
            handle
                .compact(&AuthInfo::internal(), compact)
                .await
                .expect("is new");
        }
    }

    member.stop();
    contents
}

#[test]
fn restores_and_shows_any_revision() {
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.restore(RestorePoint::Latest).expect("is intact"),
        fixture.last_revision()
    );

    for _ in 0..8 {
        let last = fixture.last_revision();
        let revision = fixture.random.i64(1..=last);
        assert_eq!(
            fixture
                .restore(RestorePoint::Revision(revision))
                .expect("is intact"),
            revision
        );
        assert_excerpt_matches(&fixture, revision);
    }

    fixture.key = RecoveryKey::generate();
    assert!(matches!(
        fixture.restore(RestorePoint::Latest),
        Err(RestoreError::WrongKey(_))
    ));
}

/// Changes, removes, swaps or adds one file, as someone without the key can.
fn manipulate(files: &[PathBuf], random: &mut Rng) -> String {
    // Half of the cases hit the files that the latest point needs.
    let first = if random.bool() { files.len() - 8 } else { 0 };
    let [file, other] = [(); 2].map(|()| &files[random.usize(first..files.len())]);
    let mut content = fs::read(file).expect("exists");

    let kind = random.u32(..6);
    match kind {
        0 if !content.is_empty() => {
            let offset = random.usize(..content.len());
            content[offset] ^= 1 << random.u32(..8);
            fs::write(file, content)
        }
        0 | 1 => {
            content.resize(random.usize(..content.len() + 9), 0);
            fs::write(file, content)
        }
        2 => fs::remove_file(file),
        3 => fs::copy(other, file).and_then(|_| fs::write(other, content)),
        _ => {
            // Another digit in any field of the name.
            let mut name = file
                .file_name()
                .expect("has a name")
                .as_encoded_bytes()
                .to_vec();
            let digits = (0..name.len()).filter(|offset| name[*offset].is_ascii_digit());
            let offset = random
                .choice(digits.collect::<Vec<_>>())
                .expect("has digits");
            name[offset] = random.u8(b'0'..=b'9');
            let renamed = file.with_file_name(String::from_utf8(name).expect("is ASCII"));
            if kind == 4 {
                fs::rename(file, renamed)
            } else {
                fs::write(renamed, content)
            }
        }
    }
    .expect("writes");
    format!("manipulation {kind} of {}", file.display())
}

#[test]
#[ignore = "slow tier: long"]
fn restore_from_manipulated_target_is_exact_or_fails() {
    let mut fixture = Fixture::new();
    let files = site_files(&fixture.dir);
    let contents: Vec<_> = files
        .iter()
        .map(|file| fs::read(file).expect("exists"))
        .collect();

    let mut failures = 0;
    for _ in 0..60 {
        eprintln!("{}", manipulate(&files, &mut fixture.random));

        let advised = match fixture.restore(RestorePoint::Latest) {
            Ok(_) => None,
            Err(RestoreError::Plan { cause, .. }) => Some(cause.fallback()),
            Err(RestoreError::Altered { location, last, .. }) => {
                fs::remove_file(location).expect("the error names the file");
                Some(last)
            }
            Err(error) => panic!("{error}"),
        };
        if let Some(last) = advised {
            failures += 1;
            let revision = last.expect("an earlier point is intact").revision;
            match fixture.restore(RestorePoint::Revision(revision)) {
                Ok(reached) => assert_eq!(reached, revision),
                // A swap alters two files.
                Err(error) => assert!(matches!(error, RestoreError::Altered { .. }), "{error}"),
            }
        }

        site_files(&fixture.dir)
            .into_iter()
            .for_each(|file| fs::remove_file(file).expect("exists"));
        files
            .iter()
            .zip(&contents)
            .for_each(|(file, content)| fs::write(file, content).expect("writes"));
    }
    assert!(failures > 0);

    // Unencrypted users and roles, under a name that is valid except for its tag.
    let entries =
        files.iter().filter_map(
            |file| match BackupFile::parse(file.file_name()?.to_str()?)? {
                BackupFile::Entry(entry) => Some(entry),
                BackupFile::Snapshot(_) => None,
            },
        );
    let last = entries.max().expect("has entries");
    let rows = encode_rows(Vec::new());
    let planted = Entry {
        order: last.order + 1,
        kind: EntryKind::State,
        revision: last.end.revision,
        parent: last.link(),
        digest: Digest::of(&rows),
        ..last
    };
    let name = planted.to_string();
    fs::write(files[0].with_file_name(&name), rows).expect("writes");

    let location = target_in(&fixture.dir);
    let prepared = PreparedRestore::open(&location, &fixture.key, None, RestorePoint::Latest);
    let warnings = prepared.expect("ignores the file").warnings.concat();
    assert!(warnings.contains(&name), "{warnings}");
}

#[test]
fn restore_keeps_the_revocation_of_an_abandoned_branch() {
    let fixture = Fixture::new();
    let revocation = Revocation {
        subject: Some(Subject::User("thief".into())),
        ..Default::default()
    };
    let revoked = vec![(
        "ca/revoked-user/thief".to_owned(),
        revocation.encode_to_vec().into(),
    )];

    // A member and its copy continue the same entry. Their keys are equal, so the first branch looks like a repetition.
    fixture.runtime.block_on(async {
        let data_dir = fixture.dir.join("data");
        let (member, handle) = start(&data_dir).await;
        let archive = Archive::open(handle, fixture.key.backup_key(), &data_dir);
        let target = BackupTarget::open(&target_in(&fixture.dir)).expect("exists");
        let open = || {
            Writer::open(
                target.folder(SITE),
                &archive,
                None,
                None,
                None,
                TimelineId(1),
            )
        };
        let mut original = open().await.expect("lists the folder");
        let mut copy = open().await.expect("lists the folder");

        let written = original.append_state(&archive, revoked).await;
        written.expect("writes");
        for _ in 0..2 {
            let written = copy.append_state(&archive, Vec::new()).await;
            written.expect("writes");
        }
        assert_eq!(
            open()
                .await
                .expect("lists the folder")
                .site
                .catalog
                .timelines()
                .len(),
            1
        );
        member.stop();
    });

    let location = target_in(&fixture.dir);
    let prepared = PreparedRestore::open(&location, &fixture.key, None, RestorePoint::Latest);
    let warnings = prepared.expect("is intact").warnings.concat();
    assert!(
        warnings.contains("revocations of other timelines apply"),
        "{warnings}"
    );
}

#[test]
fn failed_pruning_leaves_no_gap() {
    let fixture = Fixture::new();
    fixture.runtime.block_on(async {
        let data_dir = fixture.dir.join("data");
        let (member, handle) = start(&data_dir).await;
        let archive = Archive::open(handle, fixture.key.backup_key(), &data_dir);
        let target = BackupTarget::open(&target_in(&fixture.dir)).expect("exists");
        let folder = target.folder(SITE);
        let mut writer = Writer::open(folder.clone(), &archive, None, None, None, TimelineId(1))
            .await
            .expect("lists the folder");

        // Not even root can delete a directory as a file.
        let (key, end) = (fixture.key.backup_key(), Timestamp::MAX);
        let expired = writer.site.catalog.expired(end, end);
        let blocked = folder.location(expired[2]);
        fs::remove_file(&blocked).expect("exists");
        fs::create_dir(&blocked).expect("writes");

        // Reaching the time limit is no failure, and the next call continues.
        let is_complete = writer.prune(&key, end, end, Duration::ZERO).await;
        assert!(!is_complete.expect("stops before the blocked file"));
        assert_eq!(writer.site.catalog.expired(end, end), expired[1..]);
        writer
            .prune(&key, end, end, Duration::MAX)
            .await
            .expect_err("is blocked");

        let mut remaining = expired.clone();
        remaining.retain(|file| Path::new(&folder.location(*file)).exists());
        assert_eq!(remaining, expired[2..]);
        assert_eq!(writer.site.catalog.expired(end, end), remaining);
        member.stop();
    });
}

/// Lists a folder, and reads all keys at a revision.
async fn read_state(
    folder: BackupTarget,
    key: &BackupKey,
    revision: i64,
    base: BaseState,
) -> Excerpt {
    let site = Site::open(folder, key, key.readers()).await;
    let site = site.expect("lists the folder");
    let finder = FileFinder::default();
    finder.set_site(&site);

    let selection = Selection {
        keys: KeySelection::new(b"", true),
        window: Window::After(revision),
        base,
    };
    excerpts::read_excerpt(&finder, &site, key, &selection, revision)
        .await
        .0
}

fn assert_excerpt_matches(fixture: &Fixture, revision: i64) {
    let (key, expected) = (fixture.key.backup_key(), &fixture.contents[&revision]);
    let folder = BackupTarget::open(&target_in(&fixture.dir))
        .expect("exists")
        .folder(SITE);
    let reading = read_state(folder, &key, revision, BaseState::All);
    let excerpt = fixture.runtime.block_on(reading);

    assert_eq!(excerpt.index().key_count(), expected.len() as u64);
    for kv in expected {
        let record = excerpts::version_in(&excerpt, &kv.key, revision).expect("exists");
        assert_eq!(KeyValue::decode(record.kv).as_ref(), Ok(kv));
    }
}
