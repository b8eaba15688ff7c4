//! Cluster CA routes, and their access rules.

use std::net::TcpListener;
use std::time::Duration;

use axum::http::StatusCode;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_admin_api::{
    CaResponse, ClusterCaStatus, CreateJoinTokenResponse, ErrorCode, JoinTokenRole,
    RevocationTarget,
};
use kvorum_member::{AuthInfo, MemberOptions, planned_identity};
use kvorum_peer::{PeerListener, PeerOptions, WallClock};
use kvorum_settings::BACKUP_S3_SECRET_KEY;
use kvorum_trust::{CaOptions, CertificateLifetimes, CertificateManager, create_ca};
use serde_json::json;

use super::harness::{PASSWORD, TestConsole, TestMember, member_options, wait_until};
use super::login::{Browser, assert_error};
use crate::ConsoleOptions;

const ROTATE: &str = "/admin/v1/ca/rotate";

/// Starts a single-member cluster with its own CA.
pub(super) async fn member_with_ca() -> TestMember {
    let member = member_creating_ca().await;
    wait_until("the CA is initialized", async || {
        member.handle.ca_state().is_initialized()
    })
    .await;
    member
}

/// Starts a ready member that has yet to create its CA, and to receive the cluster key.
async fn member_creating_ca() -> TestMember {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("https://{}", socket.local_addr().expect("a bound socket"));
    let options = MemberOptions {
        peer_urls: vec![url],
        ..member_options()
    };
    let identity = planned_identity(
        &options.data_dir,
        &options.peer_urls,
        &options.cluster_token,
    );

    let day = Duration::from_secs(86_400);
    let ca = CaOptions {
        tls_policy: Default::default(),
        pki_dir: options.data_dir.join("pki"),
        member_id: identity.expect("a new data directory").member_id,
        lifetimes: CertificateLifetimes {
            node: day,
            client: day,
            console: day,
        },
        names: vec!["127.0.0.1".into()],
        client_cert_auth: true,
        serves_clients: false,
        clock: WallClock::default(),
    };
    create_ca(&ca, &options.name).expect("the CA is created");
    let certificates = CertificateManager::open(ca).expect("the CA's files are valid");

    let peers = PeerOptions {
        listeners: vec![PeerListener { socket, tls: true }],
        tls: Some(certificates.listeners.peer.clone()),
        advertise_urls: options.peer_urls.clone(),
        ..PeerOptions::default()
    };
    let member = TestMember::spawn(options, peers).await;
    member.handle.ready().await;
    certificates
        .run(member.new_handle())
        .expect("the thread starts");
    member
}

async fn status(browser: &Browser<'_>) -> ClusterCaStatus {
    let response: CaResponse = browser.get("/admin/v1/ca").await.json();
    assert_eq!(response.public, None);
    response.cluster_ca.expect("the cluster has a CA")
}

fn trust_domain(member: &TestMember) -> String {
    format!("{:x}", member.handle.ca_state().trust_domain())
}

/// Asserts that no token, revocation or rotation exists.
fn assert_unchanged(member: &TestMember) {
    let ca = member.handle.ca_state();
    assert!(ca.tokens.is_empty() && ca.revoked_users.is_empty() && ca.rotation().is_none());
    assert_eq!(ca.roots.len(), 1);
}

#[tokio::test]
async fn secret_setting_waits_for_the_cluster_key() {
    let member = member_creating_ca().await;
    let settings = member.handle.settings();

    let changes = SettingChanges::default().set(BACKUP_S3_SECRET_KEY, "dummy");
    let update = settings.prepare(&changes).await.expect("the key arrives");

    let view = settings.preview(&update).await;
    assert_eq!(view.get(BACKUP_S3_SECRET_KEY).as_deref(), Some("dummy"));
}

