//! After a root rotation, clients that build only one certificate chain (OpenSSL, so also curl and Python) must be
//! able to verify a member with the roots that it provides.

use std::process::{Command, Stdio};

use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

use super::{Member, MemberFlags, text};

/// Verifies the member's chain with OpenSSL and returns its output. Only the roots that the member provides are
/// trusted.
fn verified(openssl: &std::path::Path, member: &Member, roots: &std::path::Path) -> String {
    let output = Command::new(openssl)
        .args([
            "s_client",
            "-connect",
            &format!("127.0.0.1:{}", member.server.port()),
        ])
        .args(["-verify_return_error", "-brief", "-CAfile"])
        .arg(roots)
        .arg("-cert")
        .arg(member.pki("admin.crt"))
        .arg("-key")
        .arg(member.pki("admin.key"))
        .stdin(Stdio::null())
        .output()
        .expect("openssl starts");
    text(&output)
}

#[tokio::test]
async fn openssl_verifies_a_member_after_the_root_has_changed() {
    let Some(openssl) = program_or_skip("openssl") else {
        return;
    };

    let dir = TestDir::new("strict-chain");
    let member = MemberFlags::new(&dir, "a").start();
    let roots = dir.path().join("roots.pem");
    for _ in 0..2 {
        let before = member.told(&["ca", "export"]);
        // Counted in whole seconds: of a single one, a moment may be left, in which this command has the old certificate.
        member.told(&["ca", "rotate", "--grace", "2s"]);
        until(|| {
            let exported = member.told(&["ca", "export"]);
            let is_over = member
                .told(&["ca", "status"])
                .contains("no rotation is under way");
            let is_other = exported != before && exported.matches("BEGIN CERTIFICATE").count() == 1;
            std::fs::write(&roots, &exported).expect("written");
            let said = verified(&openssl, &member, &roots);
            let is_good = is_over && is_other && said.contains("Verification: OK");
            is_good.then_some(()).ok_or(said)
        });
    }
}
