//! Programs that cannot present a certificate, beside those that can.

use std::fs;
use std::process::Command;

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, free_port, repo_path};
use kvorum_tests::reference;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::json;

fn etcdctl(flags: &[String], args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(reference::client());
    command.args(["--dial-timeout=20s", "--command-timeout=20s"]);
    succeeded(&output(command.args(flags).args(args)))
}

/// Returns the manual's configuration for stunnel, with the addresses of a test.
fn stunnel_config(members: &[Member], port: u16) -> String {
    let page = fs::read_to_string(repo_path("assets/manual/applications.md")).expect("it exists");
    let (_, rest) = page.split_once("```ini stunnel.conf\n").expect("a recipe");
    let (start, _) = rest.split_once("connect = 127").expect("a member");

    let mut config = start.replace("23790", &port.to_string());
    for address in members.iter().map(Member::address) {
        config += &format!("connect = {address}\ncheckIP = {}\n", address.ip());
    }
    config
}

#[test]
#[ignore = "slow tier: long"]
fn certificate_password_and_tunnel_each_reach_only_their_own_keys() {
    let Some(stunnel) = program_or_skip("stunnel") else {
        return;
    };
    let dir = TestDir::new("three-clients");
    let mut cluster = Cluster::with_ca(&dir, 3, &["--client-cert-auth=false"]);
    let first = &cluster.members[0];
    let endpoint = format!("--endpoints={}", cluster.members[1].url());

    let till = first.issue(&dir.path().join("till"), "till", &["--prefix=/till/"]);
    let certificate = [&till.flags()[..], std::slice::from_ref(&endpoint)].concat();
    until(|| etcdctl(&certificate, &["put", "/till/a", "1"]));
    assert_denied(Denial::Permission, || {
        etcdctl(&certificate, &["get", "/rules/a"])
    });

    // The command says that all keys are open, until its advice is followed.
    let rules = dir.path().join("rules");
    let out_dir = format!("--out-dir={}", rules.display());
    let add = [
        "app",
        "add",
        "rules",
        "--prefix=/rules/",
        "--password",
        &out_dir,
    ];
    let added = text(&first.run_cli(&add));
    assert!(added.contains("can read and write all keys"), "{added}");
    let advised = added.split('`').find(|part| part.contains("auth enable"));
    for command in advised.expect("it names the commands").split(" && ") {
        let arguments = Vec::from_iter(command.split(' ').skip(1));
        succeeded(&output(&mut Host::LOCAL.kvorum(&arguments))).expect(command);
    }
    assert_eq!(
        text(&first.run_cli(&add)),
        "application rules exists as requested; nothing changed\n"
    );

    let secret = fs::read_to_string(rules.join("rules.password")).expect("it was written");
    let anonymous = [endpoint, format!("--cacert={}", till.roots.display())];
    let password = [&anonymous[..], &[format!("--user=rules:{secret}")]].concat();

    let (files, port) = (dir.path().join("app"), free_port());
    first.issue(&files, "app", &["--prefix=/app/"]);
    let config = stunnel_config(&cluster.members, port);
    fs::write(files.join("stunnel.conf"), config).expect("the directory is writable");
    let mut command = Command::new(stunnel);
    command.arg("stunnel.conf").current_dir(&files);
    let _stunnel = Process::spawn(command, "stunnel");
    let tunnel = vec![format!("--endpoints=http://127.0.0.1:{port}")];

    let clients = [
        ("/till/a", &certificate),
        ("/rules/a", &password),
        ("/app/a", &tunnel),
    ];
    for (own, flags) in clients {
        until(|| etcdctl(flags, &["put", own, "1"]));
        for (key, _) in clients.iter().filter(|(key, _)| *key != own) {
            let error = etcdctl(flags, &["get", key]).expect_err(key);
            assert!(error.contains("permission denied"), "{error}");
        }
        assert_denied(Denial::Anonymous, || etcdctl(&anonymous, &["get", own]));
    }

    let list = first.run_ok(&["app", "list", "rules"]);
    let expected = ["Working", "It sent requests without credentials"];
    assert!(expected.iter().all(|part| list.contains(part)), "{list}");

    cluster.members[0].kill();
    until(|| etcdctl(&tunnel, &["put", "/app/a", "2"]));
}

