//! A login link or a token ends with the access of whoever has requested it.

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{output, succeeded, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_port};
use kvorum_tests::tls::Files;

/// Runs a command with a certificate instead of the admin socket.
fn run_as(member: &Member, files: &Files, args: &[&str]) -> String {
    let mut command = member.host.kvorum(args);
    command
        .args(files.flags())
        .arg(format!("--endpoints={}", member.url()));
    succeeded(&output(&mut command)).expect("an administrator may")
}

fn open_links(member: &Member) -> usize {
    let listed = member.run_ok(&["access", "--json"]);
    listed.matches(r#""login_link""#).count()
}

#[test]
fn links_and_tokens_end_with_their_requester() {
    let dir = TestDir::new("requested-access");
    let mut member = Member::with_ca(&dir, "a")
        .flag(format!(
            "--listen-console-url=https://127.0.0.1:{}",
            free_port()
        ))
        .started();
    member.run_ok(&[
        "user",
        "add",
        "root",
        "--new-user-password=the-real-password",
    ]);
    member.run_ok(&["user", "grant-role", "root", "root"]);

    let [leaver, stayer] = ["leaver", "stayer"].map(|name| {
        let files = member.issue(&dir.path().join(name), name, &["--admin"]);
        run_as(&member, &files, &["admin", "login-link"]);
        run_as(
            &member,
            &files,
            &["admin", "add", &format!("guest-of-{name}"), "--remote"],
        )
    });
    member.restart();
    assert_eq!(open_links(&member), 2);

    member.run_ok(&["user", "delete", "leaver"]);
    member.restart();
    assert_eq!(open_links(&member), 1);

    let enroll = |user: &str, printed: &str| {
        let mut command = member
            .host
            .kvorum(&["admin", "add", user, "--token", token_of(printed)]);
        succeeded(&output(command.arg("--out-dir").arg(dir.path().join(user))))
    };
    assert_denied(Denial::JoinToken, || enroll("guest-of-leaver", &leaver));
    enroll("guest-of-stayer", &stayer).expect("its requester has kept the access");
}
