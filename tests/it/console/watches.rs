//! Watches in the console: the slowest client is listed first, and an administrator can cancel its watch.

use std::net::SocketAddr;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Duplex, Rpc};
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use super::{Browser, PASSWORD, member_with_login, setup_code};
use crate::support::compare::put;

/// Enough data to fill the buffers of a client that does not read.
const PUTS: usize = 200;
const VALUE_BYTES: usize = 64 << 10;

/// Watches `app/` from the given source address, so that it counts as a separate client.
async fn watch(server: &Member, from: &str) -> Duplex<pb::WatchRequest> {
    let from: SocketAddr = from.parse().expect("an address");
    let to = server.address();
    let rpc = Rpc::connect_from(from, to)
        .await
        .expect("the server is listening");
    let mut stream = rpc.open::<pb::WatchRequest>();
    let create = pb::WatchCreateRequest {
        key: "app/".into(),
        range_end: "app0".into(),
        ..Default::default()
    };
    stream.create(create).await;

    let created = next(&mut stream).await;
    assert!(created.created && !created.canceled, "{created:?}");
    stream
}

async fn next(stream: &mut Duplex<pb::WatchRequest>) -> pb::WatchResponse {
    let response = timeout(WAIT_TIMEOUT, stream.next()).await;
    response.expect("no timeout").expect("the stream is open")
}