#[tokio::test]
async fn applies_and_audits_ca_changes() {
    let console = TestConsole::with_login(member_with_ca().await);
    let mut browser = console.sign_up_ada().await;
    let domain = trust_domain(&console.member);
    assert_eq!(status(&browser).await.domain, domain);

    let created: CreateJoinTokenResponse = browser
        .post("/admin/v1/ca/tokens", json!({"role": "voter"}))
        .await
        .json();
    let secret = created.token.0;
    let token = status(&browser).await.tokens.remove(0);
    assert_eq!(
        (&token.id, token.role, &*token.created_by),
        (&created.id, JoinTokenRole::Voter, "ada")
    );

    let mut change = async |path: &str, body, expected| {
        let response = browser.post(path, body).await;
        let body = String::from_utf8_lossy(&response.body);
        assert_eq!(response.status, expected, "{path}: {body}");
        assert!(!body.contains(&secret), "{path}");
        status(&browser).await
    };
    let ca = change(
        "/admin/v1/ca/tokens/revoke",
        json!({"id": created.id}),
        StatusCode::OK,
    )
    .await;
    assert_eq!(ca.tokens, []);

    let ca = change(
        "/admin/v1/ca/revoke",
        json!({"user": "eve"}),
        StatusCode::OK,
    )
    .await;
    let revocation = &ca.revocations[0];
    assert_eq!(
        (&revocation.target, revocation.revoked_by.as_deref()),
        (&RevocationTarget::User("eve".into()), Some("ada"))
    );
    change(
        "/admin/v1/ca/unrevoke",
        json!({"serial": "0a"}),
        StatusCode::UNPROCESSABLE_ENTITY,
    )
    .await;

    // A member that never starts keeps the rotation from finishing until it is forced.
    let urls = ["https://127.0.0.1:1".to_owned()];
    let learner = console
        .member
        .handle
        .cluster()
        .member_add(&AuthInfo::internal(), &urls, true)
        .await;
    learner.expect("the URL is unused");
    let ca = change(ROTATE, json!({"confirm": domain}), StatusCode::OK).await;
    assert_eq!(ca.rotation.expect("a rotation").started_by, "ada");

    let skip = json!({"confirm": domain, "skip_unreachable": true});
    change(ROTATE, skip, StatusCode::OK).await;
    wait_until("the rotation finishes", async || {
        console.member.handle.ca_state().rotation().is_none()
    })
    .await;

    let audit = console.audit_log();
    for (operation, is_ok) in [
        ("join token created", true),
        ("join token revoked", true),
        ("certificate revoked", true),
        ("revocation removed", false),
        ("root CA rotation started", true),
        ("root CA rotation forced", true),
    ] {
        let event = audit
            .iter()
            .find(|event| event.operation == operation)
            .unwrap_or_else(|| panic!("{operation}: {:?}", audit));
        assert_eq!(
            (&*event.actor, event.result == "ok"),
            ("ada", is_ok),
            "{operation}"
        );
    }

    assert!(
        !console.member.raft_log_text().contains(&secret),
        "the token was stored"
    );
}

#[tokio::test]
async fn ca_routes_require_signed_in_user() {
    let options = ConsoleOptions {
        host_names: vec!["console.example".into()],
        https: true,
        ..ConsoleOptions::default()
    };
    let with_login = TestConsole::with_login(member_with_ca().await);
    let without_login = TestConsole::with_options(member_with_ca().await, options);

    for (console, code, word) in [
        (with_login, ErrorCode::SignInRequired, "sign in"),
        (without_login, ErrorCode::Forbidden, "no login"),
    ] {
        let mut browser = console.browser();
        assert_error(&browser.get("/admin/v1/ca").await, code, word);

        let domain = trust_domain(&console.member);
        for (path, body) in [
            ("/admin/v1/ca/tokens", json!({"role": "voter"})),
            ("/admin/v1/ca/tokens/revoke", json!({"id": "x"})),
            ("/admin/v1/ca/revoke", json!({"user": "eve"})),
            ("/admin/v1/ca/unrevoke", json!({"serial": "0a"})),
            (ROTATE, json!({"confirm": domain})),
            (ROTATE, json!({"confirm": domain, "skip_unreachable": true})),
        ] {
            assert_error(&browser.post(path, body).await, code, word);
        }
        assert_unchanged(&console.member);
    }
}

#[tokio::test]
async fn rotation_requires_trust_domain() {
    let console = TestConsole::with_login(member_with_ca().await);
    let mut browser = console.sign_up_ada().await;
    for (body, status) in [
        (json!({"confirm": ""}), StatusCode::UNPROCESSABLE_ENTITY),
        (
            json!({"confirm": "yes", "skip_unreachable": true}),
            StatusCode::UNPROCESSABLE_ENTITY,
        ),
        (json!({}), StatusCode::BAD_REQUEST),
        (
            json!({"confirm": trust_domain(&console.member), "force": true}),
            StatusCode::BAD_REQUEST,
        ),
    ] {
        let response = browser.post(ROTATE, body).await;
        assert_eq!(response.status, status);
    }

    assert_unchanged(&console.member);
}

#[tokio::test]
async fn revoked_user_loses_session_and_cannot_sign_in() {
    let console = TestConsole::with_login(member_with_ca().await);
    let mut ada = console.sign_up_ada().await;
    console.member.add_admin("eve", PASSWORD).await;
    let mut eve = console.browser();
    eve.sign_in("eve", PASSWORD).await;
    assert!(eve.may_read().await);

    let target = json!({"user": "eve"});
    let revoked = ada.post("/admin/v1/ca/revoke", target.clone()).await;
    assert_eq!(revoked.status, StatusCode::OK);

    assert!(!eve.may_read().await);
    let undone = eve.post("/admin/v1/ca/unrevoke", target.clone()).await;
    assert_error(&undone, ErrorCode::SignInRequired, "sign in");
    let guess = eve.sign_in("eve", "a wrong password").await;
    assert_error(&guess, ErrorCode::InvalidCredentials, "invalid user name");
    let login = eve.sign_in("eve", PASSWORD).await;
    assert_error(&login, ErrorCode::InvalidCredentials, "revoked");

    // A setup link would otherwise replace the password.
    let handle = &console.member.handle;
    let link = handle.create_setup_link(false, "eve", "ada").await;
    let setup = eve
        .set_up(&link.expect("a link").code, "another password")
        .await;
    assert_error(&setup, ErrorCode::InvalidCredentials, "revoked");

    ada.post("/admin/v1/ca/unrevoke", target).await;
    assert_eq!(eve.sign_in("eve", PASSWORD).await.status, StatusCode::OK);
}
