//! Whether an application works, as `kvorum app list` and `kvorum status` report it.

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::get;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;
use serde_json::Value;

fn activity(member: &Member, name: &str) -> Value {
    let list = member.run_ok(&["app", "list", "--json"]);
    let list: Vec<Value> = serde_json::from_str(&list).expect("a list");
    let found = list.iter().find(|application| application["name"] == name);
    found.expect("it is listed")["activity"].clone()
}

/// Waits until `kvorum status` does or does not mention a text.
fn wait_status(member: &Member, part: &str, is_expected: bool) -> String {
    until(|| {
        let status = text(&member.run_cli(&["status"]));
        if status.contains(part) == is_expected {
            Ok(status)
        } else {
            Err(status)
        }
    })
}

fn wait_rejected(member: &Member, files: &Files) {
    until(|| {
        let response = files.request(member.address(), "GET /version", &[], "");
        response.err().ok_or("it is accepted")
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: long"]
async fn rejected_application_is_reported_until_it_has_a_working_connection() {
    let dir = TestDir::new("app-status");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let issue = |folder: &str, name: &str, more: &[&str]| {
        let flags = [&["--prefix=/shop/"], more].concat();
        member.issue(&dir.path().join(folder), name, &flags)
    };
    let old = issue("old", "till", &[]);
    let removed = issue("removed", "scanner", &[]);
    let expiring = issue("expiring", "gateway", &["--ttl=3s", "--no-renewal"]);
    assert_eq!(activity(&member, "till")["status"], "not_connected");

    let rpc = old.connect(member.address()).await.expect("it is accepted");
    rpc.call(get("/shop/price")).await.expect("it may read");
    let used = until(|| {
        let used = activity(&member, "till")["certificates"][0].clone();
        if used["connections"] == 1 {
            Ok(used)
        } else {
            Err(used)
        }
    });

    // The client keeps the old certificate.
    let new = issue("new", "till", &[]);
    let serial = used["certificate"]["serial"].as_str().expect("a serial");
    member.run_ok(&["cert", "revoke", serial]);
    member.run_ok(&["app", "remove", "scanner"]);
    until(|| {
        for files in [&removed, &expiring, &old] {
            wait_rejected(&member, files);
        }
        let status = activity(&member, "till")["status"].clone();
        (status == "certificate_revoked")
            .then_some(())
            .ok_or(status)
    });

    let status = wait_status(&member, "till is connecting", true);
    assert!(
        status.contains(serial) && !status.contains("scanner is"),
        "{status}"
    );
    assert_eq!(
        activity(&member, "gateway")["status"],
        "certificate_expired"
    );
    let list = member.run_ok(&["app", "list"]);
    assert!(
        list.contains("Rejected: certificate revoked") && !list.contains("scanner"),
        "{list}"
    );

    let rpc = new.connect(member.address()).await.expect("it is accepted");
    rpc.call(get("/shop/price")).await.expect("it may read");
    wait_rejected(&member, &old);
    wait_status(&member, "till is connecting", false);
    assert_eq!(activity(&member, "till")["status"], "active");
}

#[test]
fn user_delete_says_when_a_certificate_keeps_working() {
    let dir = TestDir::new("user-delete");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    member.issue(&dir.path().join("till"), "till", &["--prefix=/shop/"]);
    member.run_ok(&["user", "add", "ada", "--no-password"]);

    let delete = |user| text(&member.run_cli(&["user", "delete", user]));
    assert_eq!(delete("ada"), "User ada deleted\n");
    let output = delete("till");
    assert!(
        output.contains("kvorum cert revoke --user till"),
        "{output}"
    );
    member.run_ok(&["cert", "revoke", "--user", "till"]);
}

#[test]
fn import_does_not_print_the_target_of_a_link() {
    let dir = TestDir::new("import-link");
    let member = Member::with_ca(&dir, "a").started();
    let (secret, link) = (dir.path().join("secret"), dir.path().join("keys.yaml"));
    std::fs::write(&secret, "password: hunter2\n").expect("it is writable");
    std::os::unix::fs::symlink(&secret, &link).expect("it is new");

    let link = link.to_str().expect("UTF-8");
    let output = text(&member.run_cli(&["keys", "import", link, "--dry-run"]));
    assert!(
        output.contains("is a link") && !output.contains("hunter2"),
        "{output}"
    );
}

#[test]
fn development_image_rejects_foreign_pages() {
    let image = include_str!("../../../packaging/Dockerfile");
    let (_, cors) = image.split_once("KVORUM_CORS=").expect("it is set");
    let cors = format!("--cors={}", cors.split(' ').next().expect("a value"));
    let member = Member::plain(&TestDir::new("foreign-pages"))
        .flag(cors)
        .started();

    for (headers, status) in [
        (&["Host: kvorum:2379"][..], 200),
        (
            &["Host: localhost:2379", "Origin: http://localhost:2379"],
            200,
        ),
        (
            &["Host: localhost:2379", "Origin: https://evil.example"],
            403,
        ),
        (
            &[
                "Host: evil.example:2379",
                "Origin: http://evil.example:2379",
            ],
            421,
        ),
        (&["Host: evil.example:2379", "User-Agent: Mozilla/5.0"], 421),
    ] {
        let socket = std::net::TcpStream::connect(member.address()).expect("it listens");
        let response =
            kvorum_tests::http::request(socket, "POST /v3/kv/put", headers, r#"{"key":"aw=="}"#);
        assert_eq!(response.expect("a response").status, status, "{headers:?}");
    }
}
