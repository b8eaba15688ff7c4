//! Top clients and prefixes in the console.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use serde_json::json;

use super::{Browser, PASSWORD, member_with_login, setup_code};
use crate::support::compare::put;

#[tokio::test]
async fn lists_client_with_large_ranges_first() {
    let dir = TestDir::new("console-traffic");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    let to = server.address();
    let connect = async |from: &str| {
        let connected = Rpc::connect_from(from.parse().expect("an address"), to).await;
        connected.expect("the server is listening")
    };
    let writer = connect("127.0.0.2:0").await;
    for number in 0..20 {
        let request = put(&format!("app/orders/{number}"), &"x".repeat(10_000));
        writer.call(request).await.expect("the put succeeds");
    }

    let lister = connect("127.0.0.3:0").await;
    for _ in 0..5 {
        let request = pb::RangeRequest {
            key: "app/".into(),
            range_end: "app0".into(),
            ..Default::default()
        };
        lister.call(request).await.expect("the range succeeds");
    }

    let report = browser.get("/admin/v1/traffic?span_s=300").body;
    for (list, index, address, prefix, method) in [
        ("clients", 0, "127.0.0.3", "app/", "Range"),
        ("clients", 1, "127.0.0.2", "app/orders/", "Put"),
        ("prefixes", 0, "127.0.0.3", "app/", "Range"),
    ] {
        let entry = &report[list][index];
        assert_eq!(entry["client"]["address"], address, "{report}");
        assert_eq!(entry["prefix"]["text"], prefix, "{report}");
        assert_eq!(entry["method"], method, "{report}");
    }
}

#[test]
fn restore_from_the_history_counts_under_its_prefix() {
    let dir = TestDir::new("console-traffic-restore");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "shop/price", "10"]);
    member.run_ok(&["put", "shop/prices", "other"]);
    member.run_ok(&["del", "shop/", "--prefix"]);

    let restore = [
        "keys",
        "rollback",
        "shop/price",
        "--revision",
        "3",
        "--json",
    ];
    let unconfirmed = member.run_cli(&restore);
    assert_eq!(unconfirmed.status.code(), Some(7), "{unconfirmed:?}");

    let report = member.run_ok(&[&restore[..], &["--yes"]].concat());
    let report: serde_json::Value = serde_json::from_str(&report).expect("only JSON is printed");
    assert_eq!(report["created"], 1, "{report}");
    assert_eq!(
        member.run_ok(&["get", "shop/", "--prefix"]),
        "shop/price\n10\n"
    );
    member.run_ok(&[
        "keys",
        "rollback",
        "shop/",
        "--prefix",
        "--revision",
        "3",
        "--yes",
    ]);
    assert_eq!(
        member.run_ok(&["get", "shop/prices"]),
        "shop/prices\nother\n"
    );

    let traffic = member.admin("GET /admin/v1/traffic?span_s=600", None).text;
    assert!(traffic.contains("admin API"), "{traffic}");
}
