//! `kvorum connect`, and the example that it prints.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::process::{Command, Output};

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::skip::skip;
use kvorum_tests::until::until;

/// Runs `kvorum connect` with `dir` as the output directory.
fn connect(member: &Member, dir: &Path, args: &str) -> Output {
    let mut all = vec!["connect", "--out-dir", dir.to_str().expect("UTF-8")];
    all.extend(args.split(' '));
    member.run_cli(&all)
}

/// Runs the example in the output of `kvorum connect`, followed by `more`. Returns `None` without etcdctl.
fn run_example(printed: &Output, more: &str) -> Option<Output> {
    assert!(printed.status.success(), "{}", text(printed));
    let printed = String::from_utf8_lossy(&printed.stdout);
    let example: Vec<&str> = printed
        .lines()
        .filter(|line| line.starts_with("  "))
        .collect();

    let mut shell = Command::new("sh");
    shell.env("PATH", reference::search_path()?);
    shell.args(["-ec", &format!("{}\n{more}", example.join("\n"))]);
    Some(shell.output().expect("the shell starts"))
}

fn assert_prints(output: &Output, parts: &[&str]) {
    let printed = text(output);
    assert!(
        parts.iter().all(|part| printed.contains(part)),
        "{parts:?}: {printed}"
    );
}

#[test]
fn example_works_and_is_limited_to_prefix() {
    // Without client certificate authentication, applications get a password.
    for (flags, secret_file, option) in [
        (&[][..], "shop.key", ""),
        (
            &["--client-cert-auth=false"],
            "shop.password",
            " --enable-auth",
        ),
    ] {
        let dir = TestDir::new("connect");
        let member = Member::with_ca(&dir, "a").flags(flags).started();
        member.wait_for_ca();
        let files = dir.path().join("shop");

        let shop = connect(&member, &files, &format!("shop --prefix /it's/{option}"));
        let Some(output) = run_example(&shop, "etcdctl endpoint health; etcdctl put /other x")
        else {
            return;
        };
        assert_prints(
            &output,
            &["/it's/greeting\nhello", "is healthy", "permission denied"],
        );

        let reader = connect(
            &member,
            &dir.path().join("reader"),
            "reader --prefix /it's/ --read-only",
        );
        let output = run_example(&reader, "etcdctl del \"/it's/greeting\"").expect("etcdctl");
        assert_prints(&output, &["hello", "permission denied"]);

        let read_secret = || fs::read_to_string(files.join(secret_file)).expect("the file exists");
        let old_secret = read_secret();
        let reissued = connect(&member, &files, "shop --reissue");
        assert_prints(&run_example(&reissued, "").expect("etcdctl"), &["hello"]);
        assert_ne!(read_secret(), old_secret);

        let repeat = || connect(&member, &files, &format!("shop --prefix /it's/{option}"));
        assert_prints(&repeat(), &["nothing changed"]);
        let new_secret = read_secret();
        fs::write(files.join(secret_file), &old_secret).expect("the file is writable");
        assert_prints(&repeat(), &["already has credentials"]);
        fs::write(files.join(secret_file), new_secret).expect("the file is writable");

        let secret_line = old_secret.lines().find(|line| !line.starts_with('-'));
        assert!(!member.log().contains(secret_line.expect("a secret")));

        // The local CLI still works with authentication on.
        member.run_ok(&["connect", "shop", "--delete"]);
        let output = run_example(&reissued, "").expect("etcdctl");
        assert!(!output.status.success(), "{}", text(&output));
    }
}

