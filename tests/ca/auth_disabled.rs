//! All RPCs while authentication is disabled, on a member with a cluster CA. Calls that concern the CA, or could lead
//! to access to it, need an administrator; all others are open, as in etcd.

use std::time::Duration;

use kvorum_proto::{METHODS, Method, authpb, etcdserverpb as pb, kvorumpb::CertificateKind};
use kvorum_tests::rpc::{Raw, Rpc};
use tonic::{Code, Status, metadata::MetadataMap};

use crate::administrators::add_user;
use crate::in_process::InProcessMember;

/// A call that blocks for this long counts as admitted. Calls that are expected to be denied have no time limit.
const BLOCKING_TIMEOUT: Duration = Duration::from_millis(300);

/// Deliberately duplicates the server's access table, which is under test.
fn is_for_administrators(method: &Method) -> bool {
    const READ_ONLY: [&str; 6] = [
        "AuthStatus",
        "Authenticate",
        "UserGet",
        "UserList",
        "RoleGet",
        "RoleList",
    ];
    method.service == "etcdserverpb.Auth" && !READ_ONLY.contains(&method.name)
}

/// Returns `true` if the access rule rejects the call. The message is empty, so admitted calls fail for other reasons.
async fn is_denied(rpc: &Rpc, method: &Method) -> bool {
    let call = rpc.first(method, Raw::default(), MetadataMap::new());
    let result: Result<Raw, Status> = if is_for_administrators(method) {
        call.await
    } else {
        match tokio::time::timeout(BLOCKING_TIMEOUT, call).await {
            Ok(result) => result,
            Err(_) => return false,
        }
    };
    match result {
        Err(status) if status.message().starts_with("kvorum: only administrators") => {
            assert_eq!(status.code(), Code::PermissionDenied, "{}", method.path());
            true
        }
        Err(status) => {
            let denied = status.message() == "etcdserver: permission denied";
            assert!(!denied, "{}: {status}", method.path());
            false
        }
        Ok(_) => false,
    }
}

#[tokio::test]
async fn only_auth_management_is_restricted() {
    let cluster = InProcessMember::start().await;
    let anonymous = cluster.rpc(None).await;
    let client = cluster.client("app").await;
    let client = cluster.rpc(Some(&client)).await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    let mut mismatches = Vec::new();

    for method in METHODS {
        for (actor, rpc, is_admin) in [
            ("an anonymous client", &anonymous, false),
            ("a client", &client, false),
            ("an administrator", &admin, true),
        ] {
            let expected = is_for_administrators(method) && !is_admin;
            if is_denied(rpc, method).await != expected {
                let path = method.path();
                mismatches.push(format!("{path} as {actor}: expected denied = {expected}"));
            }
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    println!(
        "authentication disabled: {} calls as 3 callers",
        METHODS.len()
    );
}

/// As in etcd, a watch created before authentication was enabled continues under the client certificate's user.
#[tokio::test]
async fn watch_survives_auth_enable_if_permitted() {
    let cluster = InProcessMember::start().await;
    let admin = cluster.issue(CertificateKind::Admin, "root", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    let no_metadata = MetadataMap::new();
    for name in ["root", "app", "stranger"] {
        add_user(&admin, name, name).await;
    }

    let permission = authpb::Permission {
        perm_type: authpb::permission::Type::Read.into(),
        key: "k".into(),
        ..Default::default()
    };
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: "app".into(),
        perm: Some(permission),
    };
    admin
        .with(&no_metadata, grant)
        .await
        .expect("the role exists");

    let mut watches = Vec::new();
    for name in ["app", "stranger"] {
        let rpc = cluster.rpc(Some(&cluster.client(name).await)).await;
        let mut watch = rpc.open::<pb::WatchRequest>();
        let create = pb::WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        };
        watch.create(create).await;
        assert!(watch.next().await.expect("a response").created);
        watches.push((rpc, watch));
    }

    let enable = pb::AuthEnableRequest {};
    admin.with(&no_metadata, enable).await.expect("root exists");
    let put = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    admin
        .with(&no_metadata, put)
        .await
        .expect("root has permission");

    let mut first = Vec::new();
    for (_, watch) in &mut watches {
        let response = watch.next().await.expect("a response");
        first.push((response.events.len(), response.canceled));
    }

    assert_eq!(first, [(1, false), (0, true)]);
}
