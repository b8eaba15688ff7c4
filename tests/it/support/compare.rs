//! Runs the same check against kvorum and etcd, and builds common requests.

use kvorum_tests::member::{Member, ServerKind};
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
pub(crate) use kvorum_tests::requests::{delete, get, op, put, range, txn};
use kvorum_tests::rpc::Rpc;
use tonic::{Code, Status};

/// Starts a kvorum in a directory of its own.
pub(crate) fn start_kvorum(name: &str, flags: &[&str]) -> Member {
    Member::plain(&TestDir::new(name)).flags(flags).started()
}

/// Starts an etcd in a directory of its own. Returns `None`, after reporting a skip, if it is not built.
pub(crate) fn start_reference(name: &str, flags: &[&str]) -> Option<Member> {
    let etcd = Member::etcd(&reference::etcd()?, &TestDir::new(name));
    Some(etcd.flag("--unsafe-no-fsync").flags(flags).started())
}

/// Starts a kvorum and an etcd, with flags that both support.
pub(crate) fn start_both(name: &str, flags: &[&str]) -> Vec<Member> {
    let etcd = start_reference(name, flags);
    std::iter::once(start_kvorum(name, flags))
        .chain(etcd)
        .collect()
}

/// Runs `check` against a fresh kvorum and a fresh etcd.
pub(crate) async fn on_both(name: &str, check: impl AsyncFn(&Rpc, ServerKind)) {
    on_both_with(&[], name, check).await;
}

/// Runs the check on both servers, with flags that both support.
pub(crate) async fn on_both_with(
    flags: &[&str],
    name: &str,
    check: impl AsyncFn(&Rpc, ServerKind),
) {
    let member = start_kvorum(name, flags);
    let rpc = member.rpc().await;
    check(&rpc, ServerKind::Kvorum).await;
    assert_serving(&rpc).await;
    drop(member);

    if let Some(etcd) = start_reference(name, flags) {
        check(&etcd.rpc().await, ServerKind::Etcd).await;
    }
}

/// Asserts that the server still serves writes and reads.
async fn assert_serving(rpc: &Rpc) {
    rpc.call(put("alive", "yes"))
        .await
        .expect("the server still accepts writes");
    let kvs = rpc
        .call(get("alive"))
        .await
        .expect("the server still serves reads")
        .kvs;
    assert_eq!(kvs.len(), 1);
}

/// Asserts that the call failed with this code and exactly this message.
pub(crate) fn assert_rejected<A: std::fmt::Debug>(
    response: Result<A, Status>,
    code: Code,
    text: &str,
) {
    let status = response.expect_err("the request is rejected");
    assert_eq!((status.code(), status.message()), (code, text));
}
