//! History of metrics and leader changes: it survives a restart, and a corrupt file loses only the history.

use std::os::unix::fs::FileExt as _;

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use super::{Browser, PASSWORD, member_with_login, setup_code};
use crate::support::compare::put;

/// Returns the member's recorded points once one of them matches.
fn wait_points(browser: &mut Browser, matches: impl Fn(&Value) -> bool) -> Vec<Value> {
    until(|| {
        let response = browser.get("/admin/v1/metrics/history?span_s=600").body;
        let points = response["members"][0]["report"]
            .as_array()
            .cloned()
            .filter(|points| points.iter().any(&matches));
        points.ok_or(response)
    })
}

fn terms(browser: &mut Browser) -> Vec<Value> {
    let response = browser.get("/admin/v1/leader-changes");
    let changes = response.body.as_array().expect("a list").iter();
    changes.map(|change| change["term"].clone()).collect()
}

fn reopen(server: &Member, before: &Browser) -> Browser {
    Browser {
        cookie: before.cookie.clone(),
        ..Browser::new(server)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_survives_restart_and_tolerates_corruption() {
    let dir = TestDir::new("console-history");
    let mut server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    // A rate needs an earlier sample.
    wait_points(&mut browser, |point| point["unix_s"].is_u64());
    let writer = server.rpc().await;
    writer.call(put("a", "1")).await.expect("written");

    let is_busy = |point: &Value| point["puts_per_s"].as_f64() > Some(0.0);
    let busy = wait_points(&mut browser, is_busy)
        .into_iter()
        .find(is_busy)
        .expect("a matching point");
    let key = browser.get("/admin/v1/key/history?key=a").body;
    assert!(key["versions"][0]["unix_ms"].is_u64(), "{key}");

    let first = terms(&mut browser);
    assert_eq!(first.len(), 1);

    server.stop();
    let mut server = member_with_login(&dir).started();
    let mut browser = reopen(&server, &browser);
    let same_time = |point: &Value| point["unix_s"] == busy["unix_s"];
    wait_points(&mut browser, same_time);

    let second = terms(&mut browser);
    assert_eq!(second[1..], first[..], "the election before the restart");

    server.stop();
    let path = dir.path().join("member/metrics-history");
    let file = std::fs::File::options()
        .write(true)
        .open(path)
        .expect("the history file exists");
    let slot_count = 8;
    file.write_all_at(b"?", slot_count)
        .expect("the file is writable");

    let server = member_with_login(&dir).started();
    server.wait_log(|line| line.contains("metrics history is corrupt; resetting it"));
    let mut browser = reopen(&server, &browser);
    assert_eq!(terms(&mut browser).len(), 1);
}
