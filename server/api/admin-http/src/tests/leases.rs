//! Lease and lock listings, and audited lease changes.

use std::sync::Arc;

use axum::http::StatusCode;
use kvorum_admin_api::{ErrorCode, LeaseId, LeaseRef, LeaseReport, LockReport};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::LeaseKeepAliveRequest;
use kvorum_telemetry::ClientOrigin;
use serde_json::json;

use super::harness::{DegradedCluster, PASSWORD, TestConsole, wait_until};
use super::login::assert_error;
use super::{console, send};

const GRANT: &str = "/admin/v1/leases/grant";
const REVOKE: &str = "/admin/v1/leases/revoke";

#[tokio::test]
#[ignore = "slow tier: long"]
async fn lists_leases_with_renewals_overdue_first() {
    let cluster = DegradedCluster::start().await;
    let console = TestConsole::with_login(cluster.a);
    let member = &console.member;
    let browser = console.sign_up_ada().await;
    member.add_user("bob", "deploy/").await;

    // Eve holds a lock and renews her lease. The waiter's lease is never renewed.
    member.grant_lease(0x1a, 600).await;
    member.put_with_lease("deploy/1a", b"", 0x1a).await;
    let eve = Arc::new(ClientOrigin {
        user: "eve".into(),
        ..ClientOrigin::default()
    });
    let request = LeaseKeepAliveRequest { id: 0x1a };
    let renewed = member
        .handle
        .lease_keep_alive(&AuthInfo::anonymous(), &eve, request)
        .await;
    renewed.expect("the lease exists");
    member.grant_lease(0x2b, 16).await;
    member.put_with_lease("deploy/2b", b"", 0x2b).await;
    member.put_with_lease("secret", b"", 0x2b).await;

    let list = async |query: &str| browser.get(&format!("/admin/v1/leases{query}")).await;
    wait_until("a lease is overdue", async || {
        list("").await.json::<LeaseReport>().overdue == 1
    })
    .await;
    let all: LeaseReport = list("").await.json();
    let found: Vec<_> = all
        .leases
        .iter()
        .map(|lease| (lease.id, lease.is_overdue))
        .collect();
    assert_eq!(found, [(LeaseId(0x2b), true), (LeaseId(0x1a), false)]);
    assert_eq!(all.leases[0].renewal, None);

    let renewal = all.leases[1].renewal.as_ref().expect("eve renewed it");
    assert_eq!((&*renewal.client.user, &*renewal.member_name), ("eve", "a"));
    assert!(renewal.age_ms >= 7000, "{renewal:?}");
    assert_eq!(all.unreachable_members, ["b"]);

    let one: LeaseReport = list("?id=1A").await.json();
    let ids: Vec<_> = one.leases.iter().map(|lease| lease.id).collect();
    assert_eq!(ids, [LeaseId(0x1a)]);
    for invalid in ["?id=", "?id=x", "?name=7"] {
        assert_eq!(
            list(invalid).await.status,
            StatusCode::BAD_REQUEST,
            "{invalid}"
        );
    }

    let locks: LockReport = browser.get("/admin/v1/locks").await.json();
    let holder = locks.locks[0].queue[0]
        .lease
        .as_ref()
        .expect("the lease exists");
    assert_eq!(
        (&holder.id, &holder.keys),
        (&all.leases[1].id, &all.leases[1].keys)
    );
    assert_eq!(
        holder.renewal.as_ref().map(|renewal| &*renewal.client.user),
        Some("eve")
    );
    assert_eq!(locks.unreachable_members, ["b"]);

    let mut bob = console.browser();
    bob.sign_in("bob", PASSWORD).await;
    let locks: LockReport = bob.get("/admin/v1/locks").await.json();
    assert_eq!(
        locks.locks[0].queue[1].lease, None,
        "it has a key that bob may not read"
    );

    let holder = locks.locks[0].queue[0].lease.as_ref();
    let renewal = holder.and_then(|lease| lease.renewal.as_ref());
    let renewal = renewal.expect("bob sees that the lease is renewed");
    assert!(renewal.is_client_hidden && renewal.client.user.is_empty());
}

#[tokio::test]
async fn audits_lease_changes() {
    let console = TestConsole::with_ada().await;
    console.member.add_user("bob", "app/").await;
    for (lease, key) in [(0x1a, "deploy/1a"), (7, "secret")] {
        console.member.grant_lease(lease, 600).await;
        console.member.put_with_lease(key, b"", lease).await;
    }

    let mut browser = console.browser();
    for path in [GRANT, REVOKE] {
        let anonymous = browser.post(path, json!({"id": "1a", "ttl_s": 60})).await;
        assert_error(&anonymous, ErrorCode::SignInRequired, "sign in");
    }

    browser.sign_in("ada", PASSWORD).await;
    let granted = browser
        .post(GRANT, json!({"ttl_s": 60}))
        .await
        .json::<LeaseRef>()
        .id;
    assert_ne!(granted, LeaseId(0));

    let response = browser.post(REVOKE, json!({"id": "1a"})).await;
    assert_eq!(response.status, StatusCode::OK);

    let mut bob = console.browser();
    bob.sign_in("bob", PASSWORD).await;
    assert_error(
        &bob.post(REVOKE, json!({"id": "7"})).await,
        ErrorCode::Forbidden,
        "roles",
    );

    for (path, request, code, word) in [
        (
            GRANT,
            json!({"ttl_s": 0}),
            ErrorCode::InvalidArgument,
            "at least 1 second",
        ),
        (
            GRANT,
            json!({"ttl_s": 9, "id": "7"}),
            ErrorCode::Conflict,
            "choose another",
        ),
        (
            REVOKE,
            json!({"id": "+1"}),
            ErrorCode::InvalidArgument,
            "not valid",
        ),
        (REVOKE, json!({"id": "9"}), ErrorCode::NotFound, "not found"),
    ] {
        assert_error(&browser.post(path, request).await, code, word);
    }

    let log = console.audit_log();
    let attempts: Vec<_> = log
        .iter()
        .filter(|event| event.operation.starts_with("lease"))
        .map(|event| (&*event.operation, &*event.detail, event.result == "ok"))
        .collect();
    assert_eq!(
        attempts,
        [
            ("lease revoked", "0000000000000009", false),
            ("lease granted", "for 9 s", false),
            ("lease revoked", "0000000000000007", false),
            (
                "lease revoked",
                "000000000000001a, with the keys \"deploy/1a\"",
                true
            ),
            ("lease granted", &*format!("for 60 s, {granted}"), true),
        ]
    );
}

#[tokio::test]
async fn lease_changes_require_login() {
    let console = console().await;
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    for path in [GRANT, REVOKE] {
        let response = send(&console, "POST", path, &headers).await;
        assert_error(&response, ErrorCode::Forbidden, "login");
    }
}
