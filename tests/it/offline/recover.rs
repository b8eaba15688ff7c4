//! Recovery from the loss of a quorum: only the survivor with the most recent log may continue as a single member.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{Command, EntryBatch, command::Op};
use kvorum_storage::{Disk, RaftLog, RaftLogOptions, RealDisk};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use prost::Message;

use super::{path, run_failing, run_ok};
use crate::snapshot::content::range_all;
use crate::support::compare::{get, put};

const CLUSTER: &str = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";

/// Creates the data directories of a new three-member cluster.
async fn restore_three_members(dir: &TestDir) -> Vec<PathBuf> {
    let member = Member::plain(dir).started();
    let rpc = member.rpc().await;
    rpc.call(put("first", "1")).await.expect("put");
    let file = dir.path().join("saved.db");
    run_ok(&[
        "snapshot",
        "save",
        path(&file),
        "--endpoints",
        &member.address().to_string(),
    ]);

    let names = [("a", "1"), ("b", "2"), ("c", "3")];
    let restore = |(name, port): (&str, &str)| {
        let data = dir.path().join(name);
        let url = format!("http://127.0.0.1:{port}");
        super::run_etcdutl(
            0,
            &[
                "snapshot",
                "restore",
                path(&file),
                "--data-dir",
                path(&data),
                "--name",
                name,
                "--initial-cluster",
                CLUSTER,
                "--initial-advertise-peer-urls",
                &url,
            ],
        );
        data.join("member/kvorum")
    };
    names.map(restore).into()
}

/// Appends puts to a log as a leader of term 3 would: entries 2 to `last`, known to be committed up to `commit`.
fn append(data: &Path, last: u64, commit: u64) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data.join("log")));
    let after_snapshot = RaftLogOptions {
        applied: Some(1),
        base: Some((1, 1)),
        ..RaftLogOptions::default()
    };
    let (mut log, _) = RaftLog::open(disk, after_snapshot).expect("opens");

    let entries = (2..=last).map(|index| {
        let command = Command {
            request_id: 1 << 44 | index,
            proposal_id: None,
            access_epoch: 0,
            requester: None,
            caller: None,
            op: Some(Op::Put(put(&format!("tail/{index}"), "v"))),
        };
        let batch = EntryBatch {
            unix_ms: None,
            commands: vec![command],
        };

        Entry {
            term: 3,
            index,
            kind: EntryKind::Normal,
            data: batch.encode_to_vec().into(),
        }
    });

    let hard_state = HardState {
        term: 3,
        vote: 0,
        commit,
    };
    let log_batch = LogBatch {
        number: 1,
        entries: entries.collect(),
        hard_state: Some(hard_state),
    };
    log.append(&[log_batch]).expect("appends");
    log.write_sync_marker().expect("the marker is written");
}

/// Arguments of the command that continues with a single member.
fn force_single_args<'a>(data: &'a Path, extra_args: &[&'a str]) -> Vec<&'a str> {
    let args = ["recover", "force-single", "--data-dir", path(data)];
    args.iter().chain(extra_args).copied().collect()
}

#[tokio::test]
async fn force_single_requires_most_recent_log() {
    let dir = TestDir::new("recover");
    let data = restore_three_members(&dir).await;
    append(&data[0], 12, 9);
    append(&data[1], 20, 9);

    let lines: Vec<String> = data[..2]
        .iter()
        .map(|data| run_ok(&["recover", "inspect", "--data-dir", path(data)]))
        .collect();
    assert!(
        lines[0].contains("last=12.3 commit=9 applied=1"),
        "{lines:?}"
    );
    assert!(
        lines[1].contains("last=20.3 commit=9 applied=1"),
        "{lines:?}"
    );

    // The other survivor can be given as its `inspect` line, its directory, or an index and term.
    for known in [lines[1].trim(), path(&data[1]), "20.3", "2.4"] {
        let output = run_failing(&force_single_args(&data[0], &["--other-survivors", known]));
        assert!(
            output.contains("another survivor has a more recent log"),
            "{output}"
        );
    }

    let output = run_failing(&force_single_args(&data[1], &[]));
    assert!(output.contains("--sole-survivor"), "{output}");

    let printed = run_ok(&force_single_args(
        &data[1],
        &["--other-survivors", lines[0].trim()],
    ));
    assert!(
        printed.contains("11 entries not known to be committed"),
        "{printed}"
    );

    let line = run_ok(&["recover", "inspect", "--data-dir", path(&data[1])]);
    assert!(line.contains("applied=20"), "{line}");

    let mut member = Member::plain(&dir).in_dir(data[1].clone()).started();
    let rpc = member.rpc().await;
    let (revision, pairs) = range_all(&rpc, 0).await;
    assert_eq!(pairs.len(), 20);
    assert_eq!(revision, 21 + 1_000_000_000);

    let members = rpc
        .call(pb::MemberListRequest::default())
        .await
        .expect("members");
    assert_eq!(members.members.len(), 1);

    let written = rpc.call(put("after", "1")).await.expect("put");
    assert_eq!(written.header.expect("header").revision, revision + 1);
    member.stop();

    let output = run_failing(&force_single_args(&data[1], &["--sole-survivor"]));
    assert!(output.contains("only voter"), "{output}");
    member.start();
    let rpc = member.rpc().await;
    assert_eq!(rpc.call(get("after")).await.expect("range").count, 1);
}

#[tokio::test]
async fn rejects_running_member_and_missing_data_dir() {
    let dir = TestDir::new("recover-refused");
    let member = Member::plain(&dir).started();
    let output = run_failing(&["recover", "inspect", "--data-dir", path(&member.data_dir)]);
    assert!(
        output.contains(&format!("pid {}", member.process().pid())),
        "{output}"
    );

    let missing = dir.path().join("nothing");
    let output = run_failing(&["recover", "inspect", "--data-dir", path(&missing)]);
    assert!(
        output.contains("does not contain a cluster member") && !missing.exists(),
        "{output}"
    );
}
