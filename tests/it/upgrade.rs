//! Upgrades: the files of earlier builds open, the feature level rises, and files of later builds stop the member.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use kvorum_core::backend::{FlushMetadata, MetadataWrite};
use kvorum_core::feature_level::{META_FEATURE_LEVEL, SupportedLevels};
use kvorum_core::raft_log::{Entry, EntryKind, LogBatch};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::FeatureLevelUpdate;
use kvorum_storage::{RaftLog, RaftLogOptions, RealDisk, StateStore, StateStoreOptions};
use kvorum_tests::process::{Server, ServerOptions, TestDir, repo_path};
use kvorum_tests::until::until;
use prost::Message as _;
use prost::encoding::bytes::encode as add_field;

use crate::ca::{run_cli, text};
use crate::support::compare::{get, put, range};
use crate::support::rpc::Rpc;

const SAVED_KEYS: [&str; 3] = ["app/config", "compacted", "leased"];

/// Unpacks the files of the last build without feature levels. Returns the options of their member.
fn unpack(dir: &TestDir) -> ServerOptions {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"])
        .arg(repo_path("tests/fixtures/level-1.tar.gz"));
    assert!(
        tar.current_dir(dir.path())
            .status()
            .expect("tar starts")
            .success()
    );

    ServerOptions {
        data_dir: dir.path().join("data"),
        ..ServerOptions::new(dir)
    }
}

fn run(data_dir: &Path, args: &[&str]) -> String {
    let output = run_cli(data_dir, args);
    assert!(output.status.success(), "{args:?}: {}", text(&output));
    text(&output)
}

/// Checks the content that `tests/fixtures/README.md` describes.
async fn check_content(server: &Server, keys: &[&str], has_user: bool) {
    let rpc = Rpc::connect(&server.url()).await.expect("connects");
    let found = rpc.call(range("a", "z")).await.expect("range").kvs;
    assert_eq!(found.iter().map(|kv| &kv.key).collect::<Vec<_>>(), keys);
    assert_eq!(found[1].value, "new");

    let lease = pb::LeaseTimeToLiveRequest {
        id: found[2].lease,
        keys: true,
    };
    assert_eq!(rpc.call(lease).await.expect("lease").keys, ["leased"]);

    let user = rpc
        .call(pb::AuthUserGetRequest { name: "ada".into() })
        .await;
    assert_eq!(
        user.ok().map(|user| user.roles),
        has_user.then(|| vec!["reader".to_owned()])
    );
    rpc.call(put("written", "v")).await.expect("put");
}

#[tokio::test]
async fn level_1_data_dir_keeps_level_until_finalized() {
    let dir = TestDir::new("level-1-data");
    let options = unpack(&dir);
    let mut server = options.start();
    check_content(&server, &[&SAVED_KEYS[..], &["unflushed"]].concat(), true).await;

    let level = SupportedLevels::THIS_BUILD.max;
    let status = until(|| {
        let status = text(&run_cli(&options.data_dir, &["status"]));
        if status.contains(&format!("Feature level 1; will be raised to {level} in")) {
            Ok(status)
        } else {
            Err(status)
        }
    });
    assert!(status.contains(env!("CARGO_PKG_VERSION")), "{status}");

    let set_name = ["config", "set", "cluster-name=upgraded"];
    let rejected = text(&run_cli(&options.data_dir, &set_name));
    assert!(rejected.contains("require feature level 5"), "{rejected}");

    let finalized = run(
        &options.data_dir,
        &["upgrade", "--finalize", "--endpoints", &server.url()],
    );
    assert!(
        finalized.contains(&format!("from 1 to {level}")),
        "{finalized}"
    );
    run(&options.data_dir, &set_name);

    server.kill();
    let _server = options.start();
    let status = text(&run_cli(&options.data_dir, &["status"]));
    assert!(
        status.contains(&format!("Feature level {level}\n")),
        "{status}"
    );
}

#[tokio::test]
async fn restores_level_1_snapshot_and_backup() {
    let dir = TestDir::new("level-1-restore");
    let mut options = unpack(&dir);
    let path = |name| dir.path().join(name).display().to_string();

    options.data_dir = dir.path().join("from-snapshot");
    run(
        &options.data_dir,
        &["snapshot", "restore", &path("snapshot.db")],
    );
    check_content(&options.start(), &SAVED_KEYS, true).await;

    // Its snapshot is older than the user, and such backups have no later changes of users.
    options.data_dir = dir.path().join("from-backup");
    let restored = run(
        &options.data_dir,
        &["restore", "--from", &path("backup"), "--name", "default"],
    );
    assert!(
        restored.contains("later changes to them are not in these backups"),
        "{restored}"
    );
    check_content(&options.start(), &SAVED_KEYS, false).await;
}

fn open_state(data_dir: &Path) -> (StateStore, kvorum_core::backend::RecoveredState) {
    let disk = Arc::new(RealDisk::new(data_dir));
    StateStore::open(disk, StateStoreOptions::default()).expect("the state store opens")
}

#[tokio::test]
async fn unknown_log_command_stops_member() {
    let dir = TestDir::new("unknown-command");
    let options = ServerOptions::new(&dir);
    let mut server = options.start();
    Rpc::connect(&server.url())
        .await
        .expect("connects")
        .call(get("k"))
        .await
        .expect("range");
    assert!(server.terminate().success());

    let disk = Arc::new(RealDisk::new(options.data_dir.join("log")));
    let (mut log, recovered) =
        RaftLog::open(disk, RaftLogOptions::default()).expect("the log opens");
    let mut command = Vec::new();
    let mut batch = Vec::new();
    add_field(99, &put("k", "v").encode_to_vec(), &mut command);
    add_field(1, &command, &mut batch);

    let index = log.last_index() + 1;
    let entry = Entry {
        term: recovered.hard_state.term,
        index,
        kind: EntryKind::Normal,
        data: batch.into(),
    };
    log.append(&[LogBatch {
        entries: vec![entry],
        ..LogBatch::default()
    }])
    .expect("append");
    drop(log);

    for _ in 0..2 {
        let (status, log) = options.start_expecting_failure();
        assert_eq!(status.code(), Some(3), "{log}");
        assert!(
            log.contains(&format!("log entry {index} contains a command or field")),
            "{log}"
        );
        assert_eq!(open_state(&options.data_dir).1.applied.0, index - 1);
    }
}

#[test]
fn rejects_newer_data_dir_without_changes() {
    let dir = TestDir::new("later-level");
    let options = unpack(&dir);
    let (state, recovered) = open_state(&options.data_dir);
    let level = SupportedLevels::THIS_BUILD.max.0 + 1;
    let row = FeatureLevelUpdate {
        level,
        ..Default::default()
    }
    .encode_to_vec();

    let metadata = FlushMetadata {
        applied: recovered.applied,
        term: recovered.term,
        writes: vec![MetadataWrite::MetaPut(
            META_FEATURE_LEVEL.into(),
            row.into(),
        )],
    };
    state.flush(std::iter::empty(), &metadata).expect("flush");
    drop(state);

    let content = || {
        let segment = std::fs::read(options.data_dir.join("log/0000000000000001.log"));
        (
            segment.expect("the segment"),
            open_state(&options.data_dir).1.meta,
        )
    };
    let before = content();

    let (status, log) = options.start_expecting_failure();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(
        log.contains(&format!("the cluster is at feature level {level}")),
        "{log}"
    );
    assert!(content() == before);
}
