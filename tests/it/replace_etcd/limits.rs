//! Limits that ordinary clients must not notice.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tonic::Code;

use super::link_as_etcd;
use crate::support::compare::put;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier"]
async fn serves_20k_concurrent_puts() {
    let dir = TestDir::new("burst");
    let server = Member::etcd(&link_as_etcd(&dir), &dir).started();
    let rpc = server.rpc().await;

    // The calls pile up in the socket and in the client.
    server.process().signal(Signal::STOP);
    let mut calls = JoinSet::new();
    for number in 0..20_000 {
        let rpc = rpc.clone();
        calls.spawn(async move { rpc.call(put(&number.to_string(), "value")).await.err() });
    }

    server.process().signal(Signal::CONT);

    let errors: Vec<_> = calls.join_all().await.into_iter().flatten().collect();
    assert!(
        errors.is_empty(),
        "{} failed: {:?}",
        errors.len(),
        errors.first()
    );
}

#[tokio::test]
async fn wrong_password_does_not_throttle_correct_one() {
    let dir = TestDir::new("old-password");
    let server = Member::etcd(&link_as_etcd(&dir), &dir)
        .flag("--bcrypt-cost=4")
        .started();
    let rpc = server.rpc().await;
    let name = "root".to_owned();
    let password = "right".to_owned();
    let user = pb::AuthUserAddRequest {
        name: name.clone(),
        password,
        ..Default::default()
    };
    rpc.call(user).await.expect("user add");

    let user = name.clone();
    let role = name.clone();
    rpc.call(pb::AuthUserGrantRoleRequest { user, role })
        .await
        .expect("grant");
    rpc.call(pb::AuthEnableRequest {}).await.expect("enable");

    let login = async |password: &str| {
        let name = name.clone();
        let password = password.to_owned();
        rpc.call(pb::AuthenticateRequest { name, password }).await
    };
    let mut codes = Vec::new();
    for _ in 0..60 {
        codes.push(login("old").await.expect_err("wrong").code());
        login("right").await.expect("not throttled");
    }

    assert!(codes.contains(&Code::ResourceExhausted), "{codes:?}");
    assert!(
        rpc.call(pb::AuthStatusRequest {})
            .await
            .expect("needs no user")
            .enabled
    );
}