#[test]
fn commands_say_what_a_password_needs_and_discard_none() {
    let dir = TestDir::new("password-needs");
    let member = Member::with_ca(&dir, "a").started();
    let till = member.issue(&dir.path().join("till"), "till", &["--prefix=/till/"]);

    let out_dir = format!("--out-dir={}", dir.path().join("rules").display());
    let add = ["app", "add", "rules", "--prefix=/rules/", &out_dir];
    let added = text(&member.run_cli(&[&add[..], &["--password"]].concat()));
    for part in ["kvorum auth enable", "client-cert-auth = false", "first"] {
        assert!(added.contains(part), "{part}: {added}");
    }
    let error = succeeded(&member.run_cli(&add)).expect_err("it has a password");
    assert!(error.contains("Add --password"), "{error}");

    let input = dir.path().join("input");
    fs::write(&input, "correct-horse\n").expect("the directory is writable");
    let change = |mut command: Command, user: &str| {
        command.args(["user", "passwd", user, "--interactive=false"]);
        command.stdin(fs::File::open(&input).expect("it exists"));
        succeeded(&command.output().expect("it starts"))
    };
    let own = || member.host.kvorum(&["ctl", "--endpoints", &member.url()]);
    let as_administrator = |mut command: Command| {
        command.args(member.admin_files().flags());
        command
    };
    change(as_administrator(own()), "rules").expect("it has a password");

    let denied = text(&member.etcdctl(&till, &["user", "list"]));
    assert!(
        denied.contains("only administrators") && !denied.contains("admin.key"),
        "{denied}"
    );

    if let Some(etcdctl) = reference::etcdctl() {
        let mut etcdctl = Command::new(etcdctl);
        etcdctl.args(["--endpoints", &member.url()]);
        change(as_administrator(etcdctl), "till").expect("the RPC responds as etcd's does");
    }

    member.enable_auth();
    let log_in =
        || succeeded(&member.etcdctl(&till, &["--user=till:correct-horse", "get", "/till/a"]));
    // etcdctl's password was discarded.
    assert_denied(Denial::Password, log_in);
    change(as_administrator(own()), "till").expect("it gets its first password");
    log_in().expect("it has the password and its role");
    succeeded(&member.etcdctl(&till, &["get", "/till/a"])).expect("its certificate still works");
}

#[test]
#[ignore = "slow tier: long"]
fn authentication_stays_on_while_any_member_admits_passwords() {
    let dir = TestDir::new("auth-disable");
    let open = Member::with_ca(&dir, "b").flag("--client-cert-auth=false");
    let mut cluster =
        Cluster::joined([Member::with_ca(&dir, "a"), open, Member::with_ca(&dir, "c")]);
    let disable = |member: &Member| succeeded(&member.run_cli(&["auth", "disable"]));

    let first = &cluster.members[0];
    first.enable_auth();
    first.run_ok(&["user", "add", "by-hand:correct-horse"]);
    let error = disable(first).expect_err("b would be open");
    assert!(error.contains("by-hand"), "{error}");

    first.issue(
        &dir.path().join("rules"),
        "rules",
        &["--prefix=/rules/", "--password"],
    );

    let error = disable(first).expect_err("b would be open");
    for part in ["anonymous clients", "rules", "member b admits"] {
        assert!(error.contains(part), "{part}: {error}");
    }
    let change = json!({"set_authentication": {"enabled": false}});
    let response = first.admin("POST /admin/v1/users/change", Some(&change));
    assert_eq!(response.status, 409, "{}", response.text);

    cluster.stop(1);
    until(|| {
        let error = disable(&cluster.members[0]).expect_err("b would return open");
        error
            .contains("member b may admit")
            .then_some(())
            .ok_or(error)
    });

    cluster.members[1].unset_flag("--client-cert-auth");
    cluster.restart(1);
    until(|| disable(&cluster.members[0]));
}
