//! Import, search, deletion and restoration of many keys by a running member.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kvorum_tests::process::TestDir;
use serde_json::{Value, json};

use super::{Browser, PASSWORD, member_with_login, setup_code};

/// Waits for the latest bulk operation to finish.
fn finished(browser: &mut Browser) -> Value {
    loop {
        let change = browser.get("/admin/v1/keys/bulk").body;
        if change["state"] != "running" {
            assert_eq!(change["state"], "done", "{change}");
            return change;
        }
    }
}

/// With a low `--max-txn-ops`, each key needs its own transaction.
#[test]
#[ignore = "slow tier: long"]
fn restores_deleted_prefix() {
    for (flag, keys) in [("--max-txn-ops=128", 1500), ("--max-txn-ops=7", 120)] {
        let dir = TestDir::new("console-prefixes");
        let server = member_with_login(&dir).flag(flag).started();
        let mut browser = Browser::new(&server);
        let setup = json!({"code": setup_code(&server), "password": PASSWORD});
        assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

        let line = |number: usize| {
            let value = "Value ".repeat(number % 90);
            let line = json!({"key": STANDARD.encode(format!("app/{number:05}")), "value": STANDARD.encode(value)});
            format!("{line}\n")
        };
        let file: String = (0..keys).map(line).collect();
        let compare = |browser: &mut Browser| {
            let compared = browser.send("POST", "/admin/v1/keys/import", &file).body;
            assert_eq!(compared["state"], "done", "{compared}");
            [compared["created"].clone(), compared["unchanged"].clone()]
        };
        assert_eq!(compare(&mut browser), [json!(keys), json!(0)]);

        let import = "/admin/v1/keys/import?expected_revision=1";
        assert_eq!(browser.send("POST", import, &file).body["created"], keys);
        assert_eq!(compare(&mut browser), [json!(0), json!(keys)]);

        let search = "/admin/v1/keys/search?prefix=app/&values=true&text=VALUE%20value";
        let found = browser.get(search).body;
        assert_eq!(found["total"], keys);
        assert_eq!(found["matches"][0]["key"]["text"], "app/00002");

        let outline = browser.get("/admin/v1/keys/outline?prefix=app/").body;
        assert_eq!(outline["lines"], keys);

        let request = json!({"prefix": {"base64": "YXBwLw=="}, "revision": outline["revision"]});
        assert_eq!(browser.post("/admin/v1/keys/delete", &request).status, 200);
        assert_eq!(finished(&mut browser)["deleted"], keys);
        assert_eq!(compare(&mut browser), [json!(keys), json!(0)]);

        // The deletion can still be undone after another bulk operation and a restart.
        drop(server);
        let server = member_with_login(&dir).flag(flag).started();
        let mut browser = Browser::new(&server);
        let login = json!({"user": "root", "password": PASSWORD});
        assert_eq!(browser.post("/admin/v1/login", &login).status, 200);

        let deletion = &browser.get("/admin/v1/keys/deletions").body[0];
        let plan = json!({"key": deletion["prefix"], "is_prefix": true, "source": {"revision": deletion["revision"]}});
        let revision = &browser.post("/admin/v1/keys/plan", &plan).body["expected_revision"];
        let request = json!({"plan": plan, "expected_revision": revision});
        assert_eq!(browser.post("/admin/v1/keys/apply", &request).status, 200);
        assert_eq!(finished(&mut browser)["created"], keys);
        assert_eq!(compare(&mut browser), [json!(0), json!(keys)]);
    }
}
