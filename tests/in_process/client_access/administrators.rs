//! Administration of a cluster with a CA through etcd's API, and how it is audited.

use kvorum_proto::authpb::{Permission, permission};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{AuditEvent, CertificateKind};
use kvorum_tests::rpc::Rpc;
use tonic::Code;
use tonic::metadata::MetadataMap;

use super::site::InProcessMember;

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

/// Adds a user, and a role of the same name with access to all keys.
pub(crate) async fn add_application(rpc: &Rpc, name: &str) {
    add_user(rpc, name, name).await;
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: name.to_owned(),
        perm: Some(Permission {
            perm_type: permission::Type::Readwrite.into(),
            key: "\0".into(),
            range_end: "\0".into(),
        }),
    };
    rpc.call(grant).await.expect("the role exists");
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
        let error = anonymous
            .with(&no_metadata, request("guess"))
            .await
            .expect_err("a guess");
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

#[tokio::test]
async fn audits_alarm_changes_but_not_listings() {
    use pb::alarm_request::AlarmAction;

    let cluster = InProcessMember::start().await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    for action in [
        AlarmAction::Activate,
        AlarmAction::Get,
        AlarmAction::Deactivate,
    ] {
        let request = pb::AlarmRequest {
            action: action.into(),
            member_id: 0xab,
            alarm: pb::AlarmType::Corrupt.into(),
        };
        admin.call(request).await.expect("an administrator");
    }

    let records: Vec<_> = events(&cluster)
        .into_iter()
        .map(|event| format!("{}: {}, {}", event.actor, event.operation, event.detail))
        .collect();
    assert_eq!(
        records,
        [
            "boss: alarm cleared, CORRUPT of member ab",
            "boss: alarm raised, CORRUPT of member ab"
        ]
    );
}
