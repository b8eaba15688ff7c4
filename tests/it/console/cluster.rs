//! Console of a cluster: all members share users and sessions.

use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use super::{Browser, PASSWORD, code_of, create_link, member_with_login};
use crate::support::compare::{delete, get, put};

/// Starts three members, each with one optional extra flag.
pub(super) fn start(dir: &TestDir, flags: [&str; 3]) -> Vec<Member> {
    let members = flags.map(|flag| member_with_login(dir).flags(flag.split_whitespace()));
    Cluster::fixed(members).started().members
}

fn resume(member: &Member, cookie: &str) -> Browser {
    Browser {
        cookie: cookie.to_owned(),
        ..Browser::new(member)
    }
}

/// Sets the password of root.
pub(super) fn sign_up(member: &Member) -> Browser {
    let code = until(|| {
        let response = create_link(member, &json!({})).body;
        response["url"].as_str().map(code_of).ok_or(response)
    });
    let mut browser = Browser::new(member);
    let setup = json!({"code": code, "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);
    browser
}

/// Waits until a request with this cookie returns `status`.
fn wait_for_status(member: &Member, cookie: &str, status: u16) {
    until(|| {
        let actual = resume(member, cookie).get("/admin/v1/overview").status;
        (actual == status).then_some(()).ok_or(actual)
    });
}

#[test]
fn session_survives_member_crash() {
    let dir = TestDir::new("console-several");
    let mut members = start(&dir, [""; 3]);
    let browser = sign_up(&members[0]);
    let cookie = browser.cookie.clone();
    for member in &members {
        wait_for_status(member, &cookie, 200);
    }

    members[0].kill();
    for member in &members[1..] {
        wait_for_status(member, &cookie, 200);
    }

    // Logging out on one member ends the session on all.
    until(|| {
        let response = resume(&members[1], &cookie).post("/admin/v1/logout", &json!({}));
        (response.status == 200).then_some(()).ok_or(response.body)
    });
    for member in &members[1..] {
        wait_for_status(member, &cookie, 401);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivors_keep_the_requests_and_errors_of_a_dead_member() {
    let dir = TestDir::new("console-dead-history");
    let mut members = start(&dir, [""; 3]);
    let cookie = sign_up(&members[0]).cookie;
    let url = members[2].url();
    let rpc = Rpc::connect(&url).await.expect("the member is listening");
    rpc.call(put("a", "1")).await.expect("written");
    rpc.call(delete("a")).await.expect("deleted");
    let mut future = get("a");
    future.revision = 1000;
    rpc.call(future).await.expect_err("a future revision");

    let mut gateway = Browser {
        host: url.trim_start_matches("http://").to_owned(),
        cookie: String::new(),
    };
    assert_eq!(
        gateway.post("/v3/kv/range", &json!({"key": "YQ=="})).status,
        200
    );

    // A second that was sampled late covers several, so the rates are weighted by the time since the previous point.
    let total = |history: &Value, pointer: &str| {
        let points = history["members"][2]["report"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let counts = points.windows(2).filter_map(|pair| {
            let seconds = pair[1]["unix_s"].as_f64()? - pair[0]["unix_s"].as_f64()?;
            Some(pair[1].pointer(pointer)?.as_f64()? * seconds)
        });
        let first = points
            .first()
            .and_then(|point| point.pointer(pointer)?.as_f64());
        counts.chain(first).sum::<f64>().round() as u64
    };
    let wait_history = |member: &Member, is_complete: &dyn Fn(&Value) -> bool| {
        until(|| {
            let history = resume(member, &cookie)
                .get("/admin/v1/metrics/history?span_s=300")
                .body;
            if is_complete(&history) {
                Ok(history)
            } else {
                Err(history)
            }
        })
    };

    // Two more points give the last request time to reach the peers.
    let count = |history: &Value| {
        history["members"][2]["report"]
            .as_array()
            .map_or(0, Vec::len)
    };
    let alive = wait_history(&members[2], &|history| {
        total(history, "/requests/range") > 0
    });
    wait_history(&members[2], &|history| count(history) >= count(&alive) + 2);
    members[2].kill();

    for survivor in &members[..2] {
        let history = wait_history(survivor, &|history| {
            history["unreachable"][0]["last_unix_s"].is_u64()
        });
        for pointer in [
            "/requests/put",
            "/requests/delete",
            "/requests/range",
            "/puts_per_s",
            "/errors_per_s",
        ] {
            assert_eq!(total(&history, pointer), 1, "{pointer} in {history}");
        }

        let mut points = history["members"][2]["report"]
            .as_array()
            .into_iter()
            .flatten();
        assert!(
            points.any(|point| point["errors"][0]["code"] == tonic::Code::OutOfRange as u8),
            "{history}"
        );
        assert!(
            total(&history, "/network/peer_sent_bytes_per_s") > 0,
            "{history}"
        );
    }
}

#[test]
fn follower_transfers_leadership_and_removes_member() {
    let dir = TestDir::new("console-members");
    let members = start(&dir, [""; 3]);
    let cookie = sign_up(&members[0]).cookie;
    members
        .iter()
        .for_each(|member| wait_for_status(member, &cookie, 200));

    let (ids, leader) = until(|| {
        // The overview may be a second old, from before the election.
        let overview = resume(&members[0], &cookie).get("/admin/v1/overview").body;
        let ids = [0, 1, 2].map(|index| overview["members"][index]["id"].clone());
        let is_leader = |id: &Value| *id == overview["raft"]["leader_id"];
        let leader = ids.iter().position(is_leader);
        leader.map(|leader| (ids, leader)).ok_or(overview)
    });
    let own = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let mut browser = resume(&members[own], &cookie);

    let moved = browser.post(
        "/admin/v1/members/transfer-leadership",
        &json!({"member_id": ids[other]}),
    );
    assert_eq!(moved.status, 200, "{}", moved.body);

    let latest = until(|| {
        let changes = browser.get("/admin/v1/leader-changes").body;
        let latest = changes[0].clone();
        let is_new = latest["leader"] == format!("m{other}");
        is_new.then_some(latest).ok_or(changes)
    });
    assert_eq!(latest["cause"], json!({"requested": {"by": "root"}}));

    // The removal is rejected until all members have been connected for five seconds.
    let removal = json!({"member_id": ids[leader]});
    until(|| {
        let removed = browser.post("/admin/v1/members/remove", &removal);
        let status = removed.status;
        assert!(matches!(status, 200 | 409 | 503), "{}", removed.body);
        (status == 200).then_some(()).ok_or(removed.body)
    });
    until(|| {
        let left = browser.get("/admin/v1/overview").body;
        let count = left["members"].as_array().map(Vec::len);
        (count == Some(2)).then_some(()).ok_or(left)
    });
    let log = browser.audit_log();
    assert!(log[0].contains("member removed"), "{log:?}");
}

#[test]
fn shows_settings_and_logs_of_all_members() {
    let dir = TestDir::new("console-settings");
    let members = start(&dir, ["", "--max-txn-ops=7", ""]);
    let mut browser = sign_up(&members[0]);
    let settings = until(|| {
        let settings = browser.get("/admin/v1/settings").body;
        if (0..3).all(|index| settings[index]["report"].is_array()) {
            Ok(settings)
        } else {
            Err(settings)
        }
    });
    let find = |index: usize, name: &str| {
        let mut all = settings[index]["report"].as_array().into_iter().flatten();
        let found = all
            .find(|setting| setting["name"] == name)
            .unwrap_or_else(|| panic!("{name} is not in {settings}"));
        (found["value"].clone(), found["source"].clone())
    };

    let default = (json!("128"), json!("default"));
    assert_eq!(find(0, "max-txn-ops"), default);
    let flag = (json!("7"), json!("flag --max-txn-ops"));
    assert_eq!(find(1, "max-txn-ops"), flag);
    assert_eq!(find(2, "name").0, "m2");

    // Lines logged before the first query are included.
    let logs = browser.get("/admin/v1/logs?text=STARTING&level=info").body;
    let mut after = String::new();
    for index in 0..3 {
        let page = &logs[index]["report"];
        let own = format!("name=m{index}");
        let mut lines = page["lines"].as_array().into_iter().flatten();
        let has_own = lines.any(|line| {
            line["text"]
                .as_str()
                .is_some_and(|text| text.contains(&own))
        });
        assert!(has_own, "{own}: {logs}");
        let id = logs[index]["member_id"].as_str().expect("a member ID");
        after += &format!("{id}:{},", page["last"]);
    }

    let next = browser.get(&format!("/admin/v1/logs?text=STARTING&after={after}"));
    for index in 0..3 {
        assert_eq!(next.body[index]["report"]["lines"], json!([]), "{after}");
    }

    // The setup link appears only in the process's own log.
    let hidden = browser.get("/admin/v1/logs?text=setup%23").body;
    assert_eq!(hidden[0]["report"]["lines"], json!([]));
}

#[test]
fn commands_print_logs_and_audit_log() {
    let dir = TestDir::new("console-log-commands");
    let members = start(&dir, ["", "", ""]);
    sign_up(&members[0]);
    let prints = |args: &[&str], expected: &[&str], line_count: usize| {
        until(|| {
            let output = members[1].run_cli(args);

            let text = String::from_utf8_lossy(&output.stdout);
            let is_expected = expected.iter().all(|part| text.contains(part))
                && text.lines().count() == line_count;
            (output.status.success() && is_expected)
                .then_some(())
                .ok_or(format!("{args:?}: {output:?}"))
        });
    };

    prints(
        &["logs", "--filter", "ready to serve client"],
        &[" m0 ", " m1 ", " m2 "],
        3,
    );
    prints(
        &["events", "--since", "1h", "--filter", "link used"],
        &["TIME", "root", "setup link used"],
        2,
    );
    prints(&["events", "--failed"], &["TIME"], 1);
}
