//! Users and roles in a snapshot: after a restore, the same passwords must give access to the same keys, and no one
//! else may have access.

use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_proto::{authpb, etcdserverpb as pb};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::{path, run_ok};
use crate::auth::{add_user, enable_auth, log_in, with_token};
use crate::support::compare::{assert_rejected, get, put};

/// Saves a snapshot, authenticating with `metadata`.
async fn save(rpc: &Rpc, metadata: MetadataMap, file: &Path) {
    let mut stream = rpc.open_with::<pb::SnapshotRequest>(metadata);
    stream.send(pb::SnapshotRequest {}).await;
    stream.half_close();
    let mut bytes = Vec::new();

    // etcd signals the end of the snapshot only by closing the stream.
    while let Ok(part) = stream.next().await {
        bytes.extend_from_slice(&part.blob);
    }

    assert!(bytes.len() > 4096, "received only {} bytes", bytes.len());
    std::fs::write(file, bytes).expect("the test directory is writable");
}

async fn start_restored(dir: &TestDir, file: &Path) -> Member {
    let data_dir = dir.path().join("restored");
    run_ok(&super::restore_args(file, &data_dir));

    Member::plain(dir).in_dir(data_dir).started()
}

fn assert_denied<T: std::fmt::Debug>(response: Result<T, Status>) {
    assert_rejected(
        response,
        Code::PermissionDenied,
        "etcdserver: permission denied",
    );
}

/// Returns all users, roles and the auth status as text.
async fn dump_auth(rpc: &Rpc, root: &MetadataMap) -> Vec<String> {
    let mut all = Vec::new();
    let users = rpc.with(root, pb::AuthUserListRequest {}).await;
    for name in users.expect("root has permission").users {
        let request = pb::AuthUserGetRequest { name: name.clone() };
        let user = rpc.with(root, request).await.expect("root has permission");
        all.push(format!("user {name} {:?}", user.roles));
    }

    let roles = rpc.with(root, pb::AuthRoleListRequest {}).await;
    for role in roles.expect("root has permission").roles {
        let request = pb::AuthRoleGetRequest { role: role.clone() };
        let response = rpc.with(root, request).await.expect("root has permission");
        all.push(format!("role {role} {:?}", response.perm));
    }

    let status = rpc
        .with(root, pb::AuthStatusRequest {})
        .await
        .expect("root has permission");
    all.push(format!(
        "status {} {}",
        status.enabled, status.auth_revision
    ));
    all
}

/// Creates users of every kind and some keys. Returns root's token, the auth dump, and the path of a snapshot.
async fn with_users(dir: &TestDir, server: &Member) -> (MetadataMap, Vec<String>, PathBuf) {
    let rpc = server.rpc().await;
    enable_auth(&rpc).await;
    let root = with_token(&log_in(&rpc, "root").await);
    let cn_only = pb::AuthUserAddRequest {
        name: "certified".to_owned(),
        options: Some(authpb::UserAddOptions { no_password: true }),
        ..Default::default()
    };
    rpc.with(&root, cn_only).await.expect("a new user");
    add_user(&rpc, &root, "many", &[("a", "b"), ("x", "\0")]).await;
    rpc.with(&root, put("k1", "before"))
        .await
        .expect("root has permission");
    rpc.with(&root, put("z", "hidden"))
        .await
        .expect("root has permission");

    let before = dump_auth(&rpc, &root).await;
    let file = dir.path().join("saved.db");
    save(&rpc, root.clone(), &file).await;
    (root, before, file)
}

/// Restores a snapshot and checks that the same users have access, with the same permissions.
async fn assert_access_is_restored(dir: &TestDir, server: &Member) {
    let (root, before, file) = with_users(dir, server).await;
    let mut member = start_restored(dir, &file).await;
    for run in 0..2 {
        let rpc = member.rpc().await;
        assert_rejected(
            rpc.call(get("k1")).await,
            Code::InvalidArgument,
            "etcdserver: user name is empty",
        );

        let old = rpc.with(&root, get("k1")).await;
        assert_rejected(old, Code::Unauthenticated, "etcdserver: invalid auth token");
        let wrong = pb::AuthenticateRequest {
            name: "root".to_owned(),
            password: "wrong".to_owned(),
        };
        assert_rejected(
            rpc.call(wrong).await,
            Code::InvalidArgument,
            "etcdserver: authentication failed, invalid user ID or password",
        );

        let user = with_token(&log_in(&rpc, "user").await);
        let found = rpc
            .with(&user, get("k1"))
            .await
            .expect("the user can read [k, l)");
        assert_eq!(found.kvs[0].value, "before");

        rpc.with(&user, put("k2", "after"))
            .await
            .expect("the user can write [k, l)");
        assert_denied(rpc.with(&user, get("z")).await);
        assert_denied(rpc.with(&user, put("z", "")).await);
        let many = with_token(&log_in(&rpc, "many").await);
        let found = rpc
            .with(&many, get("z"))
            .await
            .expect("the user can read from x on");
        assert_eq!(found.kvs[0].value, "hidden");

        assert_denied(rpc.with(&many, get("k1")).await);
        let unprivileged = with_token(&log_in(&rpc, "stranger").await);
        assert_denied(rpc.with(&unprivileged, get("k1")).await);
        let new_root = with_token(&log_in(&rpc, "root").await);
        assert_eq!(dump_auth(&rpc, &new_root).await, before);

        if run == 0 {
            // The restored data survives a crash.
            member.kill();
            member.start();
        }
    }

    let rpc = member.rpc().await;
    let root = with_token(&log_in(&rpc, "root").await);
    rpc.with(&root, pb::AuthDisableRequest {})
        .await
        .expect("root has permission");
    rpc.call(get("z")).await.expect("auth is disabled");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restores_users_from_kvorum_snapshot() {
    let dir = TestDir::new("restore-users");
    let member = Member::plain(&dir).started();
    assert_access_is_restored(&dir, &member).await;
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restores_users_from_etcd_snapshot() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    let dir = TestDir::new("restore-users-etcd");
    let server = Member::etcd(&etcd, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    assert_access_is_restored(&dir, &server).await;
}

#[tokio::test]
async fn etcd_restores_users_from_kvorum_snapshot() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let dir = TestDir::new("restore-users-into-etcd");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    enable_auth(&rpc).await;

    let root = with_token(&log_in(&rpc, "root").await);
    rpc.with(&root, put("k1", "before"))
        .await
        .expect("root has permission");

    let file = dir.path().join("saved.db");
    save(&rpc, root, &file).await;
    drop(member);
    let restored = Command::new(etcdutl)
        .args(["snapshot", "restore", path(&file), "--name", "default"])
        .arg("--data-dir")
        .arg(dir.path().join("etcd"))
        .output()
        .expect("etcdutl starts");
    assert!(
        restored.status.success(),
        "{}",
        String::from_utf8_lossy(&restored.stderr)
    );

    let server = Member::etcd(&etcd, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    let rpc = server.rpc().await;
    let user = with_token(&log_in(&rpc, "user").await);
    let found = rpc
        .with(&user, get("k1"))
        .await
        .expect("the user can read [k, l)");
    assert_eq!(found.kvs[0].value, "before");
    assert_denied(rpc.with(&user, get("z")).await);
}
