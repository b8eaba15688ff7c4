//! An administrator's certificate has the rights of its user.

use kvorum_tests::access::{Denial, is_served};
use kvorum_tests::cli::{output, succeeded, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

/// Returns `true` if the holder of a certificate reads any key and administers, and `false` if it does neither.
fn has_all_rights(member: &Member, files: &Files) -> bool {
    let [reads, administers] = [&["get", "/payroll/"][..], &["token", "list"]].map(|args| {
        is_served(Denial::Permission, || {
            let mut command = member.host.kvorum(args);
            let command = command.args(files.flags());
            succeeded(&output(
                command.arg(format!("--endpoints={}", member.url())),
            ))
        })
    });
    assert_eq!(reads, administers, "{:?}", files.cert);
    reads
}

#[test]
fn rights_come_and_go_with_the_root_role() {
    let dir = TestDir::new("administrators-role");
    let member = Member::with_ca(&dir, "a").started();
    let ada = member.issue(&dir.path().join("ada"), "ada", &["--admin"]);
    let token = member.run_ok(&["admin", "add", "ada", "--remote"]);
    assert!(has_all_rights(&member, &ada));

    member.run_ok(&["user", "revoke-role", "ada", "root"]);
    assert!(!has_all_rights(&member, &ada));
    let vars = ada.request(member.address(), "GET /debug/vars", &[], "");
    assert_eq!(vars.expect("responds").status, 403);

    // Neither a new key nor an earlier token brings the role back.
    let mut renew = member.host.kvorum(&["admin", "renew", "ada", "--new-key"]);
    succeeded(&output(renew.arg("--out-dir").arg(dir.path().join("ada")))).expect("renews");
    let mut enroll = member
        .host
        .kvorum(&["admin", "add", "ada", "--token", token_of(&token)]);
    let enrolled = output(enroll.arg("--out-dir").arg(dir.path().join("enrolled")));
    assert!(
        text(&enrolled).contains("unknown token"),
        "{}",
        text(&enrolled)
    );
    assert!(!has_all_rights(&member, &ada));

    // Another certificate would make the earlier ones administrators too.
    let again = succeeded(&member.run_cli(&["admin", "add", "ada", "--remote"]));
    assert!(again.is_err_and(|error| error.contains("kvorum user grant-role ada root")));
    member.run_ok(&["user", "grant-role", "ada", "root"]);
    assert!(has_all_rights(&member, &ada));

    // A member's own key needs no user.
    assert!(has_all_rights(&member, &member.admin_files()));
}

#[test]
fn level_5_converts_administrators_and_gives_no_other_credential_their_rights() {
    let dir = TestDir::new("administrators-converted");
    let mut member = Member::with_ca(&dir, "a")
        .flag("--max-feature-level=4")
        .started();
    let [ada, bob] =
        ["ada", "bob"].map(|name| member.issue(&dir.path().join(name), name, &["--admin"]));
    let application = member.issue(&dir.path().join("application"), "bob", &[]);
    assert!(!member.run_ok(&["user", "list"]).contains("ada"));

    member.stop();
    member.unset_flag("--max-feature-level");
    member.start();
    member.run_ok(&["upgrade", "finalize"]);
    let rights = || [&ada, &bob, &application].map(|files| has_all_rights(&member, files));
    assert_eq!(rights(), [true, true, false]);

    until(|| {
        let status = text(&member.run_cli(&["status"]));
        let is_named = status.contains("other access without them: bob.");
        is_named.then_some(()).ok_or(status)
    });
    member.run_ok(&["user", "grant-role", "bob", "root"]);
    member
        .wait_log(|line| line.contains("has recovered") && line.contains("without the root role"));

    for name in ["ada", "bob"] {
        member.run_ok(&["user", "revoke-role", name, "root"]);
    }
    assert_eq!(rights(), [false; 3]);
}
