//! Users and roles made in the console: with authentication on, a client may do exactly what its role permits, and the
//! console says the same.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::TestDir;
use serde_json::{Value, json};
use tonic::Code;
use tonic::metadata::MetadataMap;

use super::{Browser, PASSWORD, invitation, options};
use crate::auth::with_token;
use crate::support::compare::{get, put};
use crate::support::rpc::Rpc;

fn make(browser: &mut Browser, change: &Value) {
    let answer = browser.post("/admin/v1/users/change", change);
    assert_eq!(answer.status, 200, "{change}: {}", answer.body);
}

fn grant(access: &str) -> Value {
    // From `app/` to `app0`, in base64.
    let keys = json!({"key": {"base64": "YXBwLw=="}, "range_end": {"base64": "YXBwMA=="}});
    let permission = json!({"keys": keys, "access": access});
    json!({"grant_permission": {"role": "app", "permission": permission}})
}

/// Returns whether a client may read and write a key.
async fn may(rpc: &Rpc, token: &MetadataMap, key: &str) -> [bool; 2] {
    let read = rpc.with(token, get(key)).await.map(drop);
    let write = rpc.with(token, put(key, "1")).await.map(drop);
    [read, write].map(|answer| match answer {
        Ok(()) => true,
        Err(status) => {
            assert_eq!(status.code(), Code::PermissionDenied, "{status}");
            false
        }
    })
}

#[tokio::test]
async fn a_client_may_do_what_the_console_has_granted_and_nothing_else() {
    let dir = TestDir::new("console-users");
    let server = options(&dir).start();
    let mut browser = Browser::of(&server);
    let setup = json!({"code": invitation(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    for change in [
        json!({"add_role": {"name": "app"}}),
        json!({"add_user": {"name": "web", "password": PASSWORD}}),
        json!({"grant_role": {"user": "web", "role": "app"}}),
        json!({"set_authentication": {"enabled": true}}),
    ] {
        make(&mut browser, &change);
    }

    let rpc = Rpc::connect(&server.url()).await.expect("accepts");
    let login = pb::AuthenticateRequest {
        name: "web".to_owned(),
        password: PASSWORD.to_owned(),
    };
    let token = rpc.call(login).await.expect("the password is right").token;
    let web = with_token(&token);
    let mut console = Browser::of(&server);
    let login = json!({"user": "web", "password": PASSWORD});
    assert_eq!(console.post("/admin/v1/login", &login).status, 200);

    // `app/x` as a new key. Who may not read cannot know that it exists.
    let write = json!({"key": {"base64": "YXBwL3g="}, "value": {"base64": ""}, "seen_revision": 0});
    for (access, wanted, written) in [
        ("read", [true, false], 403),
        ("write", [false, true], 200),
        ("read_write", [true, true], 409),
    ] {
        make(&mut browser, &grant(access));
        assert_eq!(may(&rpc, &web, "app/x").await, wanted, "{access}");
        assert_eq!(may(&rpc, &web, "other").await, [false, false], "{access}");
        let said = browser.get("/admin/v1/users/access?user=web&key=app/x");
        let allowed = ["read", "write"].map(|kind| said.body[kind]["allowed"].is_array());
        assert_eq!(allowed, wanted, "{}", said.body);
        let answer = console.post("/admin/v1/key", &write);
        assert_eq!(answer.status, written, "{access}: {}", answer.body);
    }

    make(
        &mut browser,
        &json!({"revoke_role": {"user": "web", "role": "app"}}),
    );
    assert_eq!(may(&rpc, &web, "app/x").await, [false, false]);

    let anonymous = rpc.call(put("app/x", "1")).await;
    anonymous.expect_err("a client must be a user");
    make(
        &mut browser,
        &json!({"set_authentication": {"enabled": false}}),
    );
    rpc.call(put("app/x", "1")).await.expect("anybody may");
    assert!(!server.log().contains(PASSWORD));
}
