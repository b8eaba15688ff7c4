//! Invalid arguments must fail without side effects, and must not create anything unusable.

use kvorum_tests::cli::{run_cli, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

/// Runs a `kvorum` command that must fail and returns its output.
fn run_failing(member: &Member, args: &[&str]) -> String {
    let output = member.run_cli(args);
    assert!(!output.status.success(), "{args:?}: {}", text(&output));
    text(&output)
}

#[test]
fn revoking_unknown_certificate_requires_flag() {
    let dir = TestDir::new("mistyped");
    let member = Member::with_ca(&dir, "a").started();
    let serial = "1".repeat(32);
    for args in [
        &["cert", "revoke", &serial][..],
        &["cert", "revoke", "--user", "nosuchuser"],
    ] {
        let output = run_failing(&member, args);
        assert!(output.contains("nothing was revoked"), "{output}");
        assert!(output.contains("--unlisted"), "{output}");
    }

    assert!(!member.run_ok(&["cert", "list"]).contains("nosuchuser"));
    member.run_ok(&["cert", "revoke", "--user", "nosuchuser", "--unlisted"]);
    let list = member.run_ok(&["cert", "list"]);
    assert!(list.contains("user nosuchuser: revoked at"), "{list}");
}

#[test]
fn revocation_suggests_another_serial_only_for_an_unlisted_one() {
    let dir = TestDir::new("revoked-again");
    let member = Member::with_ca(&dir, "a").started();
    let out = dir.path().join("clients");
    let out = out.to_string_lossy();
    member.run_ok(&["app", "add", "shop", "--all-keys", "--out-dir", &out]);

    let list = member.run_ok(&["cert", "list"]);
    let row = list.lines().find(|row| row.contains(" shop "));
    let (serial, _) = row.and_then(|row| row.split_once(' ')).expect("a row");

    // Like an expired certificate, this one is then listed but not accepted.
    member.run_ok(&["cert", "revoke", "--user", "shop"]);
    let output = member.run_ok(&["cert", "revoke", serial]);
    assert!(!output.contains("kvorum cert list"), "{output}");

    let output = member.run_ok(&["cert", "revoke", "--unlisted", &"1".repeat(32)]);
    assert!(output.contains("kvorum cert list"), "{output}");
}

#[test]
fn does_not_issue_for_revoked_user() {
    let dir = TestDir::new("made-in-vain");
    let member = Member::with_ca(&dir, "a").started();
    let out = dir.path().join("clients");
    let out = out.to_string_lossy();
    member.run_ok(&["app", "add", "app", "--all-keys", "--out-dir", &out]);

    let line = member.run_ok(&["app", "add", "app", "--remote"]);
    let token = line.split_whitespace().last().expect("a token");
    member.run_ok(&["cert", "revoke", "--user", "app"]);
    let elsewhere = dir.path().join("elsewhere");
    let elsewhere = elsewhere.to_string_lossy();

    for args in [
        &["app", "add", "app", "--out-dir", &elsewhere][..],
        &["app", "add", "app", "--remote"],
    ] {
        let output = run_failing(&member, args);
        assert!(
            output.contains("kvorum cert unrevoke --user=app"),
            "{args:?}: {output}"
        );
    }

    let renewal = run_failing(&member, &["app", "renew", "app", "--out-dir", &out]);
    assert!(renewal.contains("shows whether it is revoked"), "{renewal}");

    // The earlier key and token stay revoked.
    member.run_ok(&["cert", "unrevoke", "--user", "app"]);
    run_failing(&member, &["app", "renew", "app", "--out-dir", &out]);
    let enrollment = run_failing(
        &member,
        &[
            "app",
            "add",
            "app",
            "--token",
            token,
            "--out-dir",
            &elsewhere,
        ],
    );
    assert!(enrollment.contains("unknown token"), "{enrollment}");
}

#[test]
fn rejects_invalid_token_name_and_ttl() {
    let dir = TestDir::new("steering-names");
    let member = Member::with_ca(&dir, "a").started();
    for args in [
        &["admin", "add", "--remote", "a\nb"][..],
        &["admin", "add", "--remote", "a\u{1b}[2Jb"],
        &["token", "create", "--name", "mem\nber"],
    ] {
        let output = run_failing(&member, args);
        assert!(output.contains("control character"), "{output}");
    }

    let output = run_failing(&member, &["token", "create", "--ttl", "25h"]);
    assert!(
        output.contains("ttl: ") && output.contains("24h"),
        "{output}"
    );
    assert_eq!(member.run_ok(&["token", "list", "--json"]), "[]\n");
}

#[test]
#[ignore = "slow tier: long"]
fn join_after_data_loss_suggests_member_remove() {
    let dir = TestDir::new("emptied");
    let member = Member::with_ca(&dir, "a").started();
    let mut second = Member::with_ca(&dir, "b");
    let joined = second.join(token_of(&member.run_ok(&["token", "create"])));
    assert!(joined.status.success(), "{}", text(&joined));

    std::fs::remove_dir_all(&second.data_dir).expect("the path exists");
    let line = member.run_ok(&["token", "create"]);
    let token = token_of(&line);
    let run_failing = second.join(token);
    assert!(!run_failing.status.success(), "{}", text(&run_failing));

    let output = text(&run_failing);
    let id = output
        .split("`kvorum member remove ")
        .nth(1)
        .and_then(|rest| rest.split('`').next())
        .unwrap_or_else(|| panic!("no advice in: {output}"));
    member.run_ok(&["member", "remove", id]);

    // Retry with the same token and directory.
    let again = second.join(token);
    assert!(again.status.success(), "{}", text(&again));

    second.start();
}

#[test]
fn reports_missing_data_dir() {
    let dir = TestDir::new("no-directory");
    let nowhere = dir.path().join("nowhere");
    for args in [&["token", "list"][..], &["cert", "list"]] {
        let output = run_cli(&nowhere, args);
        let message = text(&output);
        assert!(!output.status.success(), "{message}");
        assert!(message.contains("no such directory"), "{message}");
        assert!(!message.contains("127.0.0.1"), "{message}");
    }
}
