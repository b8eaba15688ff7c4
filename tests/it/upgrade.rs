//! Files of later builds stop the member.

use std::path::Path;
use std::sync::Arc;

use kvorum_core::backend::{FlushMetadata, MetadataWrite};
use kvorum_core::feature_level::{META_FEATURE_LEVEL, SupportedLevels};
use kvorum_core::raft_log::{Entry, EntryKind, LogBatch};
use kvorum_proto::kvorumpb::FeatureLevelUpdate;
use kvorum_storage::{RaftLog, RaftLogOptions, RealDisk, StateStore, StateStoreOptions};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use prost::Message as _;
use prost::encoding::bytes::encode as add_field;

use crate::support::compare::{get, put};

fn open_state(data_dir: &Path) -> (StateStore, kvorum_core::backend::RecoveredState) {
    let disk = Arc::new(RealDisk::new(data_dir));
    StateStore::open(disk, StateStoreOptions::default()).expect("the state store opens")
}

#[tokio::test]
async fn unknown_log_command_stops_member() {
    let dir = TestDir::new("unknown-command");
    let mut server = Member::plain(&dir).started();
    server.rpc().await.call(get("k")).await.expect("range");
    server.stop();

    let disk = Arc::new(RealDisk::new(server.data_dir.join("log")));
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
        let (status, log) = server.start_failing();
        assert_eq!(status.code(), Some(3), "{log}");
        assert!(
            log.contains(&format!("log entry {index} contains a command or field")),
            "{log}"
        );
        assert_eq!(open_state(&server.data_dir).1.applied.0, index - 1);
    }
}

#[test]
fn rejects_newer_data_dir_without_changes() {
    let dir = TestDir::new("later-level");
    let mut member = Member::plain(&dir).started();
    member.stop();

    let (state, recovered) = open_state(&member.data_dir);
    let level = SupportedLevels::RELEASE.max.0 + 1;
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

    let data_dir = member.data_dir.clone();
    let content = || {
        let segment = std::fs::read(data_dir.join("log/0000000000000001.log"));
        (segment.expect("the segment"), open_state(&data_dir).1.meta)
    };
    let before = content();

    let (status, log) = member.start_failing();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(
        log.contains(&format!("the cluster is at feature level {level}")),
        "{log}"
    );
    assert!(content() == before);
}
