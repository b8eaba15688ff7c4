//! Automatic compaction of the history.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until_async;

use crate::support::compare::{get, put};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

#[tokio::test]
async fn periodic_compaction_keeps_recent_history() {
    let dir = TestDir::new("auto-compaction");
    let member = Member::plain(&dir)
        .flag("--auto-compaction-retention=2s")
        .started();
    let rpc = member.rpc().await;
    let old = rpc
        .call(put("k", "old"))
        .await
        .expect("put")
        .header
        .expect("header")
        .revision;
    let mut latest = old;

    // Keep writing until the old revision is compacted.
    until_async(async || {
        let header = rpc.call(put("k", "new")).await.expect("put").header;
        latest = latest.max(header.expect("header").revision);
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
        revision: latest - 1,
        ..get("k")
    };
    assert_eq!(
        rpc.call(recent)
            .await
            .expect("recent history is kept")
            .count,
        1
    );
    member.wait_log(|line| line.contains("finished scheduled compaction"));
}
