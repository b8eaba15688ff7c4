//! The host on which a key was generated, which a lockout needs to know.

use kvorum_tests::cli::{output, succeeded, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

#[test]
fn key_enrolled_on_a_member_with_a_host_name_has_that_host() {
    let dir = TestDir::new("key-origin");
    let member = Member::with_ca(&dir, "named");
    let (client, peer) = (member.address().port(), member.peer_address().port());
    let member = member
        .flag(format!(
            "--advertise-client-urls=https://localhost:{client}"
        ))
        .flag(format!(
            "--initial-advertise-peer-urls=https://localhost:{peer}"
        ))
        .started();

    let printed = member.run_ok(&["app", "add", "shop", "--prefix=/shop/", "--remote"]);
    let mut enroll = member
        .host
        .kvorum(&["app", "add", "shop", "--token", token_of(&printed)]);
    succeeded(&output(
        enroll.arg("--out-dir").arg(dir.path().join("shop")),
    ))
    .expect("the token is valid");

    let listed = member.run_ok(&["cert", "list"]);
    let row = listed.lines().find(|line| line.contains("shop"));
    assert!(row.is_some_and(|row| row.contains("named")), "{listed}");
}
