//! `kvorum app`: applications with certificates and with passwords.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::process::{Command, Output};

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::skip::is_root_or_skip;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use crate::support::certificates::issue_without_user;
use serde_json::json;

use crate::support::single_spaced;

/// Runs `kvorum app` with `dir` as the output directory.
fn app(member: &Member, dir: &Path, args: &str) -> Output {
    let mut all = vec!["app"];
    all.extend(args.split(' '));
    all.extend(["--out-dir", dir.to_str().expect("UTF-8")]);
    member.run_cli(&all)
}

/// Runs the etcdctl example in the output of `kvorum app`, followed by `more`.
fn run_example(printed: &Output, more: &str) -> Output {
    assert!(printed.status.success(), "{}", text(printed));
    let printed = String::from_utf8_lossy(&printed.stdout);
    let example: Vec<&str> = printed
        .lines()
        .filter(|line| line.starts_with("  ") && !line.contains("systemctl"))
        .collect();

    let mut shell = Command::new("sh");
    shell.env("PATH", reference::search_path());
    // The default of two seconds includes the check of a password, which takes longer on a busy host.
    shell.env("ETCDCTL_DIAL_TIMEOUT", "30s");
    shell.args(["-ec", &format!("{}\n{more}", example.join("\n"))]);
    shell.output().expect("the shell starts")
}

fn assert_prints(output: &Output, parts: &[&str]) {
    let printed = text(output);
    assert!(
        parts.iter().all(|part| printed.contains(part)),
        "{parts:?}: {printed}"
    );
}

#[test]
fn certificate_is_limited_to_prefix_until_removal() {
    let dir = TestDir::new("app-certificate");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let out = dir.path().join("shop");

    let added = app(&member, &out, "add shop --prefix /it's/");
    let output = run_example(&added, "");
    assert_prints(&output, &["is healthy"]);

    let shop = Files::in_dir(&out, "shop");
    let reader = member.issue(
        &dir.path().join("reader"),
        "reader",
        &["--prefix=/it's/", "--read-only"],
    );
    let etcdctl = |files, args: &[&str]| member.etcdctl(files, args);
    assert_prints(&etcdctl(&shop, &["put", "/it's/a", "hello"]), &["OK"]);
    assert_prints(
        &etcdctl(&shop, &["put", "/other", "x"]),
        &["permission denied"],
    );
    assert_prints(&etcdctl(&reader, &["get", "/it's/a"]), &["hello"]);
    assert_prints(
        &etcdctl(&reader, &["del", "/it's/a"]),
        &["permission denied"],
    );

    member.run_ok(&["app", "remove", "shop"]);
    assert!(!shop.is_accepted(member.address(), "/version"));
}

#[test]
fn certificate_of_existing_user_has_its_roles() {
    let dir = TestDir::new("app-own-roles");
    let member = Member::with_ca(&dir, "a").started();
    for command in [
        "user add report --no-password",
        "role add readers",
        "role grant-permission readers read --prefix=true /shared/",
        "user grant-role report readers",
        "put /shared/a hello",
    ] {
        member.run_ok(&Vec::from_iter(command.split(' ')));
    }

    assert_prints(
        &app(&member, dir.path(), "add report"),
        &["Wrote", "has its roles: [\"readers\"]"],
    );
    let files = Files::in_dir(dir.path(), "report");
    assert_prints(&member.etcdctl(&files, &["get", "/shared/a"]), &["hello"]);
    let denied = member.etcdctl(&files, &["put", "/shared/a", "x"]);
    assert_prints(&denied, &["permission denied"]);
}

#[test]
fn no_certificate_is_issued_for_a_directory_that_the_member_cannot_write() {
    let dir = TestDir::new("app-unwritable");
    let member = Member::with_ca(&dir, "a").started();

    // Not even root can replace a directory by a file.
    let files = dir.path().join("shop");
    fs::create_dir_all(files.join("ca.crt/blocked")).expect("the test directory is writable");
    let added = app(&member, &files, "add shop --prefix /shop/ --managed");
    assert_prints(&added, &["failed to write to the directory"]);

    let certificates = member.run_ok(&["cert", "list"]);
    assert!(!certificates.contains("shop"), "{certificates}");
}

