//! Leases and locks through the router: their lists, and their changes with the audit log.

use axum::http::StatusCode;
use futures_util::future::{BoxFuture, ready};
use kvorum_console_api::{
    AuditPage, ByteString, ErrorCode, LeaseRef, LeaseReport, LockEntry, LockReport, LockSummary,
    lease_id_text,
};
use kvorum_member::{AuthInfo, ClientOrigin, Error};
use serde_json::json;

use super::fake_members::EVES_LEASE;
use super::login::{ConsoleWithLogin, PASSWORD, refused};
use super::memory_store::InMemoryStore;
use super::{ask, console, send};
use crate::store::access::LeaseAccess;

const GRANT: &str = "/admin/v1/leases/grant";
const RENEW: &str = "/admin/v1/leases/renew";
const REVOKE: &str = "/admin/v1/leases/revoke";

/// The store has Eve's lease, with a lock for which a lease waits that has just ended.
impl LeaseAccess for InMemoryStore {
    fn locks(&self, _: AuthInfo) -> BoxFuture<'_, Result<LockReport, Error>> {
        let place = |lease: i64| LockEntry {
            key: ByteString::new(format!("deploy/{lease:x}").as_bytes()),
            lease_id: lease_id_text(lease),
            ..LockEntry::default()
        };
        let lock = LockSummary {
            name: ByteString::new(b"deploy"),
            queue_length: 2,
            places: vec![place(EVES_LEASE), place(9)],
            ..LockSummary::default()
        };
        Box::pin(ready(Ok(LockReport {
            locks: vec![lock],
            ..LockReport::default()
        })))
    }

    fn grant_lease(&self, _: AuthInfo, id: i64, _: i64) -> BoxFuture<'_, Result<i64, Error>> {
        Box::pin(ready(match id {
            EVES_LEASE => Err(Error::LeaseExists),
            0 => Ok(0x2b),
            id => Ok(id),
        }))
    }

    fn renew_lease(
        &self,
        _: AuthInfo,
        client: ClientOrigin,
        id: i64,
    ) -> BoxFuture<'_, Result<(), Error>> {
        assert_eq!(client.user, "ada");
        Box::pin(ready(match id {
            EVES_LEASE => Ok(()),
            _ => Err(Error::LeaseNotFound),
        }))
    }

    fn revoke_lease(&self, _: AuthInfo, id: i64) -> BoxFuture<'_, Result<Vec<Vec<u8>>, Error>> {
        Box::pin(ready(match id {
            EVES_LEASE => Ok(vec![b"deploy/1a".to_vec()]),
            7 => Err(Error::PermissionDenied),
            _ => Err(Error::LeaseNotFound),
        }))
    }
}

#[tokio::test]
async fn leases_are_listed_with_who_renews_them_and_those_that_nobody_renews_first() {
    let console = console();
    let all: LeaseReport = ask(&console, "/admin/v1/leases", &[]).await.json();
    let found: Vec<_> = all.leases.iter().map(|it| (&*it.id, it.is_late)).collect();
    let late = ("0000000000000007", true);
    assert_eq!(found, [late, ("000000000000001a", false)]);
    assert_eq!(all.leases[0].renewal, None);

    let renewal = all.leases[1].renewal.as_ref().expect("eve renews it");
    assert_eq!((&*renewal.client.user, renewal.age_ms), ("eve", 900));
    assert_eq!(all.unreachable_members, ["b"]);

    let one: LeaseReport = ask(&console, "/admin/v1/leases?id=1A", &[]).await.json();
    assert_eq!(one.leases, all.leases[1..]);
    for wrong in ["id=", "id=x", "id=0", "name=7"] {
        let answer = ask(&console, &format!("/admin/v1/leases?{wrong}"), &[]).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{wrong}");
    }

    let locks: LockReport = ask(&console, "/admin/v1/locks", &[]).await.json();
    let places = &locks.locks[0].queue;
    assert_eq!(places[0].lease, Some(all.leases[1].clone()));
    assert_eq!(places[1].lease, None, "it has just ended");
    assert_eq!(locks.unreachable_members, ["b"]);
}

#[tokio::test]
async fn every_change_of_a_lease_is_recorded() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    for path in [GRANT, RENEW, REVOKE] {
        let stranger = browser.post(path, json!({"id": "1a", "ttl_s": 60})).await;
        refused(&stranger, ErrorCode::SignInRequired, "sign in");
    }

    browser.sign_in("ada", PASSWORD).await;
    let granted = browser.post(GRANT, json!({"ttl_s": 60})).await;
    assert_eq!(granted.json::<LeaseRef>().id, "000000000000002b");

    for path in [RENEW, REVOKE] {
        let answer = browser.post(path, json!({"id": "1a"})).await;
        assert_eq!(answer.status, StatusCode::OK, "{path}");
    }

    for (path, wish, code, word) in [
        (
            GRANT,
            json!({"ttl_s": 0}),
            ErrorCode::InvalidArgument,
            "seconds from 1",
        ),
        (
            GRANT,
            json!({"ttl_s": 9, "id": "1a"}),
            ErrorCode::Conflict,
            "choose another",
        ),
        (
            REVOKE,
            json!({"id": "+1"}),
            ErrorCode::InvalidArgument,
            "hexadecimal",
        ),
        (REVOKE, json!({"id": "7"}), ErrorCode::Forbidden, "roles"),
        (RENEW, json!({"id": "9"}), ErrorCode::NotFound, "has ended"),
    ] {
        refused(&browser.post(path, wish).await, code, word);
    }

    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let attempts = log.events.iter().filter(|it| it.what.starts_with("lease"));
    let attempts: Vec<_> = attempts
        .map(|it| (&*it.what, &*it.detail, it.result == "ok"))
        .collect();
    assert_eq!(
        attempts,
        [
            ("lease renewed", "0000000000000009", false),
            ("lease revoked", "0000000000000007", false),
            ("lease granted", "for 9 s", false),
            (
                "lease revoked",
                "000000000000001a, with the keys \"deploy/1a\"",
                true
            ),
            ("lease renewed", "000000000000001a", true),
            ("lease granted", "for 60 s, 000000000000002b", true),
        ]
    );
}

#[tokio::test]
async fn without_a_login_nobody_changes_a_lease() {
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    for path in [GRANT, RENEW, REVOKE] {
        let answer = send(&console(), "POST", path, &headers).await;
        refused(&answer, ErrorCode::Forbidden, "login");
    }
}
