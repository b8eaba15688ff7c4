//! Permissions of every request of a running member with authentication enabled.

use std::sync::Arc;

use bytes::Buf as _;
use kvorum_core::MemberId;
use kvorum_member::{
    AuthInfo, Error, MemberHandle, MembershipError, Replacement, RequiredPermission, SnapshotError,
    WatchStream,
};
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::{etcdserverpb as pb, kvorumpb};
use kvorum_telemetry::ClientOrigin;
use pb::request_op::Request as Operation;
use prost::Message as _;

use super::Running;
use crate::running::add;

fn revoke(key: &str, end: &str) -> Op {
    Op::RoleRevokePermission(kvorumpb::RoleInterval {
        role: "r".into(),
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
    })
}

fn range(key: &str, end: &str, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        serializable,
        ..Default::default()
    }
}

fn read_txn(key: &str) -> pb::TxnRequest {
    let operation = Operation::RequestRange(range(key, "", false));
    pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(operation),
        }],
        ..Default::default()
    }
}

/// Returns the result of every request that requires the root role.
async fn root_only_requests(
    handle: &MemberHandle,
    caller: &AuthInfo,
) -> Vec<(&'static str, Option<Error>)> {
    let member = |result: Result<(), MembershipError>| match result {
        Err(MembershipError::Rejected(rejection)) => Some(rejection),
        _ => None,
    };
    let id = MemberId(5);
    let urls = ["http://127.0.0.1:9".to_owned()];
    let compact = pb::CompactionRequest {
        revision: 1,
        physical: false,
    };

    let raise = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate as i32,
        ..Default::default()
    };
    let replacement = Replacement {
        is_automatic: false,
        old: id,
        peer_urls: urls.to_vec(),
        attempt: 0,
    };

    let snapshot = match handle.maintenance().snapshot(caller, None).await {
        Err(SnapshotError::Rejected(rejection)) => Some(rejection),
        _ => None,
    };

    vec![
        ("compact", handle.compact(caller, compact).await.err()),
        (
            "alarm",
            handle.maintenance().alarm(caller, raise).await.err(),
        ),
        ("hash", handle.maintenance().hash(caller).await.err()),
        (
            "hash_kv",
            handle.maintenance().hash_kv(caller, 0).await.err(),
        ),
        (
            "defragment",
            handle.maintenance().defragment(caller).await.err(),
        ),
        ("snapshot", snapshot),
        (
            "move_leader",
            handle.cluster().move_leader(caller, id).await.err(),
        ),
        (
            "remove",
            handle.cluster().member_remove(caller, id).await.err(),
        ),
        (
            "promote",
            handle.cluster().member_promote(caller, id).await.err(),
        ),
        (
            "update",
            member(
                handle
                    .cluster()
                    .member_update(caller, id, &urls)
                    .await
                    .map(drop),
            ),
        ),
        (
            "replace",
            member(
                handle
                    .cluster()
                    .member_replace(caller, replacement)
                    .await
                    .map(drop),
            ),
        ),
        ("user_list", handle.auth().user_list(caller).await.err()),
        ("role_list", handle.auth().role_list(caller).await.err()),
        (
            "user_get",
            handle.auth().user_get(caller, "root").await.err(),
        ),
        ("role_get", handle.auth().role_get(caller, "x").await.err()),
        (
            "permit",
            handle
                .authorize(caller, &[RequiredPermission::RootRole])
                .err(),
        ),
        // Last, because it makes the caller's auth revision stale.
        ("auth", handle.auth().change(caller, add("v")).await.err()),
    ]
}

#[tokio::test]
async fn cluster_requests_require_root() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    for (caller, expected) in [
        (AuthInfo::anonymous(), Error::UserEmpty),
        (running.caller("u"), Error::PermissionDenied),
        (running.caller("x"), Error::UserNotFound),
        (AuthInfo::user("root", 1), Error::AuthOldRevision),
    ] {
        for (call, rejection) in root_only_requests(handle, &caller).await {
            assert_eq!(rejection, Some(expected), "{call} by {caller:?}");
        }
    }

    let auth_errors = [
        Error::UserEmpty,
        Error::PermissionDenied,
        Error::UserNotFound,
        Error::AuthOldRevision,
    ];

    for (call, rejection) in root_only_requests(handle, &running.caller("root")).await {
        let unknown = ["user_get", "role_get"].contains(&call);
        let auth_error = rejection.filter(|e| auth_errors.contains(e));
        assert!(
            auth_error.is_none() || unknown,
            "{call} by root: {rejection:?}"
        );
    }
}

