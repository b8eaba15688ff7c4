//! Which instance of an application fails and why, as `kvorum app list` and `kvorum status` report it.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::{get, op, put, txn};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::tls::Files;
use kvorum_tests::until::{until, within};
use kvorum_types::Timestamp;
use serde_json::{Value, json};

/// Bodies that read and write the key `/shop/a`.
const READ: (&str, &str) = ("range", r#"{"key":"L3Nob3AvYQ=="}"#);
const WRITE: (&str, &str) = ("put", r#"{"key":"L3Nob3AvYQ=="}"#);

fn activity(member: &Member, name: &str) -> Value {
    let application = member.run_ok(&["app", "list", name, "--json"]);
    serde_json::from_str::<Value>(&application).expect("JSON")["activity"].take()
}

/// Waits until the value at a JSON pointer of an application's activity is as expected.
fn wait_for(member: &Member, name: &str, pointer: &str, expected: &Value) {
    until(|| {
        let activity = activity(member, name);
        let is_expected = activity.pointer(pointer) == Some(expected);
        is_expected.then_some(()).ok_or(activity)
    });
}

/// Sends a request from the address `127.0.0.HOST`. Returns `true` if it succeeds.
fn curl(host: u8, url: &str, flags: &[String], (method, body): (&str, &str)) -> bool {
    let mut curl = Command::new("curl");
    curl.args(["-fs", "-m", "20", "--interface", &format!("127.0.0.{host}")]);
    curl.args(flags).arg(format!("{url}/v3/kv/{method}"));
    output(curl.args(["-d", body])).status.success()
}

fn curl_flags(files: &Files) -> Vec<String> {
    let flags = files.flags().into_iter();
    let flags = flags.flat_map(|flag| Vec::from_iter(flag.splitn(2, '=').map(str::to_owned)));
    flags.collect()
}

#[test]
#[ignore = "slow tier"]
fn failing_instance_warns_until_it_works_or_is_dismissed() {
    if program_or_skip("curl").is_none() {
        return;
    }
    let dir = TestDir::new("instances-failing");
    let cluster = Cluster::with_ca(&dir, 3, &[]);
    let first = &cluster.members[0];
    let issue = |folder: &str, name: &str, flags: &[&str]| {
        curl_flags(&first.issue(&dir.path().join(folder), name, flags))
    };
    let revoked = issue("revoked", "till", &["--prefix=/shop/"]);
    let serial = activity(first, "till")["certificates"][0]["certificate"]["serial"].take();
    let serial = serial.as_str().expect("a serial number");
    let working = issue("working", "till", &["--prefix=/shop/"]);
    let reader = issue("reader", "reader", &["--prefix=/shop/", "--read-only"]);
    let removed = issue("removed", "scanner", &["--prefix=/shop/"]);
    let expired = issue("expired", "gateway", &["--prefix=/shop/", "--ttl=3s"]);
    first.run_ok(&["cert", "revoke", serial]);
    first.run_ok(&["app", "remove", "scanner"]);

    // Each member sees only a third of the attempts. The revoked certificate is presented from the working host too.
    let mut urls = cluster.members.iter().map(Member::url).cycle();
    let mut send_all = || {
        let url = urls.next().expect("it cycles");
        for (host, flags, request) in [
            (21, &working, WRITE),
            (21, &revoked, READ),
            (22, &revoked, READ),
            (23, &reader, READ),
            (23, &reader, WRITE),
            (24, &removed, READ),
            (25, &expired, READ),
        ] {
            curl(host, &url, flags, request);
        }
    };
    let mut wait_for_status = |present: &[&str], absent: &[&str]| {
        let waited = within(Duration::from_mins(3), Duration::from_secs(1), || {
            send_all();
            let status = text(&first.run_cli(&["status"]));
            let status = Vec::from_iter(status.split_whitespace()).join(" ");
            let is_expected = present.iter().all(|part| status.contains(part))
                && !absent.iter().any(|part| status.contains(part));
            is_expected.then_some(()).ok_or(status)
        });
        waited.expect("the status is as expected");
    };

    let denied = "cannot write: no permission to write key /shop/a";
    let rejected = format!("{serial} cannot connect: the certificate is revoked");
    let alerts = [denied, &rejected, "has expired", "Also failing"];
    wait_for_status(&alerts, &["scanner at", "error rate"]);
    assert_eq!(activity(first, "reader")["status"], "failing");
    let till = activity(&cluster.members[2], "till");
    assert_eq!(till["status"], "partly_failing");
    let instances = till["instances"].as_array().expect("a list").iter();
    let states = instances.map(|instance| json!([instance["address"], instance["state"]]));
    let expected = json!([
        ["127.0.0.21", "failing"],
        ["127.0.0.22", "failing"],
        ["127.0.0.21", "working"]
    ]);
    assert_eq!(Value::from_iter(states), expected);

    first.run_ok(&["app", "dismiss", "till", "--address=127.0.0.21"]);
    wait_for_status(&[denied, "till at 127.0.0.22"], &["Also failing"]);
    first.run_ok(&["app", "dismiss", "till", "--certificate", serial]);
    wait_for_status(&[denied, "gateway at"], &["till at"]);
    assert_eq!(activity(first, "till")["status"], "active");

    first.run_ok(&["app", "update", "reader", "--prefix=/shop/", "--read-write"]);
    wait_for_status(&["gateway at"], &[denied]);
}

#[test]
#[ignore = "slow tier"]
fn dismissals_are_converted_and_concurrent_ones_all_count() {
    const HOSTS: std::ops::Range<u8> = 21..27;
    if program_or_skip("curl").is_none() {
        return;
    }
    let dir = TestDir::new("instances-dismissals");
    let mut member = Member::with_ca(&dir, "a").started();
    let files = member.issue(&dir.path().join("till"), "till", &["--prefix=/other/"]);
    let serial = activity(&member, "till")["certificates"][0]["certificate"]["serial"].take();

    let count_failures = |member: &Member, is_dismissed: bool| {
        for host in HOSTS {
            curl(host, &member.url(), &curl_flags(&files), WRITE);
        }
        let till = activity(member, "till");
        let instances = till["instances"].as_array().expect("a list").iter();
        instances
            .filter(|instance| instance["failure"]["is_dismissed"] == is_dismissed)
            .count()
    };
    let wait_for_all = |member: &Member, is_dismissed: bool| {
        let waited = within(Duration::from_mins(3), Duration::from_secs(1), || {
            let count = count_failures(member, is_dismissed);
            (count == HOSTS.len()).then_some(()).ok_or(count)
        });
        waited.expect("all instances are in that state");
    };
    wait_for_all(&member, false);

    // The first one is dismissed in the format of feature level 3.
    let (now_ms, serial) = (Timestamp::now().unix_ms(), serial.as_str().expect("text"));
    let entry = format!("instance {now_ms} write 127.0.0.21 {serial} till");
    let setting = format!("dismissed-advice={}", json!(["no-backups", entry]));
    member.run_ok(&["config", "set", &setting]);
    until(|| {
        let settings = member.run_ok(&["config", "list", "--json"]);
        let is_converted = settings.contains("no-backups") && !settings.contains("127.0.0.21");
        is_converted.then_some(()).ok_or(settings)
    });

    let commands = HOSTS.skip(1).map(|host| {
        let address = format!("--address=127.0.0.{host}");
        let mut command = member.cli(&["app", "dismiss", "till", &address]);
        command.spawn().expect("it starts")
    });
    for mut command in Vec::from_iter(commands) {
        assert!(command.wait().expect("it has started").success());
    }
    wait_for_all(&member, true);

    let snapshot = dir.path().join("snapshot.db").display().to_string();
    member.run_ok(&["snapshot", "save", &snapshot]);
    member.stop();
    let mut restored = Member::with_ca(&dir, "restored");
    let mut restore = restored.cli_with_settings(&["restore", "--original-is-gone"]);
    restore.args(["--from", &snapshot, "--pki-dir"]);
    succeeded(&output(restore.arg(member.data_dir.join("pki")))).expect("restores");
    restored.start();
    wait_for_all(&restored, true);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_has_its_watchers_and_says_why_they_ended() {
    let dir = TestDir::new("instances-watchers");
    let member = Member::with_ca(&dir, "a").started();
    let files = member.issue(&dir.path().join("till"), "till", &["--prefix=/shop/"]);
    let rpc = files.connect(member.address()).await.expect("accepted");
    let expect = |field: &str, value: Value| {
        wait_for(&member, "till", &format!("/instances/0/{field}"), &value);
    };

    // None of these is a successful read or write.
    let mut failed = txn(vec![op(put("/shop/a", "1"))]);
    failed.compare.push(pb::Compare {
        key: "/shop/a".into(),
        result: pb::compare::CompareResult::NotEqual.into(),
        ..pb::Compare::default()
    });
    assert!(!rpc.call(failed).await.expect("it is valid").succeeded);
    rpc.call(get("health")).await.expect("a probe");
    rpc.call(pb::StatusRequest {}).await.expect("permitted");
    expect("state", json!("connected"));

    let watch = rpc.open::<pb::WatchRequest>();
    for key in ["/shop/a", "/shop/b", "/shop/c", "/shop/d"] {
        let create = pb::WatchCreateRequest {
            key: key.into(),
            ..pb::WatchCreateRequest::default()
        };
        watch.create(create).await;
    }
    watch.cancel(0).await;
    expect("watchers", json!(3));
    expect("state", json!("working"));
    expect("last_error", Value::Null);

    member.run_ok(&["app", "update", "till", "--prefix=/tills/"]);
    expect("watchers", json!(0));
    expect("last_error/count", json!(3));
    let list = member.run_ok(&["app", "list"]);
    assert!(
        list.contains("3 watchers ended with") && list.contains("restart it"),
        "{list}"
    );
}

#[test]
fn unidentified_clients_are_listed_with_their_reason() {
    if program_or_skip("curl").is_none() {
        return;
    }
    let dir = TestDir::new("instances-unidentified");
    let [member, other] = ["a", "b"].map(|name| Member::with_ca(&dir, name).started());
    let issue = |member: &Member| {
        let out_dir = dir.path().join(format!("till-{}", member.name()));
        member.issue(&out_dir, "till", &["--prefix=/shop/"])
    };
    let (own, foreign) = (issue(&member), issue(&other));
    let mixed = |holder: &Files, trusted: &Files| {
        curl_flags(&Files {
            cert: holder.cert.clone(),
            key: holder.key.clone(),
            roots: trusted.roots.clone(),
        })
    };

    drop(TcpStream::connect(member.address()).expect("a probe"));
    let url = member.url();
    let only_ca = ["--cacert".to_owned(), own.roots.display().to_string()];
    assert!(!curl(41, &url.replace("https:", "http:"), &[], READ));
    assert!(!curl(42, &url, &only_ca, READ));
    assert!(!curl(43, &url, &mixed(&foreign, &own), READ));
    assert!(!curl(44, &url, &mixed(&own, &foreign), READ));
    assert!(curl(45, &url, &mixed(&own, &own), READ));

    let expected = [
        "127.0.0.41 no_tls",
        "127.0.0.42 no_certificate",
        "127.0.0.43 foreign_certificate",
        "127.0.0.44 untrusted_ca",
    ];
    until(|| {
        let response = member.admin("GET /admin/v1/applications", None).body;
        let clients = response["unidentified"].as_array().expect("a list").iter();
        let describe = |client: &Value| format!("{} {}", client["address"], client["reason"]);
        let mut listed = Vec::from_iter(clients.map(|client| describe(client).replace('"', "")));
        listed.sort();
        (listed == expected).then_some(()).ok_or(listed)
    });
    assert!(member.run_ok(&["app", "list"]).contains("127.0.0.44"));
}
