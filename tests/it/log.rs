//! The process log: it has every audit event, and a member does not stall if it is not read.

use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::process::{Child, Stdio};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::succeeded;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{READY, TestDir, send_signal};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{until, until_async};
use rustix::process::Signal;
use serde_json::Value;

/// Creates a pipe that is filled to its capacity.
fn full_pipe() -> (PipeReader, PipeWriter, usize) {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    rustix::io::ioctl_fionbio(&writer, true).expect("a pipe");
    let mut filled = 0;
    for chunk_size in [4096, 1] {
        while let Ok(count) = writer.write(&vec![b'.'; chunk_size]) {
            filled += count;
        }
    }

    rustix::io::ioctl_fionbio(&writer, false).expect("a pipe");
    (reader, writer, filled)
}

/// Kills the process on drop.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the member serves writes.
async fn connect(url: &str, process: &mut KillOnDrop) -> Rpc {
    until_async(async || {
        let exit = process.0.try_wait().expect("the child can be reaped");
        assert!(exit.is_none(), "{exit:?}");
        let rpc = Rpc::connect(url).await.map_err(|error| error.to_string())?;
        let written = rpc.call(pb::PutRequest::new("k", "v")).await;
        written.map(|_| rpc).map_err(|status| status.to_string())
    })
    .await
}

#[tokio::test]
async fn issue_22214_serves_with_blocked_log_pipe() {
    let dir = TestDir::new("log");
    let member = Member::plain(&dir);
    let (mut reader, writer, filled) = full_pipe();
    let mut command = member.server_command();
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(writer);

    let mut process = KillOnDrop(command.spawn().expect("the binary starts"));
    drop(command); // Close our copy of the write end, or the read below never sees EOF.
    let rpc = connect(&member.url(), &mut process).await;
    for _ in 0..100 {
        rpc.call(pb::PutRequest::new("k", "v"))
            .await
            .expect("served");
        let range = pb::RangeRequest {
            key: "k".into(),
            ..Default::default()
        };
        let found = rpc.call(range).await.expect("served");
        assert_eq!(found.count, 1);
    }

    // Once the pipe is read, no line may be missing.
    send_signal(process.0.id(), Signal::TERM).expect("the member runs");

    let mut log = Vec::new();
    reader.read_to_end(&mut log).expect("readable");
    let status = process.0.wait().expect("the child can be reaped");
    assert!(status.success(), "{status}");

    let log = String::from_utf8(log.split_off(filled)).expect("valid UTF-8");
    let lines: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).expect("valid JSON"))
        .collect();
    let position = |part: &str| {
        let contains_part =
            |line: &Value| line["msg"].as_str().is_some_and(|msg| msg.contains(part));
        lines.iter().position(contains_part)
    };
    assert_eq!(position("starting"), Some(0), "{log}");
    assert!(position(READY) > Some(0), "{log}");
    assert_eq!(position("stopped"), Some(lines.len() - 1), "{log}");
    assert_eq!(position("were dropped"), None, "{log}");

    let times: Vec<&str> = lines
        .iter()
        .filter_map(|line| line["ts"].as_str())
        .collect();
    assert!(times.is_sorted(), "{times:?}");
}

#[test]
fn every_member_logs_each_audit_event_once() {
    const WEBHOOK: &str = "http://127.0.0.1:1/secret-path";

    let mut cluster = Cluster::start("audit-lines", 3);
    let audit_lines = |log: &str| -> Vec<Value> {
        let lines = log
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        lines
            .filter(|line: &Value| line["msg"] == "audit event")
            .collect()
    };
    let add_role = |cluster: &Cluster, role: &str| {
        cluster.members[0].run_ok(&["ctl", "role", "add", role]);
        for member in &cluster.members {
            member.wait_log(|line| line.contains("audit event") && line.contains(role));
        }
    };

    cluster.members[0].run_ok(&["notify", "add", "ops", "--webhook", WEBHOOK]);
    let unreachable = cluster.members[0].run_cli(&["notify", "test", "ops"]);
    assert!(!unreachable.status.success());
    add_role(&cluster, "before-restart");

    // No level hides the events, and a restart does not repeat them.
    cluster.stop(2);
    let mut restarted = audit_lines(&cluster.members[2].log());
    cluster.members[2].set_flags(["--log-level=error"]);
    cluster.spawn(2);
    until(|| succeeded(&cluster.members[2].run_cli(&["get", "k"])));
    add_role(&cluster, "after-restart");
    restarted.extend(audit_lines(&cluster.members[2].log()));

    let log = cluster.members[1].log();
    assert!(!log.contains("secret-path"), "{log}");
    for lines in [audit_lines(&log), restarted] {
        let numbers = lines
            .iter()
            .map(|line| line["number"].as_u64().expect("a number"));
        assert!(numbers.eq(1..=lines.len() as u64), "{lines:#?}");
        assert!(
            lines
                .iter()
                .any(|line| line["detail"] == "notification-channels"),
            "{lines:#?}"
        );
    }
}
