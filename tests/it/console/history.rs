//! Recorded figures and leader changes: a restart keeps them, and a damaged file costs nothing else.

use std::os::unix::fs::FileExt as _;

use kvorum_tests::process::{Server, TestDir};
use kvorum_tests::until::until;
use serde_json::{Value, json};

use super::{Browser, PASSWORD, invitation, options};
use crate::support::compare::put;
use crate::support::rpc::Rpc;

/// Returns the recorded points of the only member, once one of them is as wanted.
fn wait_points(browser: &mut Browser, wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
    until(|| {
        let answer = browser.get("/admin/v1/history?span_s=600").body;
        let points = answer["members"][0]["report"].as_array().cloned();
        let points = points.filter(|points| points.iter().any(&wanted));
        points.ok_or(answer)
    })
}

fn terms(browser: &mut Browser) -> Vec<Value> {
    let changes = browser.get("/admin/v1/leaders").body;
    let changes = changes.as_array().expect("a list").iter();
    changes.map(|change| change["term"].clone()).collect()
}

fn reopen(server: &Server, before: &Browser) -> Browser {
    Browser {
        cookie: before.cookie.clone(),
        ..Browser::of(server)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_keeps_the_figures_and_a_damaged_file_does_not_stop_the_member() {
    let dir = TestDir::new("console-history");
    let mut server = options(&dir).start();
    let mut browser = Browser::of(&server);
    let setup = json!({"code": invitation(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    // The time of a revision is known if the one before it is recorded.
    wait_points(&mut browser, |point| point["revision"] == 1);
    let writer = Rpc::connect(&server.url()).await.expect("accepts");
    writer.call(put("a", "1")).await.expect("written");

    let is_busy = |point: &Value| point["puts_per_s"].as_f64() > Some(0.0);
    let busy = wait_points(&mut browser, is_busy);
    let busy = busy.into_iter().find(is_busy).expect("it was found");
    let key = browser.get("/admin/v1/key/history?key=a").body;
    assert!(key["versions"][0]["unix_s"].is_u64(), "{key}");

    let first = terms(&mut browser);
    assert_eq!(first.len(), 1);

    assert!(server.terminate().success());
    let mut server = options(&dir).start();
    let mut browser = reopen(&server, &browser);
    let same_time = |point: &Value| point["unix_s"] == busy["unix_s"];
    wait_points(&mut browser, same_time);

    let second = terms(&mut browser);
    assert_eq!(second[1..], first[..], "the election before the restart");

    assert!(server.terminate().success());
    let path = dir.path().join("member/history");
    let file = std::fs::File::options().write(true).open(path);
    let file = file.expect("it is there");
    file.write_all_at(b"?", 3).expect("in the file");

    let server = options(&dir).start();
    server.wait_log(|line| line.contains("they begin anew"));
    let mut browser = reopen(&server, &browser);
    assert_eq!(terms(&mut browser).len(), 1);
}
