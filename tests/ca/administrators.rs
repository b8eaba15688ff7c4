//! Access to the CA service for each kind of client.

use kvorum_proto::{
    METHODS, Method,
    authpb::Permission,
    etcdserverpb as pb,
    kvorumpb::{
        AuditEvent, CertificateKind, RevokeCertificateRequest, RevokeCertificateResponse,
        TokenRevokeRequest, TokenRevokeResponse, revoke_certificate_request::Subject,
    },
};
use kvorum_tests::rpc::{Raw, Rpc};
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

use crate::in_process::InProcessMember;

fn calls() -> impl Iterator<Item = &'static Method> {
    let ours = |method: &&Method| method.service == "kvorumpb.Trust";
    METHODS.iter().filter(ours)
}

fn with(key: &'static str, value: &str) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    metadata.insert(key, MetadataValue::try_from(value).expect("a header value"));
    metadata
}

/// Calls an RPC with an empty message, which changes nothing. Returns the error text if the access rule rejects the
/// client.
async fn try_call(rpc: &Rpc, method: &Method, metadata: &MetadataMap) -> Result<(), String> {
    let result: Result<Raw, Status> = rpc.first(method, Raw::default(), metadata.clone()).await;
    match result {
        Err(status) if status.message().starts_with("kvorum: only administrators") => {
            assert_eq!(status.code(), Code::PermissionDenied);
            Err(status.message().to_owned())
        }
        Err(status) => {
            assert!(status.message().starts_with("kvorum: "), "{status}");
            Ok(())
        }
        Ok(_) => Ok(()),
    }
}

/// Asserts that every call is denied with an error that contains `part`.
async fn assert_all_denied(rpc: &Rpc, metadata: &MetadataMap, part: &str) {
    let mut count = 0;
    for method in calls() {
        let text = try_call(rpc, method, metadata)
            .await
            .expect_err(method.name);
        assert!(text.contains(part), "{}: {text}", method.name);
        assert!(text.contains("--cert"), "{text}");
        count += 1;
    }
    assert_eq!(count, 10);
}

async fn assert_all_allowed(rpc: &Rpc, metadata: &MetadataMap) {
    for method in calls().filter(|method| method.name != "RotateCa") {
        let result = try_call(rpc, method, metadata).await;
        result.unwrap_or_else(|text| panic!("{}: {text}", method.name));
    }
}

#[tokio::test]
async fn trust_service_requires_admin_certificate() {
    let cluster = InProcessMember::start().await;
    let anonymous = cluster.rpc(None).await;
    let no_metadata = MetadataMap::new();
    assert_all_denied(&anonymous, &no_metadata, "no client certificate").await;

    // Tokens are ignored while authentication is disabled.
    let token = with("token", "root");
    assert_all_denied(&anonymous, &token, "no client certificate").await;
    let client = cluster.client("root").await;
    let client = cluster.rpc(Some(&client)).await;
    assert_all_denied(
        &client,
        &no_metadata,
        "\"root\" is not an administrator certificate",
    )
    .await;

    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    assert_all_allowed(&admin, &no_metadata).await;
    let relayed = with("grpcgateway-accept", "*/*");
    assert_all_denied(&admin, &relayed, "through a gateway").await;
}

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

async fn log_in(rpc: &Rpc, name: &str) -> MetadataMap {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: name.to_owned(),
    };
    let result = rpc.with(&MetadataMap::new(), request).await;
    with("token", &result.expect("the password is correct").token)
}

#[tokio::test]
async fn root_role_is_admin_and_token_overrides_certificate() {
    let cluster = InProcessMember::start().await;
    let anonymous = cluster.rpc(None).await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    add_user(&admin, "root", "root").await;
    add_user(&admin, "ann", "reader").await;

    let no_metadata = MetadataMap::new();
    let enable = pb::AuthEnableRequest {};
    admin.with(&no_metadata, enable).await.expect("root exists");
    assert_all_denied(&anonymous, &no_metadata, "or log in as a user").await;

    let root = log_in(&anonymous, "root").await;
    let ann = log_in(&anonymous, "ann").await;
    assert_all_allowed(&anonymous, &root).await;
    assert_all_denied(&anonymous, &ann, "\"ann\" has neither the root role").await;

    // An administrator certificate does not need a matching user.
    assert_all_allowed(&admin, &no_metadata).await;

    // A token takes precedence, so a proxy does not lend its own privileges to forwarded calls.
    assert_all_denied(&admin, &ann, "\"ann\" has neither the root role").await;
    let bad = with("token", "aaaaaaaaaaaaaaaa.1");
    for method in calls() {
        let result: Result<Raw, _> = admin.first(method, Raw::default(), bad.clone()).await;
        let error = result.expect_err("a bad token");
        assert_eq!(error.message(), "etcdserver: invalid auth token");
    }

    // A client certificate of a user with the root role.
    let client = cluster.client("root").await;
    let client = cluster.rpc(Some(&client)).await;
    assert_all_allowed(&client, &no_metadata).await;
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
async fn audits_ca_and_auth_changes_without_secrets() {
    let cluster = InProcessMember::start().await;
    let no_metadata = MetadataMap::new();
    let boss = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&boss)).await;
    let client = cluster.client("mallory").await;
    let client = cluster.rpc(Some(&client)).await;
    let path = "/kvorumpb.Trust/Revoke";
    let revoke = || RevokeCertificateRequest {
        subject: Some(Subject::User("eve".into())),
    };
    let error: Result<RevokeCertificateResponse, _> =
        client.call_with(path, revoke(), no_metadata.clone()).await;
    error.expect_err("not an administrator");

    let done: Result<RevokeCertificateResponse, _> =
        admin.call_with(path, revoke(), no_metadata.clone()).await;
    done.expect("an administrator");
    let unknown = TokenRevokeRequest { id: "1".repeat(16) };
    let error: Result<TokenRevokeResponse, _> = admin
        .call_with("/kvorumpb.Trust/TokenRevoke", unknown, no_metadata.clone())
        .await;
    error.expect_err("there is no such token");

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
            line("certificate revoked", "user eve"),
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

#[tokio::test]
async fn rejects_revoking_user_root() {
    let cluster = InProcessMember::start().await;
    let admin = cluster.issue(CertificateKind::Admin, "root", 0).await;
    let rpc = cluster.rpc(Some(&admin)).await;
    let revoke = async |subject| {
        let request = RevokeCertificateRequest {
            subject: Some(subject),
        };
        let path = "/kvorumpb.Trust/Revoke";
        let result: Result<RevokeCertificateResponse, _> =
            rpc.call_with(path, request, MetadataMap::new()).await;
        result.map(drop)
    };
    let error = revoke(Subject::User("root".into())).await;
    let error = error.expect_err("no administrator could undo it");
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().contains("serial number"), "{error}");

    // A client that revokes its own certificate still receives the response.
    let own = Subject::Serial(admin.serial.clone().into());
    revoke(own)
        .await
        .expect("the response precedes the disconnect");
}
