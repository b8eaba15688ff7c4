//! Tokens in a cluster of three members: as in etcd, a token from one member is valid on all.

use std::{path::Path, process::Command};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until_async;
use tonic::{Code, Status, metadata::MetadataMap};

use super::{ROOT, add_user, enable_auth, log_in, with_token};
use crate::support::compare::{assert_rejected, get, put};

fn assert_invalid_token<T: std::fmt::Debug>(response: Result<T, Status>) {
    let text = "etcdserver: invalid auth token";
    assert_rejected(response, Code::Unauthenticated, text);
}

async fn connect_all(cluster: &Cluster) -> Vec<Rpc> {
    let mut all = Vec::new();
    for index in cluster.running() {
        all.push(cluster.rpc(index).await);
    }
    all
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn simple_token_is_valid_on_all_members() {
    let mut cluster = Cluster::start_with("auth-several", 3, &["--bcrypt-cost", "4"]);
    cluster.wait_converged().await;
    let all = connect_all(&cluster).await;
    enable_auth(&all[0]).await;

    for from in 0..3 {
        // Use the token immediately: a lagging member waits until it has applied the login.
        for (to, rpc) in all.iter().enumerate() {
            let token = with_token(&log_in(&all[from], "user").await);
            let key = format!("k-{from}-{to}");
            rpc.with(&token, put(&key, ""))
                .await
                .expect("the token is valid");
            assert_rejected(
                rpc.with(&token, get("z")).await,
                Code::PermissionDenied,
                "etcdserver: permission denied",
            );
        }
    }

    let token = with_token(&log_in(&all[0], "user").await);
    let root = with_token(&log_in(&all[1], ROOT).await);
    let change = pb::AuthUserChangePasswordRequest {
        name: "user".to_owned(),
        password: "user".to_owned(),
        ..Default::default()
    };
    all[2]
        .with(&root, change)
        .await
        .expect("root has permission");

    for rpc in &all {
        // Wait for a write through this member, so that it has applied the password change. Until then it may report a
        // stale auth revision, on which clients retry.
        until_async(async || rpc.with(&root, put("z", "")).await).await;
        assert_invalid_token(rpc.with(&token, get("k")).await);
    }

    check_restarts(&mut cluster).await;
}

/// As in etcd, a restarted member may have lost tokens. It must never attribute a token to another user, and must
/// accept new logins from any member.
async fn check_restarts(cluster: &mut Cluster) {
    let rpc = cluster.rpc(0).await;
    let token = log_in(&rpc, "user").await;
    for kill in [false, true] {
        if kill {
            cluster.kill(2)
        } else {
            cluster.stop(2)
        }

        let interim_token = with_token(&log_in(&rpc, "user").await);
        rpc.with(&interim_token, put("k", "meanwhile"))
            .await
            .expect("two of three are a quorum");
        cluster.restart(2);

        let restarted = cluster.rpc(2).await;
        match restarted.with(&with_token(&token), get("z")).await {
            Err(status) if status.code() == Code::PermissionDenied => {}
            response => assert_invalid_token(response),
        }

        // The member learns the tokens issued during its downtime from its peers.
        let found = until_async(async || restarted.with(&interim_token, get("k")).await);
        assert_eq!(found.await.kvs[0].value, "meanwhile");

        let new_token = with_token(&log_in(&restarted, "user").await);
        for rpc in connect_all(cluster).await {
            rpc.with(&new_token, get("k"))
                .await
                .expect("the token is valid");
        }
    }
}

/// A member that catches up by a snapshot never applies the entries that changed users and revoked tokens.
#[tokio::test]
async fn snapshot_updates_users_and_revokes_tokens() {
    let cluster = Cluster::start_with("auth-snapshot", 3, &["--bcrypt-cost", "4"]);
    let leader = cluster.wait_converged().await;
    let (lagging, successor) = ((leader + 1) % 3, (leader + 2) % 3);
    let target_id = cluster.status(successor).await.id;
    let all = connect_all(&cluster).await;
    enable_auth(&all[leader]).await;

    let root = with_token(&log_in(&all[leader], ROOT).await);
    let token = with_token(&log_in(&all[lagging], "user").await);
    let found = all[lagging].with(&token, get("k")).await;
    found.expect("the token is valid");

    cluster.net.isolate(lagging, [leader, successor]);
    add_user(&all[leader], &root, "late", &[("k", "l")]).await;
    let delete = pb::AuthUserDeleteRequest {
        name: "user".to_owned(),
    };
    all[leader].with(&root, delete).await.expect("a user");

    // Only a leader keeps its log for an absent peer. A follower releases its full segments after a flush.
    let mut revision = 0;
    for _ in 0..8 {
        let written = all[leader]
            .with(&root, put("z", &"v".repeat(1 << 20)))
            .await;
        revision = written.expect("put").header.expect("header").revision;
    }
    let flush = pb::CompactionRequest {
        revision,
        physical: true,
    };
    all[successor].with(&root, flush).await.expect("compaction");
    let transfer = all[leader].with(&root, pb::MoveLeaderRequest { target_id });
    transfer.await.expect("the successor has all entries");

    // The blocked connections still hold megabytes of entries, which would arrive late.
    cluster.net.reset(lagging, leader);
    cluster.net.heal();
    cluster.members[lagging].wait_log(|line| line.contains("installed a snapshot from a peer"));

    assert_invalid_token(all[lagging].with(&token, get("k")).await);
    let late = with_token(&log_in(&all[successor], "late").await);
    let found = all[lagging].with(&late, get("k")).await;
    found.expect("the member knows the new user");
}

/// Generates an RSA key pair. Returns `None` if openssl is not installed.
fn key_pair(dir: &Path) -> Option<[String; 2]> {
    let openssl = program_or_skip("openssl")?;
    let file = |name: &str| dir.join(name).to_string_lossy().into_owned();
    let files = [file("jwt.key"), file("jwt.pub")];
    let steps: [&[&str]; 2] = [
        &["genrsa", "-out", &files[0], "2048"],
        &["rsa", "-in", &files[0], "-pubout", "-out", &files[1]],
    ];
    for step in steps {
        let done = Command::new(&openssl).args(step).output();
        assert!(done.expect("openssl starts").status.success());
    }

    Some(files)
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn jwt_is_valid_on_all_members_until_auth_change() {
    let dir = TestDir::new("auth-jwt-keys");
    let Some([private, public]) = key_pair(dir.path()) else {
        return;
    };

    let token_setting = format!("jwt,pub-key={public},priv-key={private},sign-method=RS256");
    let flags = ["--bcrypt-cost", "4", "--auth-token", &token_setting];
    let mut cluster = Cluster::start_with("auth-several-jwt", 3, &flags);
    cluster.wait_converged().await;
    enable_auth(&cluster.rpc(0).await).await;

    // This member has only the public key, so it can verify tokens but not sign them.
    cluster.stop(2);
    cluster.flags[3] = format!("jwt,pub-key={public},sign-method=RS256");
    cluster.restart(2);

    let all = connect_all(&cluster).await;
    let mut last = MetadataMap::new();
    for from in &all[..2] {
        last = with_token(&log_in(from, "user").await);
        for rpc in &all {
            rpc.with(&last, put("k", ""))
                .await
                .expect("the token is valid");
        }
    }

    let login = pb::AuthenticateRequest {
        name: "user".to_owned(),
        password: "user".to_owned(),
    };
    let rejection = all[2]
        .call(login)
        .await
        .expect_err("the member has no private key");
    assert!(rejection.message().contains("verify-only"), "{rejection:?}");

    // Any permission change makes all tokens stale, including across a restart.
    let root = with_token(&log_in(&all[0], ROOT).await);
    let add = pb::AuthRoleAddRequest {
        name: "another".to_owned(),
    };
    all[1].with(&root, add).await.expect("root has permission");
    cluster.kill(1);
    cluster.restart(1);

    let fresh = with_token(&log_in(&all[0], "user").await);
    let root = with_token(&log_in(&all[0], ROOT).await);
    for rpc in connect_all(&cluster).await {
        until_async(async || rpc.with(&root, put("z", "")).await).await;
        assert_rejected(
            rpc.with(&last, get("k")).await,
            Code::InvalidArgument,
            "etcdserver: revision of auth store is old",
        );
        rpc.with(&fresh, get("k"))
            .await
            .expect("the token is valid");
    }
}
