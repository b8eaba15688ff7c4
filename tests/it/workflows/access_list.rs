//! An auditor asks who can get in, and an administrator ends each access.

use std::fs;

use kvorum_tests::cli::{Host, output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use crate::support::single_spaced;

fn run(member: &Member, line: &str) -> String {
    member.run_ok(&line.split(' ').collect::<Vec<_>>())
}

fn entries(member: &Member) -> Vec<Value> {
    let list: Value = serde_json::from_str(&run(member, "access --json")).expect("JSON");
    list["entries"].as_array().expect("a list").clone()
}

fn entry(member: &Member, name: &str) -> Value {
    let mut entries = entries(member).into_iter();
    entries
        .find(|entry| entry["name"] == name)
        .unwrap_or_default()
}

/// Returns the name, the type, the level and the types of credentials of each entry.
fn summary(member: &Member) -> Vec<String> {
    let line = |entry: &Value| {
        let credentials = entry["credentials"].as_array().expect("a list").iter();
        let words = [&entry["name"], &entry["kind"], &entry["level"]].into_iter();
        let words = words.chain(credentials.map(|credential| &credential["kind"]));
        Vec::from_iter(words.filter_map(Value::as_str)).join(" ")
    };
    entries(member).iter().map(line).collect()
}

#[test]
fn lists_every_way_in_until_it_is_ended() {
    let dir = TestDir::new("access-list");
    let member = Member::with_ca(&dir, "a").flag("--listen-console-url=https://127.0.0.1:0");
    let cluster = Cluster::joined([member]);
    let member = &cluster.members[0];

    member.issue(&dir.path().join("ada"), "ada", &["--admin"]);
    member.issue(&dir.path().join("till"), "till", &["--prefix=/till/"]);
    for line in [
        "admin add dan --remote",
        "token create --name spare",
        "user add bob:a-long-password",
        "admin login-link --user bob",
        "admin login-link",
        "user add eve --no-password",
        "user grant-role eve kvorum:observer",
    ] {
        run(member, line);
    }

    let root = "root user administrator certificate login_link";
    let expected = [
        "ada user administrator certificate",
        "dan user administrator token",
        root,
        "spare host administrator token",
        "eve user observer",
        "bob user keys password login_link",
        "till application keys certificate",
    ];
    until(|| match summary(member) {
        found if found == expected => Ok(()),
        found => Err(found),
    });

    let id_of = |name| entry(member, name)["credentials"][0]["id"].clone();
    let serial = id_of("till").as_str().expect("a serial").to_owned();
    let table = single_spaced(&run(member, "access"));
    let row = format!("till read and write /till/ - certificate {serial} ");
    assert!(table.contains(&row), "{table}");

    // The console's Delete, also for those who have no user.
    for name in ["ada", "dan", "bob"] {
        let change = json!({"delete_user": {"name": name}});
        let response = member.admin("POST /admin/v1/users/change", Some(&change));
        assert_eq!(response.status, 200, "{name}: {}", response.body);
    }
    run(member, &format!("cert revoke {serial}"));
    let token = id_of("spare");
    run(
        member,
        &format!("token revoke {}", token.as_str().expect("an ID")),
    );
    assert_eq!(
        summary(member),
        [root, "eve user observer", "till application keys"]
    );
}

#[test]
fn shows_the_last_use_of_a_password() {
    let dir = TestDir::new("access-password");
    let member = Member::plain(&dir).flag("--bcrypt-cost=4").started();
    for line in [
        "user add root:root",
        "user grant-role root root",
        "user add idle:idle",
        "auth enable",
        "put k v --user root:root",
    ] {
        run(&member, line);
    }

    let last_use = |name| {
        let password = entry(&member, name)["credentials"][0].clone();
        assert_eq!(password["kind"], "password", "{password}");
        password["last_used_unix_s"].as_i64()
    };
    until(|| last_use("root").ok_or("the last use is unknown"));
    assert_eq!(last_use("idle"), None);
}

#[test]
fn shows_where_a_key_is_declared_and_its_use_on_any_member() {
    let dir = TestDir::new("access-declared");
    let mut keygen = Host::LOCAL.kvorum(&["admin", "keygen", "carol", "--access=administrator"]);
    let section = output(keygen.arg("--out-dir").arg(dir.path()));
    succeeded(&section).expect("it needs no cluster");
    let file = dir.path().join("kvorum.toml");
    fs::write(&file, &section.stdout).expect("writes");

    let declaring = Member::with_ca(&dir, "a").flag(format!("--config={}", file.display()));
    let cluster = Cluster::joined([declaring, Member::with_ca(&dir, "b")]);
    let [a, b] = &cluster.members[..] else {
        panic!("two members");
    };
    cluster.wait_output(1, &["access"], |list| {
        list.contains("only in kvorum.toml on a")
    });

    let carol = entry(b, "carol");
    assert_eq!(carol["level"], "administrator", "{carol}");
    assert_eq!(carol["last_used_unix_s"], Value::Null, "{carol}");
    let fingerprint = carol["credentials"][0]["id"].as_str().expect("an ID");
    assert!(String::from_utf8_lossy(&section.stdout).contains(fingerprint));

    // A read leaves no audit event, so only the member that has served it knows.
    let mut read = Host::LOCAL.kvorum(&["get", "k", "--cert=carol.crt", "--key=carol.key"]);
    read.arg("--endpoints").arg(a.url());
    read.arg("--cacert").arg(a.admin_files().roots);
    succeeded(&output(read.current_dir(dir.path()))).expect("the key is accepted");
    assert!(entry(b, "carol")["last_used_unix_s"].is_i64());
}

#[test]
fn lists_anonymous_clients_while_authentication_is_disabled() {
    let dir = TestDir::new("access-anonymous");
    let member = Member::plain(&dir)
        .flag("--listen-console-url=none")
        .started();
    assert_eq!(
        summary(&member),
        [" anonymous administrator open_client_port"]
    );

    member.enable_auth();
    assert_eq!(summary(&member), ["root user administrator"]);
}