#[test]
fn sudo_user_owns_keys_only_in_own_directory() {
    const NOBODY: u32 = 65534;
    if !rustix::process::geteuid().is_root() {
        skip("root", "only root can change the owner of a file");
        return;
    }

    let dir = TestDir::new("connect-sudo");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();

    for (parent, owner) in [("home", NOBODY), ("etc", 0)] {
        let parent = dir.path().join(parent);
        fs::create_dir(&parent).expect("the test directory is writable");
        chown(&parent, Some(owner), None).expect("root can change the owner");

        for command in [&["connect", "--prefix=/app/"], &["cert", "client"]] {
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
    let dir = TestDir::new("connect-rejected");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    member.run_ok(&["ctl", "user", "add", "ada", "--no-password"]);
    member.run_ok(&[
        "cert",
        "client",
        "legacy",
        "--out-dir",
        dir.path().to_str().expect("UTF-8"),
    ]);
    let created = connect(&member, &dir.path().join("shop"), "shop --prefix /shop/");
    assert_prints(&created, &["Wrote"]);
    assert!(
        !text(&created).contains("not enforced"),
        "{}",
        text(&created)
    );

    let state = || {
        let lists: [&[&str]; 3] = [
            &["connect", "--list"],
            &["ctl", "user", "list"],
            &["ctl", "role", "list"],
        ];
        lists.map(|args| member.run_ok(args))
    };
    let before = state();
    let files = dir.path().join("rejected");
    for (args, error) in [
        ("Root --prefix /", "is reserved"),
        ("a/b --prefix /", "invalid name"),
        ("shop --prefix /", "application shop already exists"),
        ("ada --prefix /", "user ada already exists"),
        ("legacy --prefix /", "its holder would gain access"),
        ("new --prefix=", "invalid prefix"),
        ("new --prefix / --ttl 4000d", "out of range"),
        ("ada --reissue", "does not exist"),
    ] {
        let output = connect(&member, &files, args);
        assert!(!output.status.success(), "{args}");
        assert_prints(&output, &[error]);
        assert!(!files.exists(), "{args}");
    }
    assert_eq!(state(), before);
}

#[test]
fn certificates_and_tokens_create_the_application_once() {
    let dir = TestDir::new("connect-grant");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let run = |line: &str| member.run_cli(&line.split(' ').collect::<Vec<_>>());
    let issue = |host: &str, args: &str| {
        let out_dir = dir.path().join(host);
        run(&format!(
            "cert client {args} --out-dir {}",
            out_dir.display()
        ))
    };

    for host in ["node1", "node2"] {
        assert_prints(&issue(host, "apiserver --all-keys"), &["Wrote certificate"]);
    }
    assert_prints(
        &run("token create --role client --name web --prefix /web/ --read-only"),
        &["kv1."],
    );
    assert_prints(
        &issue("late", "late"),
        &["has no role yet", "--no-credentials"],
    );
    assert_prints(
        &run("connect late --prefix /late/ --no-credentials"),
        &["has the access"],
    );

    for (output, error) in [
        (issue("node3", "web --all-keys"), "already exists"),
        (issue("node3", "new --read-only"), "--all-keys"),
        (
            issue("node3", "new --admin --prefix /new/"),
            "cannot be used with",
        ),
        (run("token create --all-keys"), "require --role client"),
    ] {
        assert!(!output.status.success(), "{error}");
        assert_prints(&output, &[error]);
    }

    let list = run("connect --list");
    assert_prints(
        &list,
        &[
            "apiserver, readwrite, all keys, certificate",
            "late, readwrite, /late/, certificate",
            "web, read, /web/, no certificate",
        ],
    );
    assert_eq!(
        member
            .run_ok(&["events"])
            .matches("apiserver\", read and write all keys")
            .count(),
        1
    );
}

#[test]
fn health_check_reports_unenforced_prefix() {
    let dir = TestDir::new("connect-unenforced");
    let enforcing = Member::with_ca(&dir, "a").started();
    let open = Member::with_ca(&dir, "b")
        .flag("--client-cert-auth=false")
        .started();
    let severity = |member: &Member| {
        let checks = member.admin("GET /admin/v1/health", None).body;
        let checks = checks.as_array().expect("a list").iter();
        let mut checks = checks.filter(|check| check["name"] == "access-control");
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
        member.run_ok(&["connect", "shop", "--prefix=/shop/", "--no-credentials"]);
    }
    wait_for(&open, Some("\"warning\""));
    wait_for(&enforcing, None);

    let files = dir.path().join("till");
    assert_prints(
        &connect(&open, &files, "till --all-keys --enable-auth"),
        &["Wrote"],
    );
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

    let cases: [(&str, &[&str]); 5] = [
        (
            "connect shop --prefix /shop/",
            &["x", " --read-only", " --ttl 1d", " --enable-auth"],
        ),
        ("connect late --no-credentials --prefix /late/", &["x"]),
        (
            "cert client web --ttl 2d",
            &[
                " --admin",
                " --managed",
                " --no-renewal",
                " --all-keys",
                " --owner 4242",
            ],
        ),
        (
            "cert client api --managed --out-dir api --all-keys",
            &[" --read-only", " --ttl 1d"],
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

    run("cert revoke --user web", 0);
    assert!(run("cert client web", 7).contains("is revoked"));
}
