//! Key pages with authentication enabled: only signed-in administrators have access.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::access::{Denial, assert_denied_async};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use serde_json::json;

use super::{Browser, PASSWORD, member_with_login, setup_code};

/// Writes two versions of a key and enables authentication.
async fn with_authentication(server: &Member) {
    let rpc = server.rpc().await;
    for value in ["first", "second"] {
        let put = pb::PutRequest::new("secret/a", value);
        rpc.call(put).await.expect("written");
    }

    rpc.call(pb::AuthEnableRequest {}).await.expect("enabled");
    let get = pb::RangeRequest {
        key: "secret/a".into(),
        ..Default::default()
    };
    assert_denied_async(Denial::Anonymous, async || rpc.call(get.clone()).await).await;
}

async fn add_root(server: &Member) {
    let rpc = server.rpc().await;
    let root = || "root".to_owned();
    let add = pb::AuthUserAddRequest {
        name: root(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    rpc.call(add).await.expect("added");
    rpc.call(pb::AuthRoleAddRequest { name: root() })
        .await
        .expect("added");

    let grant = pb::AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    };
    rpc.call(grant).await.expect("granted");
}

const PAGES: [&str; 5] = [
    "/admin/v1/keys?prefix=&delimiter=/",
    "/admin/v1/key?key=secret/a",
    "/admin/v1/key/history?key=secret/a",
    "/admin/v1/keys/search?text=T/A",
    "/admin/v1/keys/outline?prefix=secret/",
];

#[tokio::test]
async fn admin_reads_keys_with_auth_enabled() {
    let dir = TestDir::new("console-keys");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    with_authentication(&server).await;
    let mut anonymous = Browser::new(&server);
    for page in PAGES {
        let response = browser.get(page);
        assert_eq!(response.status, 200, "{page}: {}", response.body);
        assert!(
            response.body.to_string().contains("secret/"),
            "{}",
            response.body
        );
        assert_eq!(anonymous.get(page).status, 401, "{page}");
    }

    let changes = browser.get(PAGES[2]).body;
    assert_eq!(changes["versions"].as_array().map(Vec::len), Some(2));
    assert_eq!(browser.post("/admin/v1/logout", &json!({})).status, 200);
    assert_eq!(browser.get(PAGES[1]).status, 401);
}

/// Without a login, the console has the permissions of an anonymous client.
#[tokio::test]
async fn console_without_login_hides_keys_with_auth_enabled() {
    let dir = TestDir::new("console-nobody");
    let server = Member::plain(&dir).flag("--console-login=off").started();
    let mut browser = Browser::new(&server);
    assert_eq!(browser.get(PAGES[0]).status, 200);

    add_root(&server).await;
    with_authentication(&server).await;
    for page in PAGES {
        let rejected = browser.get(page);
        assert_eq!(rejected.status, 403, "{page}: {}", rejected.body);
        let message = rejected.body["message"].as_str().unwrap_or_default();
        assert!(message.contains("--console-login required"), "{message}");
    }

    assert_eq!(browser.get("/admin/v1/overview").status, 200);
}
