//! Revocation also applies to clients that authenticate with a password or token.

use std::time::Instant;

use kvorum_proto::{authpb, etcdserverpb as pb, kvorumpb::CertificateKind};
use kvorum_tests::access::{Denial, assert_denied, assert_denied_async};
use kvorum_tests::rpc::Rpc;
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

use super::revoked::open_watch;
use super::site::{InProcessMember, expect_end};

async fn log_in(rpc: &Rpc, name: &str) -> Result<MetadataMap, Status> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: name.to_owned(),
    };
    let token = rpc.with(&MetadataMap::new(), request).await?.token;
    let mut metadata = MetadataMap::new();
    metadata.insert("token", MetadataValue::try_from(token).expect("a header"));
    Ok(metadata)
}

/// Enables authentication with the user `root` and the given users, who have access to all keys.
async fn enable_auth(cluster: &InProcessMember, users: &[&str]) {
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let rpc = cluster.rpc(Some(&admin)).await;
    let no_metadata = MetadataMap::new();
    let role = |name: &str| pb::AuthRoleAddRequest { name: name.into() };
    rpc.with(&no_metadata, role("all")).await.expect("a role");

    let perm = authpb::Permission {
        perm_type: authpb::permission::Type::Readwrite.into(),
        key: "\0".into(),
        range_end: "\0".into(),
    };
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: "all".into(),
        perm: Some(perm),
    };
    rpc.with(&no_metadata, grant).await.expect("a permission");

    for (user, role) in users
        .iter()
        .map(|user| (*user, "all"))
        .chain([("root", "root")])
    {
        let add = pb::AuthUserAddRequest {
            name: user.into(),
            password: user.into(),
            ..Default::default()
        };
        rpc.with(&no_metadata, add).await.expect("a user");

        let grant = pb::AuthUserGrantRoleRequest {
            user: user.into(),
            role: role.into(),
        };
        rpc.with(&no_metadata, grant).await.expect("granted");
    }

    let enable = pb::AuthEnableRequest {};
    rpc.with(&no_metadata, enable).await.expect("root exists");
}

fn get() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn revoked_user_is_rejected_by_token_and_password() {
    let cluster = InProcessMember::start().await;
    let rpc = cluster.rpc(None).await;
    enable_auth(&cluster, &["ann", "bob"]).await;
    let ann = log_in(&rpc, "ann").await;
    let bob = log_in(&rpc, "bob").await;
    let ann = ann.expect("known");
    let bob = bob.expect("known");
    let mut ann_watch = open_watch(&rpc, ann.clone()).await;
    let mut bob_watch = open_watch(&rpc, bob.clone()).await;
    rpc.with(&ann, get()).await.expect("ann has permission");

    let start = Instant::now();
    cluster.revoke_user("ann").await;
    let error = rpc.with(&ann, get()).await.expect_err("revoked");
    assert_eq!(error.code(), Code::PermissionDenied);
    assert!(error.message().contains("this user was revoked"), "{error}");

    let error = expect_end("a watch", ann_watch.next())
        .await
        .expect_err("ended");
    assert_eq!(error.code(), Code::PermissionDenied);
    assert!(error.message().contains("this user was revoked"), "{error}");

    println!("a watch by token ended after {:?}", start.elapsed());
    let error = log_in(&rpc, "ann").await.expect_err("revoked");
    assert!(error.message().contains("this user was revoked"), "{error}");

    // With a wrong password, the error must not reveal that the user is revoked.
    let wrong = pb::AuthenticateRequest {
        name: "ann".into(),
        password: "wrong".into(),
    };
    let error = rpc
        .with(&MetadataMap::new(), wrong)
        .await
        .expect_err("wrong");
    assert!(error.message().contains("authentication failed"), "{error}");

    let put = pb::PutRequest::new("k", "");
    rpc.with(&bob, put).await.expect("bob has permission");
    let event = bob_watch.next().await.expect("bob's watch continues");
    assert_eq!(event.events.len(), 1);
}

#[tokio::test]
async fn token_does_not_bypass_revoked_certificate() {
    let cluster = InProcessMember::start().await;
    let credentials = cluster.client("ann").await;
    let rpc = cluster.rpc(Some(&credentials)).await;
    enable_auth(&cluster, &["bob"]).await;
    let bob = log_in(&rpc, "bob").await.expect("known");
    let mut watch = open_watch(&rpc, bob.clone()).await;
    cluster.revoke_certificate(&credentials).await;
    assert_denied_async(Denial::Certificate, async || {
        rpc.with_tls_alert(rpc.with(&bob, get())).await
    })
    .await;

    let ended = expect_end("a watch", watch.next()).await;
    assert_denied(Denial::Certificate, || ended.as_ref());
}
