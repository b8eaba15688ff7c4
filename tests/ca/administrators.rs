//! Who may manage users and roles in a cluster with a CA, and how that is audited.

use kvorum_proto::METHODS;
use kvorum_proto::authpb::Permission;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{AuditEvent, CertificateKind};
use kvorum_tests::rpc::{Raw, Rpc};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::in_process::InProcessMember;

/// Adds a user with `role`. The password equals the user name.
pub(crate) async fn add_user(rpc: &Rpc, name: &str, role: &str) {
    let user = name.to_owned();
    let role = role.to_owned();
    let no_metadata = MetadataMap::new();
    let add = pb::AuthUserAddRequest {
        name: user.clone(),
        password: user.clone(),
        ..Default::default()
    };
    rpc.with(&no_metadata, add).await.expect("a new user");

    if role != "root" {
        let name = role.clone();
        rpc.with(&no_metadata, pb::AuthRoleAddRequest { name })
            .await
            .expect("a new role");
    }

    let grant = pb::AuthUserGrantRoleRequest { user, role };
    rpc.with(&no_metadata, grant).await.expect("granted");
}

/// The root role administers the CA, so anyone who could grant it while authentication is disabled could take over the
/// CA.
#[tokio::test]
async fn auth_management_requires_admin_while_auth_is_disabled() {
    const OPEN: [&str; 6] = [
        "AuthStatus",
        "Authenticate",
        "UserGet",
        "UserList",
        "RoleGet",
        "RoleList",
    ];

    let cluster = InProcessMember::start().await;
    let no_metadata = MetadataMap::new();
    let anonymous = cluster.rpc(None).await;
    let client = cluster.client("mallory").await;
    let client = cluster.rpc(Some(&client)).await;
    let changes = METHODS
        .iter()
        .filter(|method| method.service == "etcdserverpb.Auth" && !OPEN.contains(&method.name));
    let mut count = 0;

    for method in changes {
        for (caller, part) in [
            (&anonymous, "no client certificate"),
            (&client, "\"mallory\" is not"),
        ] {
            let result: Result<Raw, Status> = caller
                .first(method, Raw::default(), no_metadata.clone())
                .await;
            let error = result.expect_err(method.name);
            assert_eq!(error.code(), Code::PermissionDenied, "{}", method.name);
            assert!(error.message().contains(part), "{}: {error}", method.name);
        }
        count += 1;
    }

    assert_eq!(count, 11);
    // As in etcd, keys are accessible to all clients until authentication is enabled.
    let get = pb::RangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    client
        .with(&no_metadata, get)
        .await
        .expect("authentication is disabled");
}

fn events(cluster: &InProcessMember) -> Vec<AuditEvent> {
    let console = cluster.handle.console();
    console.events(u64::MAX).cloned().collect()
}

/// Applies every kind of change to the user `ann` and the role `reader`, then deletes both.
async fn change_user_and_role(admin: &Rpc, no_metadata: &MetadataMap) {
    let user = || "ann".to_owned();
    let role = || "reader".to_owned();
    let change = pb::AuthUserChangePasswordRequest {
        name: user(),
        password: "hush-again".into(),
        ..Default::default()
    };
    admin
        .with(no_metadata, change)
        .await
        .expect("a new password");

    let add = pb::AuthRoleAddRequest { name: role() };
    admin.with(no_metadata, add).await.expect("a new role");
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: role(),
        perm: Some(Permission {
            key: "hush/".into(),
            ..Default::default()
        }),
    };
    admin.with(no_metadata, grant).await.expect("a permission");

    let grant = pb::AuthUserGrantRoleRequest {
        user: user(),
        role: role(),
    };
    admin
        .with(no_metadata, grant)
        .await
        .expect("the role exists");

    let revoke = pb::AuthUserRevokeRoleRequest {
        name: user(),
        role: role(),
    };
    admin
        .with(no_metadata, revoke)
        .await
        .expect("it was granted");

    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: role(),
        key: "hush/".into(),
        ..Default::default()
    };
    admin
        .with(no_metadata, revoke)
        .await
        .expect("it was granted");

    let delete = pb::AuthRoleDeleteRequest { role: role() };
    admin
        .with(no_metadata, delete)
        .await
        .expect("the role exists");
    let delete = pb::AuthUserDeleteRequest { name: user() };
    admin
        .with(no_metadata, delete)
        .await
        .expect("the user exists");
}

#[tokio::test]
async fn audits_auth_changes_without_secrets() {
    let cluster = InProcessMember::start().await;
    let no_metadata = MetadataMap::new();
    let boss = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&boss)).await;
    let add = pb::AuthUserAddRequest {
        name: "ann".into(),
        password: "hush-hush".into(),
        ..Default::default()
    };
    admin.with(&no_metadata, add).await.expect("a new user");
    change_user_and_role(&admin, &no_metadata).await;

    let audit_log: Vec<_> = events(&cluster)
        .into_iter()
        .map(|e| (e.actor, e.from, e.operation, e.result, e.detail))
        .collect();
    let line = |operation: &str, detail: &str| {
        let [actor, from, operation, ok, detail] =
            ["boss", "127.0.0.1", operation, "ok", detail].map(str::to_owned);
        (actor, from, operation, ok, detail)
    };

    assert_eq!(
        audit_log,
        [
            line("user deleted", "ann"),
            line("role deleted", "reader"),
            line("permission revoked", "reader"),
            line("role revoked", "reader from user ann"),
            line("role granted", "reader to user ann"),
            line("permission granted", "reader"),
            line("role added", "reader"),
            line("user password changed", "ann"),
            line("user added", "ann"),
        ]
    );
}

/// Wrong passwords slow down further attempts from the same address only.
#[tokio::test]
async fn rate_limits_wrong_passwords_per_address() {
    let cluster = InProcessMember::start().await;
    let no_metadata = MetadataMap::new();
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    add_user(&admin, "root", "root").await;

    let enable = pb::AuthEnableRequest {};
    admin.with(&no_metadata, enable).await.expect("root exists");
    let anonymous = cluster.rpc(None).await;
    let request = |password: &str| pb::AuthenticateRequest {
        name: "root".into(),
        password: password.into(),
    };
    let mut failures = 0;

    let error = loop {
        let error = anonymous.with(&no_metadata, request("guess")).await;
        let error = error.expect_err("a guess");
        if error.code() != Code::InvalidArgument {
            break error;
        }
        failures += 1;
    };
    assert_eq!(error.code(), Code::ResourceExhausted, "{error}");
    assert_eq!(error.message(), "etcdserver: too many requests");

    // The limit refills while bcrypt runs, so the exact count varies.
    assert!((20..60).contains(&failures), "{failures}");
    let other_address = Some("192.0.2.1".parse().expect("an address"));
    let password = String::from("root").into();
    let token = cluster
        .handle
        .auth()
        .authenticate(other_address, "root", password)
        .await;
    token.expect("another address is not limited");
}