#[tokio::test]
async fn enforces_key_permissions() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    let user = running.caller("u");
    let denied = Some(Error::PermissionDenied);
    for serializable in [false, true] {
        let read = |key, end| range(key, end, serializable);
        assert_eq!(handle.range(&user, read("r/a", "")).await.err(), None);
        assert_eq!(handle.range(&user, read("r/", "r0")).await.err(), None);

        for (key, end) in [("w/a", ""), ("r/", "\0"), ("secret", ""), ("a", "z")] {
            assert_eq!(handle.range(&user, read(key, end)).await.err(), denied);
            let result = handle
                .range_any_size(
                    &user,
                    read(key, end),
                    &mut handle.memory().client().reserve(),
                )
                .await;
            assert_eq!(result.err(), denied);
            let stream = handle.range_stream(&user, read(key, end), 1 << 10).await;
            assert_eq!(stream.err(), denied);
        }
    }

    assert_eq!(handle.txn(&user, read_txn("r/a")).await.err(), None);
    assert_eq!(handle.txn(&user, read_txn("w/a")).await.err(), denied);
    assert_eq!(
        handle
            .put(&user, pb::PutRequest::new("w/b", "v"))
            .await
            .err(),
        None
    );
    assert_eq!(
        handle
            .put(&user, pb::PutRequest::new("r/a", "v"))
            .await
            .err(),
        denied
    );
    assert_eq!(
        handle
            .put(&user, pb::PutRequest::new("w/b", "v").with_lease(7))
            .await
            .err(),
        denied
    );

    let anonymous = AuthInfo::anonymous();
    let empty = Some(Error::UserEmpty);
    let all = range("\0", "\0", true);
    assert_eq!(handle.range(&anonymous, all).await.err(), empty);
    assert_eq!(
        handle
            .put(&anonymous, pb::PutRequest::new("w/b", "v"))
            .await
            .err(),
        empty
    );

    let empty_txn = pb::TxnRequest::default();
    assert_eq!(handle.txn(&anonymous, empty_txn).await.err(), empty);
}

#[tokio::test]
async fn lease_and_list_requests_require_authentication() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    let user = running.caller("u");
    let anonymous = AuthInfo::anonymous();
    let denied = Some(Error::PermissionDenied);
    let empty = Some(Error::UserEmpty);
    let client = Arc::default();
    let keep = pb::LeaseKeepAliveRequest { id: 7 };
    let time_to_live = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let grant = pb::LeaseGrantRequest { id: 8, ttl: 100 };
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    assert_eq!(handle.lease_grant(&user, grant).await.err(), None);
    assert_eq!(
        handle.lease_keep_alive(&user, &client, keep).await.err(),
        denied
    );
    assert_eq!(
        handle.lease_time_to_live(&user, time_to_live).await.err(),
        None
    );
    assert_eq!(handle.lease_leases(&user).await.err(), None);
    assert_eq!(handle.lease_revoke(&user, revoke).await.err(), denied);
    assert_eq!(handle.cluster().member_list(&user, true).await.err(), None);
    assert!(handle.client_status(&user).is_ok());

    let list_alarms = pb::AlarmRequest::default();
    assert_eq!(
        handle.maintenance().alarm(&user, list_alarms).await.err(),
        None
    );
    assert_eq!(handle.lease_grant(&anonymous, grant).await.err(), empty);
    assert_eq!(
        handle
            .lease_keep_alive(&anonymous, &client, keep)
            .await
            .err(),
        empty
    );
    assert_eq!(
        handle
            .lease_time_to_live(&anonymous, time_to_live)
            .await
            .err(),
        empty
    );
    assert_eq!(handle.lease_leases(&anonymous).await.err(), empty);
    assert_eq!(handle.lease_revoke(&anonymous, revoke).await.err(), empty);
    assert_eq!(
        handle.cluster().member_list(&anonymous, false).await.err(),
        empty
    );
    assert_eq!(handle.client_status(&anonymous).err(), empty);
    assert_eq!(
        handle
            .maintenance()
            .alarm(&anonymous, list_alarms)
            .await
            .err(),
        empty
    );
}

#[tokio::test]
async fn user_can_read_own_roles() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    let user = running.caller("u");
    let response = handle.auth().user_get(&user, "u").await.expect("oneself");
    assert_eq!(response.roles, ["r"]);

    let response = handle
        .auth()
        .role_get(&user, "r")
        .await
        .expect("an own role");
    assert_eq!(response.perm.len(), 2);
    let root = running.caller("root");
    let users = handle.auth().user_list(&root).await.expect("by root").users;
    assert_eq!(users, ["root", "u"]);

    let status = handle.auth().status().await.expect("by anyone");
    assert!(status.enabled && status.auth_revision == handle.auth().store().revision());
}

