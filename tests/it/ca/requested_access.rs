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

fn enroll(member: &Member, user: &str, printed: &str) -> Result<String, String> {
    let mut command = member
        .host
        .kvorum(&["admin", "add", user, "--token", token_of(printed)]);
    command.arg("--out-dir").arg(member.dir().path().join(user));
    succeeded(&output(&mut command))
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

    assert_denied(Denial::JoinToken, || {
        enroll(&member, "guest-of-leaver", &leaver)
    });
    enroll(&member, "guest-of-stayer", &stayer).expect("its requester has kept the access");
}

#[test]
fn reset_ends_the_tokens_of_a_leaked_password() {
    let dir = TestDir::new("requested-by-password");
    let console = format!("--listen-console-url=https://127.0.0.1:{}", free_port());
    let member = Member::with_ca(&dir, "a")
        .flags([&console, "--client-cert-auth=false"])
        .started();
    member.run_ok(&[
        "user",
        "add",
        "root",
        "--new-user-password=the-leaked-password",
    ]);
    member.run_ok(&["user", "grant-role", "root", "root"]);
    member.run_ok(&["auth", "enable"]);

    let with_password = |args: &[&str]| {
        let mut command = member.host.kvorum(args);
        command
            .arg("--user=root:the-leaked-password")
            .arg(format!("--endpoints={}", member.url()));
        succeeded(&output(command.arg("--cacert").arg(member.pki("ca.pem"))))
    };
    let planted = with_password(&["admin", "add", "intruder", "--remote"]).expect("root may");
    let honest = member.run_ok(&["admin", "add", "colleague", "--remote"]);

    // The administrator may have only that password too, and needs the new link.
    with_password(&["admin", "reset"]).expect("root may");
    assert_eq!(open_links(&member), 1);

    assert_denied(Denial::JoinToken, || enroll(&member, "intruder", &planted));
    enroll(&member, "colleague", &honest).expect("it was requested on the host");
}
