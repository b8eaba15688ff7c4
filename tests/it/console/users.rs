//! Users and roles created in the console: a client has exactly its role's permissions, and the console reports the
//! same.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::access::{Denial, assert_denied_async};
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use serde_json::{Value, json};
use tonic::Code;
use tonic::metadata::MetadataMap;

use super::{Browser, PASSWORD, member_with_login, setup_code};
use crate::auth::with_token;
use crate::support::compare::{get, put};

fn apply_change(browser: &mut Browser, change: &Value) {
    let response = browser.post("/admin/v1/users/change", change);
    assert_eq!(response.status, 200, "{change}: {}", response.body);
}

fn grant(access: &str) -> Value {
    // From `app/` to `app0`, in base64.
    let keys = json!({"key": {"base64": "YXBwLw=="}, "range_end": {"base64": "YXBwMA=="}});
    let permission = json!({"keys": keys, "access": access});
    json!({"grant_permission": {"role": "app", "permission": permission}})
}

/// Returns whether a client may read and write a key.
async fn access_of(rpc: &Rpc, token: &MetadataMap, key: &str) -> [bool; 2] {
    let read = rpc.with(token, get(key)).await.map(drop);
    let write = rpc.with(token, put(key, "1")).await.map(drop);
    [read, write].map(|response| match response {
        Ok(()) => true,
        Err(status) => {
            assert_eq!(status.code(), Code::PermissionDenied, "{status}");
            false
        }
    })
}

#[tokio::test]
async fn granted_permissions_match_client_access() {
    let dir = TestDir::new("console-users");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    for change in [
        json!({"add_role": {"name": "app"}}),
        json!({"add_user": {"name": "web", "password": PASSWORD}}),
        json!({"grant_role": {"user": "web", "role": "app"}}),
        json!({"set_authentication": {"enabled": true}}),
    ] {
        apply_change(&mut browser, &change);
    }

    let rpc = server.rpc().await;
    let login = pb::AuthenticateRequest {
        name: "web".to_owned(),
        password: PASSWORD.to_owned(),
    };
    let token = rpc
        .call(login)
        .await
        .expect("the password is correct")
        .token;
    let web = with_token(&token);
    let mut console = Browser::new(&server);
    let login = json!({"user": "web", "password": PASSWORD});
    assert_eq!(console.post("/admin/v1/login", &login).status, 200);

    // Creates `app/x`. A user without read permission must not learn that it exists.
    let write =
        json!({"key": {"base64": "YXBwL3g="}, "value": {"base64": ""}, "expected_revision": 0});
    for (access, expected, write_status) in [
        ("read", [true, false], 403),
        ("write", [false, true], 200),
        ("read_write", [true, true], 409),
    ] {
        apply_change(&mut browser, &grant(access));
        assert_eq!(access_of(&rpc, &web, "app/x").await, expected, "{access}");
        assert_eq!(
            access_of(&rpc, &web, "other").await,
            [false, false],
            "{access}"
        );
        let report = browser.get("/admin/v1/users/access?user=web&key=app/x");
        let allowed = ["read", "write"].map(|kind| report.body[kind]["allowed"].is_array());
        assert_eq!(allowed, expected, "{}", report.body);
        let response = console.post("/admin/v1/key", &write);
        assert_eq!(response.status, write_status, "{access}: {}", response.body);
    }

    apply_change(
        &mut browser,
        &json!({"revoke_role": {"user": "web", "role": "app"}}),
    );
    assert_eq!(access_of(&rpc, &web, "app/x").await, [false, false]);

    assert_denied_async(Denial::Anonymous, async || {
        rpc.call(put("app/x", "1")).await
    })
    .await;
    apply_change(
        &mut browser,
        &json!({"set_authentication": {"enabled": false}}),
    );
    rpc.call(put("app/x", "1")).await.expect("auth is disabled");
    assert!(!server.log().contains(PASSWORD));
}