fn create(key: &str, end: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    }
}

async fn next(stream: &mut WatchStream) -> pb::WatchResponse {
    let frame = stream.next().await.expect("the member runs");
    pb::WatchResponse::decode(frame.head.chain(frame.body)).expect("a valid response")
}

#[tokio::test]
async fn watch_requires_permission_for_its_lifetime() {
    let running = Running::with_users().await;
    let handle = &running.handle;
    let mut stream = handle.watch(ClientOrigin::default(), usize::MAX);
    let user = running.caller("u");
    for (caller, request, reason) in [
        (
            &user,
            create("r/", "\0"),
            "PermissionDenied desc = etcdserver: permission denied",
        ),
        (
            &user,
            create("secret", ""),
            "PermissionDenied desc = etcdserver: permission denied",
        ),
        (
            &AuthInfo::anonymous(),
            create("r/a", ""),
            "InvalidArgument desc = etcdserver: user name is empty",
        ),
        (
            &AuthInfo::user("u", 1),
            create("r/a", ""),
            "InvalidArgument desc = etcdserver: revision of auth store is old",
        ),
    ] {
        stream.request(caller, request);
        let rejection = next(&mut stream).await;
        let reason = format!("rpc error: code = {reason}");
        assert_eq!((rejection.watch_id, rejection.cancel_reason), (-1, reason));
        assert!(rejection.created && rejection.canceled);
    }

    stream.request_unauthenticated(Error::InvalidAuthToken, create("r/a", ""));
    let rejection = next(&mut stream).await;
    assert!(
        rejection
            .cancel_reason
            .ends_with("etcdserver: invalid auth token")
    );

    stream.request(&user, create("r/", "r0"));
    assert!(!next(&mut stream).await.canceled);

    // Unrelated changes do not cancel the watcher.
    running.change(add("v")).await;
    let internal = AuthInfo::internal();
    handle
        .put(&internal, pb::PutRequest::new("r/b", "v"))
        .await
        .expect("by the member");
    assert_eq!(next(&mut stream).await.events.len(), 1);

    // Events written after the permission was revoked are not delivered.
    running.change(revoke("r/", "r0")).await;
    handle
        .put(&internal, pb::PutRequest::new("r/c", "v"))
        .await
        .expect("by the member");

    let response = next(&mut stream).await;
    assert!(
        response.canceled && response.events.is_empty(),
        "{response:?}"
    );
    assert!(
        response
            .cancel_reason
            .ends_with("etcdserver: permission denied")
    );
    assert_eq!(handle.status().watchers, 0);
}

#[tokio::test]
async fn enabling_auth_cancels_anonymous_watch() {
    let running = Running::with_users().await;
    running.change(Op::Disable(kvorumpb::AuthDisable {})).await;
    let mut stream = running.handle.watch(ClientOrigin::default(), usize::MAX);
    stream.request(&AuthInfo::anonymous(), create("a", "z"));
    assert!(!next(&mut stream).await.canceled);

    running.change(Op::Enable(kvorumpb::AuthEnable {})).await;
    let response = next(&mut stream).await;
    assert!(response.canceled, "{response:?}");
    assert!(
        response
            .cancel_reason
            .ends_with("etcdserver: user name is empty")
    );
}

#[tokio::test]
async fn auth_state_survives_restart() {
    let mut running = Running::with_users().await;
    let before = running.handle.auth().store();
    for _ in 0..2 {
        running = running.restart().await;
        assert_eq!(running.handle.auth().store(), before);
        assert!(running.handle.auth().is_enabled());
        let anonymous = running
            .handle
            .put(&AuthInfo::anonymous(), pb::PutRequest::new("w/b", "v"))
            .await;
        assert_eq!(anonymous.err(), Some(Error::UserEmpty));
    }
}

#[tokio::test]
async fn token_is_not_issued_for_an_old_auth_revision() {
    let running = Running::with_users().await;
    let auth = running.handle.auth();

    let now = auth.store().revision();
    let issued = auth.issue_token("u", [3; 32], now).await;
    issued.expect("it is a user");
    let old = auth.issue_token("u", [3; 32], now - 1).await;
    assert_eq!(old.err(), Some(Error::AuthOldRevision));
}
