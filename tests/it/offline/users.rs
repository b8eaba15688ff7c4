//! Users and roles in a snapshot: after a restore, the same passwords must give access to the same keys, and no one
//! else may have access.

use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_proto::{authpb, etcdserverpb as pb};
use kvorum_tests::process::{Server, ServerOptions, TestDir, start_etcd};
use kvorum_tests::reference;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::{connect, done, path};
use crate::auth::{add_user, log_in, switch_on, with_token};
use crate::support::compare::{get, put, refused};
use crate::support::rpc::Rpc;

/// A snapshot as it is streamed to whoever shows `metadata`.
async fn save(rpc: &Rpc, metadata: MetadataMap, file: &Path) {
    let mut stream = rpc.open_with::<pb::SnapshotRequest>(metadata);
    stream.send(pb::SnapshotRequest {}).await;
    stream.half_close();
    let mut bytes = Vec::new();

    // An etcd tells the end by the end of the stream only.
    while let Ok(part) = stream.next().await {
        bytes.extend_from_slice(&part.blob);
    }

    assert!(bytes.len() > 4096, "{} bytes came", bytes.len());
    std::fs::write(file, bytes).expect("the folder is writable");
}

async fn member_restored(dir: &TestDir, file: &Path) -> (Server, PathBuf) {
    let data_dir = dir.path().join("restored");
    done(&[
        "snapshot",
        "restore",
        path(file),
        "--data-dir",
        path(&data_dir),
    ]);

    let options = ServerOptions {
        data_dir: data_dir.clone(),
        ..ServerOptions::new(dir)
    };
    (options.start(), data_dir)
}

fn is_denied<T: std::fmt::Debug>(answer: Result<T, Status>) {
    refused(
        answer,
        Code::PermissionDenied,
        "etcdserver: permission denied",
    );
}

/// All that users and roles are, as root sees it.
async fn tables(rpc: &Rpc, root: &MetadataMap) -> Vec<String> {
    let mut all = Vec::new();
    let users = rpc.with(root, pb::AuthUserListRequest {}).await;
    for name in users.expect("root may").users {
        let request = pb::AuthUserGetRequest { name: name.clone() };
        let user = rpc.with(root, request).await.expect("root may");
        all.push(format!("user {name} {:?}", user.roles));
    }

    let roles = rpc.with(root, pb::AuthRoleListRequest {}).await;
    for role in roles.expect("root may").roles {
        let request = pb::AuthRoleGetRequest { role: role.clone() };
        let answer = rpc.with(root, request).await.expect("root may");
        all.push(format!("role {role} {:?}", answer.perm));
    }

    let status = rpc.with(root, pb::AuthStatusRequest {}).await;
    let status = status.expect("root may");
    all.push(format!(
        "status {} {}",
        status.enabled, status.auth_revision
    ));
    all
}

/// Users of every kind and keys of theirs: what root shows, what it sees of them, and a snapshot.
async fn with_users(dir: &TestDir, server: &Server) -> (MetadataMap, Vec<String>, PathBuf) {
    let rpc = connect(server).await;
    switch_on(&rpc).await;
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
        .expect("root may");
    rpc.with(&root, put("z", "hidden")).await.expect("root may");

    let before = tables(&rpc, &root).await;
    let file = dir.path().join("saved.db");
    save(&rpc, root.clone(), &file).await;
    (root, before, file)
}

/// Restores a snapshot and checks that the same users have access, with the same permissions.
async fn the_same_may_come_in(dir: &TestDir, server: &Server) {
    let (root, before, file) = with_users(dir, server).await;
    let (mut member, data_dir) = member_restored(dir, &file).await;
    for life in 0..2 {
        let rpc = connect(&member).await;
        refused(
            rpc.call(get("k1")).await,
            Code::InvalidArgument,
            "etcdserver: user name is empty",
        );

        let old = rpc.with(&root, get("k1")).await;
        refused(old, Code::Unauthenticated, "etcdserver: invalid auth token");
        let wrong = pb::AuthenticateRequest {
            name: "root".to_owned(),
            password: "wrong".to_owned(),
        };
        refused(
            rpc.call(wrong).await,
            Code::InvalidArgument,
            "etcdserver: authentication failed, invalid user ID or password",
        );

        let user = with_token(&log_in(&rpc, "user").await);
        let found = rpc.with(&user, get("k1")).await.expect("it has k to l");
        assert_eq!(found.kvs[0].value, "before");

        rpc.with(&user, put("k2", "after")).await.expect("the same");
        is_denied(rpc.with(&user, get("z")).await);
        is_denied(rpc.with(&user, put("z", "")).await);
        let many = with_token(&log_in(&rpc, "many").await);
        let found = rpc.with(&many, get("z")).await.expect("it has x and on");
        assert_eq!(found.kvs[0].value, "hidden");

        is_denied(rpc.with(&many, get("k1")).await);
        let stranger = with_token(&log_in(&rpc, "stranger").await);
        is_denied(rpc.with(&stranger, get("k1")).await);
        let again = with_token(&log_in(&rpc, "root").await);
        assert_eq!(tables(&rpc, &again).await, before);

        if life == 0 {
            // What was restored is as durable as anything else.
            member.kill();
            member = ServerOptions {
                data_dir: data_dir.clone(),
                ..ServerOptions::new(dir)
            }
            .start();
        }
    }

    let rpc = connect(&member).await;
    let root = with_token(&log_in(&rpc, "root").await);
    rpc.with(&root, pb::AuthDisableRequest {})
        .await
        .expect("root may");
    rpc.call(get("z")).await.expect("nobody is asked any more");
}

#[tokio::test]
async fn users_of_kvorum_come_back() {
    let dir = TestDir::new("restore-users");
    let member = ServerOptions::new(&dir).start();
    the_same_may_come_in(&dir, &member).await;
}

#[tokio::test]
async fn users_of_a_real_etcd_come_back() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    let dir = TestDir::new("restore-users-etcd");
    let server = start_etcd(&etcd, &dir, &["--unsafe-no-fsync"]);
    the_same_may_come_in(&dir, &server).await;
}

/// The other way: etcd's own tools take over users of kvorum.
#[tokio::test]
async fn users_of_kvorum_come_back_in_a_real_etcd() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let dir = TestDir::new("restore-users-into-etcd");
    let member = ServerOptions::new(&dir).start();
    let rpc = connect(&member).await;
    switch_on(&rpc).await;

    let root = with_token(&log_in(&rpc, "root").await);
    rpc.with(&root, put("k1", "before"))
        .await
        .expect("root may");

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

    let server = start_etcd(&etcd, &dir, &["--unsafe-no-fsync"]);
    let rpc = connect(&server).await;
    let user = with_token(&log_in(&rpc, "user").await);
    let found = rpc.with(&user, get("k1")).await.expect("it has k to l");
    assert_eq!(found.kvs[0].value, "before");
    is_denied(rpc.with(&user, get("z")).await);
}
