//! CA that only records requests, and the access rules in front of it.

use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use futures_util::future::{BoxFuture, ready};
use kvorum_console_api::{AuditPage, CaResponse as Told, ClusterCaStatus, ErrorCode};
use kvorum_member::ca::CaChange;
use kvorum_proto::kvorumpb::{
    TokenCreateRequest, TokenCreateResponse, TokenRole, revocation::Subject,
};
use serde_json::json;

use super::login::{ConsoleWithLogin, PASSWORD, refused};
use super::memory_store::InMemoryStore;
use super::memory_users::InMemoryUsers;
use crate::ca::CaService;
use crate::store::access::StoreError;
use crate::{AdminOptions, router_over};

pub(super) const DOMAIN: &str = "0123456789abcdef0123456789abcdef";
const TOKEN: &str = "kv1.the-canary-token@localhost:2380";

/// Recorded changes with their requesters.
#[derive(Default)]
pub(super) struct RecordingCaService(Mutex<Vec<(String, CaChange)>>);

impl RecordingCaService {
    fn heard(&self) -> Vec<(String, CaChange)> {
        self.0.lock().expect("no panic under it").clone()
    }
}

impl CaService for RecordingCaService {
    fn report(&self) -> Option<ClusterCaStatus> {
        Some(ClusterCaStatus {
            domain: DOMAIN.to_owned(),
            ..ClusterCaStatus::default()
        })
    }

    fn change(
        &self,
        by: String,
        change: CaChange,
    ) -> BoxFuture<'_, Result<Option<TokenCreateResponse>, StoreError>> {
        let made = match &change {
            CaChange::CreateToken(_) => Ok(Some(TokenCreateResponse {
                token: TOKEN.to_owned(),
                id: "id".to_owned(),
                ..TokenCreateResponse::default()
            })),
            CaChange::Unrevoke(_) => Err(StoreError::Invalid("revocation not found".to_owned())),
            _ => Ok(None),
        };
        self.0.lock().expect("no panic under it").push((by, change));
        Box::pin(ready(made))
    }
}

fn changes() -> [(&'static str, serde_json::Value); 6] {
    [
        ("/admin/v1/authority/tokens", json!({"role": "voter"})),
        ("/admin/v1/authority/tokens/revoke", json!({"id": "x"})),
        ("/admin/v1/authority/revoke", json!({"user": "eve"})),
        ("/admin/v1/authority/allow", json!({"serial": "0a"})),
        ("/admin/v1/authority/rotate", json!({"confirm": DOMAIN})),
        (
            "/admin/v1/authority/rotate",
            json!({"confirm": DOMAIN, "force": true}),
        ),
    ]
}

#[tokio::test]
async fn an_administrator_moves_the_authority_and_each_move_is_an_event() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let told: Told = browser.get("/admin/v1/authority").await.json();
    assert_eq!(told.own.expect("there is one").domain, DOMAIN);
    assert_eq!(told.public, None);

    for (path, body) in changes() {
        let answer = browser.post(path, body).await;
        let expected = if path.ends_with("/allow") {
            StatusCode::UNPROCESSABLE_ENTITY
        } else {
            StatusCode::OK
        };
        assert_eq!(answer.status, expected, "{path}");
        let shown = String::from_utf8_lossy(&answer.body).contains(TOKEN);
        assert_eq!(shown, path.ends_with("/tokens"), "{path}");
    }

    let expected = [
        CaChange::CreateToken(TokenCreateRequest {
            role: TokenRole::Voter.into(),
            ..TokenCreateRequest::default()
        }),
        CaChange::RevokeToken("x".to_owned()),
        CaChange::Revoke(Subject::User("eve".to_owned())),
        CaChange::Unrevoke(Subject::Serial(vec![0x0a].into())),
        CaChange::Rotate { grace_s: 0 },
        CaChange::ForceRotation {
            without_members: true,
            end_grace: true,
        },
    ];

    let heard = console.council.heard();
    assert!(heard.iter().all(|(by, _)| by == "ada (console)"));
    let heard: Vec<CaChange> = heard.into_iter().map(|(_, change)| change).collect();
    assert_eq!(heard, expected);

    let audit: AuditPage = browser.get("/admin/v1/audit").await.json();
    for (what, result) in [
        ("join token made", "ok"),
        ("join token revoked", "ok"),
        ("certificate revoked", "ok"),
        ("revocation taken back", "revocation not found"),
        ("change of the root begun", "ok"),
        ("change of the root forced on", "ok"),
    ] {
        let event = audit.events.iter().find(|event| event.what == what);
        let event = event.unwrap_or_else(|| panic!("{what}: {:?}", audit.events));
        assert_eq!((&*event.who, &*event.result), ("ada", result), "{what}");
    }

    assert!(!console.users.told().contains(TOKEN), "a token was kept");
}

#[tokio::test]
async fn nobody_moves_the_authority_without_a_name() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut stranger = console.browser();
    let council = Arc::new(RecordingCaService::default());
    let open = ConsoleWithLogin {
        router: router_over(
            Arc::new(InMemoryStore::with_some_keys()),
            InMemoryUsers::new(),
            Arc::clone(&council) as Arc<dyn CaService>,
            Arc::new(super::fake_members::FakeMembers),
            AdminOptions {
                host_names: vec!["console.example".into()],
                https: true,
                ..AdminOptions::default()
            },
        ),
        users: InMemoryUsers::new(),
        council,
    };

    let mut anybody = open.browser();
    let read = anybody.get("/admin/v1/authority").await;
    refused(&read, ErrorCode::Forbidden, "no login");
    for (path, body) in changes() {
        let answer = stranger.post(path, body.clone()).await;
        refused(&answer, ErrorCode::SignInRequired, "sign in");
        let answer = anybody.post(path, body).await;
        refused(&answer, ErrorCode::Forbidden, "no login");
    }

    assert!(console.council.heard().is_empty() && open.council.heard().is_empty());
}

#[tokio::test]
async fn the_root_changes_only_for_whoever_names_the_cluster() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    for (body, status) in [
        (json!({"confirm": ""}), StatusCode::UNPROCESSABLE_ENTITY),
        (
            json!({"confirm": "yes", "force": true}),
            StatusCode::UNPROCESSABLE_ENTITY,
        ),
        (json!({}), StatusCode::BAD_REQUEST),
        (
            json!({"confirm": DOMAIN, "grace_s": 0}),
            StatusCode::BAD_REQUEST,
        ),
    ] {
        let answer = browser.post("/admin/v1/authority/rotate", body).await;
        assert_eq!(answer.status, status);
    }

    assert!(console.council.heard().is_empty());
}
