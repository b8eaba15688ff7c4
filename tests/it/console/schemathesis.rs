//! Checks the API against its OpenAPI document. schemathesis sends valid and invalid requests, and checks the status,
//! content type and schema of the responses, and that routes require a login.

use std::process::Command;

use kvorum_tests::process::TestDir;
use serde_json::json;

use super::{Browser, PASSWORD, add_bob, member_with_login, setup_code};
use crate::client_libraries::{clients, python_with};

#[test]
#[ignore = "slow tier"]
fn api_matches_openapi_document() {
    let Some(python) = python_with("schemathesis") else {
        return;
    };

    let dir = TestDir::new("console-schemathesis");
    let server = member_with_login(&dir).started();
    let anonymous = Browser::new(&server);
    let mut root = Browser::new(&server);
    let mut bob = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(root.post("/admin/v1/setup", &setup).status, 200);

    add_bob(&server);
    let login = json!({"user": "bob", "password": PASSWORD});
    assert_eq!(bob.post("/admin/v1/login", &login).status, 200);

    // `app/1` in base64.
    let put =
        json!({"key": {"base64": "YXBwLzE="}, "value": {"base64": ""}, "expected_revision": 0});
    assert_eq!(bob.post("/admin/v1/key", &put).status, 200);

    let document = dir.path().join("openapi.json");
    let text = root.get("/admin/v1/openapi.json").text;
    std::fs::write(&document, text).expect("the test directory is writable");

    // Root is last, as it may delete the others.
    for (browser, routes) in [
        (&anonymous, r#"/x-access == "public""#),
        (&bob, r#"/x-access != "root""#),
        (&root, r#"/description != """#),
    ] {
        let url = format!("http://{}", browser.host);
        let session = browser.cookie.split_once('=').unwrap_or_default().1;
        let checked = Command::new(&python)
            .current_dir(dir.path())
            .env("KVORUM_SESSION", session)
            .env("KVORUM_ORIGIN", &url)
            .args(["-m", "schemathesis.cli", "--config-file"])
            .arg(clients("schemathesis").join("schemathesis.toml"))
            .arg("run")
            .arg(&document)
            .args(["--url", &url, "--include-by", routes])
            .args(["--phases", "coverage,fuzzing", "--max-examples", "5"])
            .args(["--no-color", "--warnings", "off"])
            .output()
            .expect("the tool is installed");
        let printed = String::from_utf8_lossy(&checked.stdout);
        assert!(checked.status.success(), "{routes}: {printed}");
    }

    let session = root.get("/admin/v1/session").body;
    let is_root = &session["signed_in"]["is_root"];
    assert_eq!(is_root, true, "the last calls were not made as root");
}