#[test]
fn lifetime_ends_access_for_every_holder() {
    let dir = TestDir::new("app-ttl");
    let member = Member::with_ca(&dir, "a").started();
    member.issue(dir.path(), "audit", &["--all-keys", "--ttl=30d"]);
    member.issue(dir.path(), "visitor", &["--admin", "--ttl=30d"]);

    let request = json!({"name": "console", "keys": "all", "ttl_s": 3600});
    let created = member.admin("POST /admin/v1/applications", Some(&request));
    for file in created.body["files"].as_array().expect("it was created") {
        let [name, content] = ["name", "content"].map(|field| file[field].as_str().expect("text"));
        fs::write(dir.path().join(name), content).expect("the directory is writable");
    }

    // The console's files include the endpoints, so each holder can reach the member.
    for name in ["audit", "visitor", "console"] {
        let renewed = app(&member, dir.path(), &format!("renew {name}"));
        assert_prints(&renewed, &["without the right"]);
    }
}

#[test]
fn password_is_limited_to_prefix_until_removal() {
    let dir = TestDir::new("app-password");
    let member = Member::with_ca(&dir, "a")
        .flag("--client-cert-auth=false")
        .started();
    member.wait_for_ca();
    member.enable_auth();
    let files = dir.path().join("shop");
    let add = || app(&member, &files, "add shop --prefix /it's/ --password");

    let output = run_example(&add(), "etcdctl endpoint health; etcdctl put /other x");
    assert_prints(
        &output,
        &["/it's/greeting\nhello", "is healthy", "permission denied"],
    );

    let reader = app(
        &member,
        &dir.path().join("reader"),
        "add reader --prefix /it's/ --read-only --password",
    );
    let output = run_example(&reader, "etcdctl del \"/it's/greeting\"");
    assert_prints(&output, &["hello", "permission denied"]);

    let file = files.join("shop.password");
    let read_password = || fs::read_to_string(&file).expect("the file exists");
    let old_password = read_password();
    let renewed = app(&member, &files, "renew shop");
    assert_prints(&run_example(&renewed, ""), &["hello"]);
    let new_password = read_password();
    assert_ne!(new_password, old_password);

    assert_prints(&add(), &["nothing changed"]);
    fs::write(&file, &old_password).expect("the file is writable");
    assert_prints(&add(), &["already has credentials"]);
    fs::write(&file, new_password).expect("the file is writable");
    assert!(!member.log().contains(&old_password));

    // The local CLI still works with authentication on.
    member.run_ok(&["app", "remove", "shop"]);
    let output = run_example(&renewed, "");
    assert!(!output.status.success(), "{}", text(&output));
}

#[test]
fn sudo_user_owns_keys_only_in_own_directory() {
    const NOBODY: u32 = 65534;
    if !is_root_or_skip() {
        return;
    }

    let dir = TestDir::new("app-sudo");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();

    for (parent, owner) in [("home", NOBODY), ("etc", 0)] {
        let parent = dir.path().join(parent);
        fs::create_dir(&parent).expect("the test directory is writable");
        chown(&parent, Some(owner), None).expect("root can change the owner");

        for command in [&["app", "add", "--prefix=/app/"][..], &["admin", "add"]] {
            let name = format!("{}-{owner}", command[0]);
            let files = parent.join(&name);
            let mut sudo = Command::new(kvorum_bin());
            sudo.env("SUDO_USER", "nobody").args(command).arg(&name);
            sudo.arg("--out-dir").arg(&files);
            sudo.arg("--data-dir").arg(&member.data_dir);
            let output = sudo.output().expect("the binary starts");
            assert!(output.status.success(), "{}", text(&output));

            let key = fs::metadata(files.join(format!("{name}.key")));
            assert_eq!(key.expect("the key exists").uid(), owner, "{name}");
        }
    }
}

#[test]
fn rejected_request_changes_nothing() {
    let dir = TestDir::new("app-rejected");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    member.run_ok(&["ctl", "user", "add", "ada", "--no-password"]);
    issue_without_user(&member, dir.path(), "legacy");
    let created = app(
        &member,
        &dir.path().join("shop"),
        "add shop --prefix /shop/",
    );
    assert_prints(&created, &["Wrote"]);
    assert!(
        !text(&created).contains("not enforced"),
        "{}",
        text(&created)
    );

    let state = || {
        let lists: [&[&str]; 3] = [
            &["app", "list"],
            &["ctl", "user", "list"],
            &["ctl", "role", "list"],
        ];
        lists.map(|args| member.run_ok(args))
    };
    let before = state();
    let files = dir.path().join("rejected");
    for (args, error) in [
        ("Root --prefix /", "is reserved"),
        ("a/b --prefix /", "not a valid file name"),
        ("a:b --prefix /", "invalid name"),
        ("shop --prefix /", "application shop already exists"),
        ("ada --prefix /", "user ada already exists"),
        ("legacy --prefix /", "its holder would gain access"),
        ("new --prefix=", "invalid prefix"),
        ("new --prefix / --ttl 4000d", "out of range"),
        ("new", "needs access to keys"),
        ("new --prefix / --ttl 1d --managed", "cannot be used with"),
    ] {
        let output = app(&member, &files, &format!("add {args}"));
        assert!(!output.status.success(), "{args}");
        assert_prints(&output, &[error]);
        assert!(!files.exists(), "{args}");
    }
    assert_eq!(state(), before);
}

