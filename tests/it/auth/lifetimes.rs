//! Token expiry, and cancellation of watches whose user has lost permission.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::rpc::{Duplex, Rpc};
use kvorum_tests::until::{WAIT_TIMEOUT, outlive_ttl};
use tonic::{Code, Status, metadata::MetadataMap};

use super::{AuthTestServer, ROOT, add_user, enable_auth, log_in, with_token};

async fn get(rpc: &Rpc, token: &str) -> Result<pb::RangeResponse, Status> {
    let range = pb::RangeRequest {
        key: b"k".as_slice().into(),
        ..Default::default()
    };
    rpc.with(&with_token(token), range).await
}

fn assert_invalid_token<T: std::fmt::Debug>(response: Result<T, Status>) {
    let status = response.expect_err("the token is invalid");
    assert_eq!(status.code(), Code::Unauthenticated);
    assert_eq!(status.message(), "etcdserver: invalid auth token");
}

#[tokio::test]
async fn auth_changes_invalidate_tokens() {
    let member = AuthTestServer::start("auth-tokens", &[]);
    let rpc = member.certified("").await;
    enable_auth(&rpc).await;
    let root = with_token(&log_in(&rpc, ROOT).await);
    let first = log_in(&rpc, "user").await;
    let second = log_in(&rpc, "user").await;
    assert_ne!(first, second);

    get(&rpc, &first).await.expect("both tokens are valid");
    get(&rpc, &second).await.expect("both tokens are valid");
    let change = pb::AuthUserChangePasswordRequest {
        name: "user".to_owned(),
        password: "user".to_owned(),
        ..Default::default()
    };
    rpc.with(&root, change).await.expect("root has permission");
    assert_invalid_token(get(&rpc, &first).await);
    assert_invalid_token(get(&rpc, &second).await);

    let third = log_in(&rpc, "user").await;
    get(&rpc, &third).await.expect("the new token is valid");
    let delete = pb::AuthUserDeleteRequest {
        name: "user".to_owned(),
    };
    rpc.with(&root, delete).await.expect("root has permission");
    assert_invalid_token(get(&rpc, &third).await);

    rpc.with(&root, pb::AuthDisableRequest {})
        .await
        .expect("root has permission");

    // Tokens are ignored while auth is disabled.
    get(&rpc, "whatever").await.expect("the token is ignored");
    rpc.with(&MetadataMap::new(), pb::AuthEnableRequest {})
        .await
        .expect("root exists");
    assert_invalid_token(rpc.with(&root, pb::AuthStatusRequest {}).await);
}

#[tokio::test]
async fn unused_token_expires() {
    let member = AuthTestServer::start("auth-ttl", &["--auth-token-ttl=1"]);
    let rpc = member.certified("").await;
    enable_auth(&rpc).await;
    let unused = log_in(&rpc, "user").await;

    outlive_ttl(
        Duration::from_secs(1),
        async || log_in(&rpc, "user").await,
        async |used| get(&rpc, used).await.map(drop),
    )
    .await;

    assert_invalid_token(get(&rpc, &unused).await);
}

async fn watch(rpc: &Rpc, metadata: MetadataMap) -> Duplex<pb::WatchRequest> {
    let mut watch = rpc.open_with::<pb::WatchRequest>(metadata);
    let create = pb::WatchCreateRequest {
        key: b"k".as_slice().into(),
        ..Default::default()
    };
    watch.create(create).await;
    let created = watch.next().await.expect("a response");
    assert!(created.created && !created.canceled, "{created:?}");
    watch
}

/// Asserts that the server cancels the watch, without any event on its keys.
async fn assert_canceled(mut watch: Duplex<pb::WatchRequest>, reason: &str) {
    let response = tokio::time::timeout(WAIT_TIMEOUT, watch.next())
        .await
        .expect("the watch is canceled")
        .expect("a response");
    assert!(
        response.canceled && response.events.is_empty(),
        "{response:?}"
    );
    assert_eq!(response.cancel_reason, reason);
}

const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

#[tokio::test]
async fn watch_is_canceled_on_permission_loss() {
    let member = AuthTestServer::start("auth-watches", &[]);
    let rpc = member.certified("").await;
    let early = watch(&rpc, MetadataMap::new()).await;
    enable_auth(&rpc).await;

    let empty = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    assert_canceled(early, empty).await;

    let root = with_token(&log_in(&rpc, ROOT).await);
    add_user(&rpc, &root, "other", &[("k", "")]).await;
    let root_watch = watch(&rpc, root.clone()).await;
    let user_watch = watch(&rpc, with_token(&log_in(&rpc, "user").await)).await;
    let other_watch = watch(&rpc, with_token(&log_in(&rpc, "other").await)).await;
    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: "user".to_owned(),
        key: b"k".as_slice().into(),
        range_end: b"l".as_slice().into(),
    };
    rpc.with(&root, revoke).await.expect("root has permission");
    assert_canceled(user_watch, DENIED).await;

    let delete = pb::AuthUserDeleteRequest {
        name: "other".to_owned(),
    };
    rpc.with(&root, delete).await.expect("root has permission");
    assert_canceled(other_watch, DENIED).await;

    // A user who still has permission keeps receiving events.
    let mut root_watch = root_watch;
    let put = pb::PutRequest::new(b"k".as_slice(), "");
    rpc.with(&root, put).await.expect("root has permission");
    assert_eq!(root_watch.next().await.expect("an event").events.len(), 1);
}

/// Streams are long-lived, so the token is checked each time a watch is created.
#[tokio::test]
async fn stream_rechecks_token_for_each_watch() {
    let member = AuthTestServer::start("auth-streams", &[]);
    let rpc = member.certified("").await;
    enable_auth(&rpc).await;
    let token = with_token(&log_in(&rpc, "user").await);
    let mut stream = watch(&rpc, token).await;
    let root = with_token(&log_in(&rpc, ROOT).await);
    add_user(&rpc, &root, "newcomer", &[]).await;

    let create = pb::WatchCreateRequest {
        key: b"k2".as_slice().into(),
        ..Default::default()
    };
    stream.create(create.clone()).await;

    let created = stream.next().await.expect("a response");
    assert!(created.created && !created.canceled, "{created:?}");
    let change = pb::AuthUserChangePasswordRequest {
        name: "user".to_owned(),
        password: "user".to_owned(),
        ..Default::default()
    };
    rpc.with(&root, change).await.expect("root has permission");
    stream.create(create).await;

    let rejected = stream.next().await.expect("a response");
    assert!(rejected.created && rejected.canceled, "{rejected:?}");
    assert_eq!(rejected.watch_id, -1);

    let invalid = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    assert_eq!(rejected.cancel_reason, invalid);
}
