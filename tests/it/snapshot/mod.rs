//! `Maintenance.Snapshot`: the file must have etcd's format, which etcd's own tools can check, restore and serve.
//!
//! Start with `restore`. `content` has test data that other modules use as well.

pub(crate) mod content;
mod restore;
mod stream;

use std::path::Path;
use std::process::Command;

use bytes::{Bytes, BytesMut};
use kvorum_etcd_files::bbolt::{ChecksumPolicy, SnapshotItem, SnapshotSummary, read_snapshot};
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::TIMEOUT_FLAGS;
use kvorum_tests::rpc::Rpc;
use tonic::Status;

/// Takes a snapshot and checks the framing that etcd's clients rely on.
async fn save(rpc: &Rpc) -> Result<Bytes, Status> {
    let mut stream = rpc.open::<pb::SnapshotRequest>();
    stream.send(pb::SnapshotRequest {}).await;
    let mut file = BytesMut::new();
    let mut total = None;
    loop {
        let part = stream.next().await?;
        assert_eq!(part.header, None);
        assert_eq!(part.version, "3.6.0");
        assert!(part.blob.len() <= 32 << 10);

        let before = file.len() as u64;
        file.extend_from_slice(&part.blob);
        let total = *total.get_or_insert(part.remaining_bytes + part.blob.len() as u64);
        if before == total {
            assert_eq!((part.remaining_bytes, part.blob.len()), (0, 32));
            break;
        }

        assert_eq!(part.remaining_bytes, total - file.len() as u64);
    }

    let end = stream.next().await.expect_err("nothing follows the digest");
    assert_eq!(end.message(), "the server ended the stream");
    Ok(file.freeze())
}

/// Reads all items of a snapshot and verifies its checksum.
fn read(file: &[u8]) -> (SnapshotSummary, Vec<SnapshotItem>) {
    let mut items = Vec::new();
    let summary = read_snapshot(file, "snapshot", ChecksumPolicy::Required, |item| {
        items.push(item);
        Ok(())
    });
    (summary.expect("a valid snapshot"), items)
}

/// Runs etcdctl with generous timeouts, and returns its standard output.
pub(crate) fn etcdctl(program: &Path, args: &[&str]) -> String {
    run_tool(program, &[&TIMEOUT_FLAGS, args].concat())
}

/// Runs one of etcd's tools, which must succeed, and returns its standard output.
pub(crate) fn run_tool(program: &Path, args: &[&str]) -> String {
    let output = Command::new(program)
        .args(args)
        .output()
        .expect("the tool starts");
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{program:?} {args:?}: {printed}{errors}"
    );
    printed.into_owned()
}
