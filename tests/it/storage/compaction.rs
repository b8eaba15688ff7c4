//! Automatic compaction of the history.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::{ServerOptions, TestDir};

use crate::support::compare::{get, put};
use crate::support::rpc::Rpc;
use crate::support::until::until_async;

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

#[tokio::test]
async fn history_older_than_the_period_goes_by_itself_and_newer_one_stays() {
    let dir = TestDir::new("auto-compaction");
    let member = ServerOptions::new(&dir)
        .flag("--auto-compaction-retention=2s")
        .start();
    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    let old = rpc.call(put("k", "old")).await.expect("put").header;
    let old = old.expect("header").revision;
    let mut newest = old;

    // The clock decides, and it is only waited for.
    until_async(async || {
        let header = rpc.call(put("k", "new")).await.expect("put").header;
        newest = newest.max(header.expect("header").revision);
        let at_old = pb::RangeRequest {
            revision: old,
            ..get("k")
        };
        match rpc.call(at_old).await {
            Err(status) if status.message() == COMPACTED => Ok(()),
            other => Err(other),
        }
    })
    .await;

    let recent = pb::RangeRequest {
        revision: newest - 1,
        ..get("k")
    };
    assert_eq!(rpc.call(recent).await.expect("is kept").count, 1);
    member.wait_log(|line| line.contains("finished scheduled compaction"));
}