/// Polls until the first client is reported as lagging, and returns the member's report.
async fn wait_until_late(browser: &mut Browser) -> Value {
    until_async(async || {
        let member = browser.get("/admin/v1/watches").body[0].clone();
        if member["report"]["clients"][0]["lagging"] == 1 {
            Ok(member)
        } else {
            Err(member)
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_slow_watcher_first_and_cancels_it() {
    let dir = TestDir::new("console-watches");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    let mut reader = watch(&server, "127.0.0.2:0").await;
    let mut stalled = watch(&server, "127.0.0.3:0").await;
    let writer = server.rpc().await;
    let value = "x".repeat(VALUE_BYTES);
    for number in 0..PUTS {
        let written = writer.call(put(&format!("app/{number}"), &value)).await;
        written.expect("written");
        assert_eq!(next(&mut reader).await.events.len(), 1);
    }

    let member = wait_until_late(&mut browser).await;
    let clients = &member["report"]["clients"];
    let slow = &member["report"]["watches"][0];
    let addresses: Vec<_> = [0, 1]
        .map(|index| &clients[index]["client"]["address"])
        .into();
    assert_eq!(addresses, ["127.0.0.3", "127.0.0.2"]);
    assert_eq!(clients[1]["lagging"], 0, "{clients}");
    assert_eq!(clients[1]["opened_last_minute"], 1, "{clients}");
    assert_eq!(
        (&slow["client"]["address"], &slow["lagging"]),
        (&json!("127.0.0.3"), &json!(1))
    );
    assert_eq!(slow["key"]["text"], "app/");

    let behind = slow["behind_revisions"].as_u64();
    assert!(
        (1..=PUTS as u64).contains(&behind.expect("a number")),
        "{slow}"
    );
    assert!(slow["buffered_bytes"].as_u64() > Some(0), "{slow}");

    let request = json!({"member_id": member["member_id"], "id": slow["id"]});
    let ended = browser.post("/admin/v1/watches/cancel", &request);
    assert_eq!(ended.status, 200, "{}", ended.body);

    let again = browser.post("/admin/v1/watches/cancel", &request);
    assert_eq!(again.status, 404, "{}", again.body);
    let mut events = 0;
    let last = loop {
        let response = next(&mut stalled).await;
        if response.canceled {
            break response;
        }
        events += response.events.len();
    };
    assert!(last.cancel_reason.contains("administrator"), "{last:?}");
    assert!(
        (1..PUTS).contains(&events),
        "{events} events before the end"
    );

    // Other watchers are unaffected.
    writer.call(put("app/more", "1")).await.expect("written");
    assert_eq!(next(&mut reader).await.events.len(), 1);

    let audit = browser.audit_log();
    let is_canceled = |line: &String| line.contains("watch canceled") && line.ends_with(r#""ok""#);
    assert!(audit.iter().any(is_canceled), "{audit:?}");
}

/// Waits until the instances that watch `app/` have these addresses and states for its latest change.
async fn wait_for_deliveries(browser: &mut Browser, expected: &[&str]) -> Value {
    until_async(async || {
        let range = browser.get("/admin/v1/watches/deliveries").body["ranges"][0].clone();
        let describe = |instance: &Value| {
            let has_latest =
                instance["confirmed_revision"].as_i64() >= range["latest"]["revision"].as_i64();
            let state = match (instance["gone_ms"].is_null(), has_latest) {
                (true, true) => "delivered",
                (true, false) => "behind",
                (false, true) => "gone after it",
                (false, false) => "gone before it",
            };
            format!(
                "{} {state}",
                instance["address"].as_str().unwrap_or_default()
            )
        };

        let found = Vec::from_iter(
            range["instances"]
                .as_array()
                .into_iter()
                .flatten()
                .map(describe),
        );
        if found == expected {
            Ok(range)
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_to_which_instances_the_latest_change_was_delivered() {
    let dir = TestDir::new("console-deliveries");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    let mut reader = watch(&server, "127.0.0.2:0").await;
    let leaving = watch(&server, "127.0.0.3:0").await;
    let writer = server.rpc().await;
    writer.call(put("app/a", "1")).await.expect("written");
    next(&mut reader).await;
    wait_for_deliveries(
        &mut browser,
        &["127.0.0.2 delivered", "127.0.0.3 delivered"],
    )
    .await;

    // A write to another key is no change of the folder.
    drop(leaving);
    let after = ["127.0.0.2 delivered", "127.0.0.3 gone after it"];
    wait_for_deliveries(&mut browser, &after).await;
    writer.call(put("other", "1")).await.expect("written");
    let range = wait_for_deliveries(&mut browser, &after).await;
    assert_eq!(range["latest"]["revision"], 2);

    let _stalled = watch(&server, "127.0.0.4:0").await;
    let value = "x".repeat(VALUE_BYTES);
    for _ in 0..PUTS {
        writer.call(put("app/a", &value)).await.expect("written");
        next(&mut reader).await;
    }
    let mut expected = [
        "127.0.0.2 delivered",
        "127.0.0.3 gone before it",
        "127.0.0.4 behind",
    ];
    wait_for_deliveries(&mut browser, &expected).await;

    let _returned = watch(&server, "127.0.0.3:0").await;
    expected[1] = "127.0.0.3 delivered";
    let range = wait_for_deliveries(&mut browser, &expected).await;
    assert!(
        range["instances"][1]["start_revision"].as_i64() > range["latest"]["revision"].as_i64()
    );
}

#[test]
fn frozen_client_is_behind_on_one_small_change_until_it_reads_again() {
    let dir = TestDir::new("console-frozen-watcher");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    // The connections of a single-threaded runtime run only within `block_on`.
    let running = Runtime::new().expect("a runtime");
    let frozen = Builder::new_current_thread().enable_all().build();
    let frozen = frozen.expect("a runtime");
    let _reader = running.block_on(watch(&server, "127.0.0.2:0"));
    let _stuck = frozen.block_on(watch(&server, "127.0.0.3:0"));

    running.block_on(async {
        let writer = server.rpc().await;
        writer.call(put("app/a", "1")).await.expect("written");
        let range = &browser.get("/admin/v1/watches/deliveries").body["ranges"][0];
        assert_eq!(range["instances"][1]["confirmed_revision"], 1, "{range}");
        wait_for_deliveries(&mut browser, &["127.0.0.2 delivered", "127.0.0.3 behind"]).await;

        let member = wait_until_late(&mut browser).await;
        assert_eq!(member["report"]["watches"][0]["behind_revisions"], 1);
    });

    let delivered = ["127.0.0.2 delivered", "127.0.0.3 delivered"];
    frozen.block_on(wait_for_deliveries(&mut browser, &delivered));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn restarted_member_still_lists_an_instance_that_has_not_returned() {
    let dir = TestDir::new("console-saved-watches");
    let mut server = member_with_login(&dir).flag("--log-level=debug").started();
    let _watch = watch(&server, "127.0.0.3:0").await;
    server.wait_log(|line| line.contains("saved the list of watching instances"));
    server.kill();
    server.start();

    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    let writer = server.rpc().await;
    writer.call(put("app/a", "1")).await.expect("written");
    wait_for_deliveries(&mut browser, &["127.0.0.3 gone before it"]).await;
}