#[test]
fn certificates_and_tokens_create_the_application_once() {
    let dir = TestDir::new("app-grant");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let run = |line: &str| member.run_cli(&line.split(' ').collect::<Vec<_>>());
    let issue = |host: &str, args: &str| {
        let out_dir = dir.path().join(host);
        run(&format!("app add {args} --out-dir {}", out_dir.display()))
    };

    for host in ["node1", "node2"] {
        assert_prints(&issue(host, "apiserver --all-keys"), &["Wrote certificate"]);
    }
    assert_prints(
        &run("app add web --remote --prefix /web/ --read-only"),
        &["kv1."],
    );
    assert_prints(&issue("node3", "apiserver"), &["Wrote certificate"]);

    for (output, error) in [
        (issue("node3", "web --all-keys"), "already exists"),
        (issue("node3", "new --read-only"), "--all-keys"),
    ] {
        assert!(!output.status.success(), "{error}");
        assert_prints(&output, &[error]);
    }

    let list = single_spaced(&member.run_ok(&["app", "list"]));
    for row in [
        "apiserver readwrite all keys certificate",
        "web read /web/ no certificate",
    ] {
        assert!(list.contains(row), "{list}");
    }
    assert_eq!(
        member
            .run_ok(&["events"])
            .matches("apiserver\", read and write all keys")
            .count(),
        1
    );
}

#[test]
#[ignore = "slow tier: long"]
fn health_check_reports_unenforced_prefix() {
    let dir = TestDir::new("app-unenforced");
    let enforcing = Member::with_ca(&dir, "a").started();
    let open = Member::with_ca(&dir, "b")
        .flag("--client-cert-auth=false")
        .started();
    let severity = |member: &Member| {
        let health = member.admin("GET /admin/v1/health", None);
        let mut checks = health
            .body
            .as_array()
            .expect("a list")
            .iter()
            .filter(|check| check["name"] == "access-control");
        checks.next().map(|check| check["severity"].to_string())
    };
    let wait_for = |member: &Member, expected: Option<&str>| {
        until(|| {
            let severity = severity(member);
            (severity.as_deref() == expected)
                .then_some(())
                .ok_or(severity)
        });
    };

    for member in [&enforcing, &open] {
        member.wait_for_ca();
        member.run_ok(&["app", "add", "shop", "--prefix=/shop/", "--remote"]);
    }
    wait_for(&open, Some("\"warning\""));
    wait_for(&enforcing, None);

    open.enable_auth();
    wait_for(&open, None);
}

#[test]
fn second_run_succeeds_only_if_nothing_differs() {
    let dir = TestDir::new("second-run");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    fs::write(dir.path().join("token"), "secret").expect("the test directory is writable");
    let run = |line: &str, code| {
        let mut command = member.cli(&line.split(' ').collect::<Vec<_>>());
        let output = command
            .current_dir(dir.path())
            .output()
            .expect("the binary starts");
        assert_eq!(
            output.status.code(),
            Some(code),
            "{line}: {}",
            text(&output)
        );
        text(&output)
    };

    let cases: [(&str, &[&str]); 4] = [
        (
            "app add shop --prefix /shop/",
            &["x", " --read-only", " --ttl 1d"],
        ),
        ("admin add web --ttl 2d", &[" --owner 4242"]),
        (
            "app add api --managed --out-dir api --all-keys",
            &[" --read-only"],
        ),
        (
            "notify add chat --slack http://127.0.0.1:1/a",
            &["x", " --token-file token"],
        ),
    ];
    for (command, differences) in cases {
        assert!(!run(command, 0).contains("nothing changed"), "{command}");
        for difference in differences {
            run(&format!("{command}{difference}"), 7);
        }
        assert!(run(command, 0).contains("nothing changed"), "{command}");
    }

    assert!(run("app add web", 7).contains("differs in its type"));
    run("cert revoke --user web", 0);
    assert!(run("admin add web", 7).contains("is revoked"));
}
