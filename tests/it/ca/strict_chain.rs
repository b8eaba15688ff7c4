//! After a root rotation, clients that build only one certificate chain (OpenSSL, so also curl and Python) must be
//! able to verify a member with the roots that it provides, and with those that they have loaded earlier.

use std::process::{Command, Stdio};

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

/// Verifies the member's chain with OpenSSL and returns its output. Only `roots` are trusted.
fn verify_chain(openssl: &std::path::Path, member: &Member, roots: &std::path::Path) -> String {
    let output = Command::new(openssl)
        .args(["s_client", "-connect", &member.address().to_string()])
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
#[ignore = "slow tier: long"]
async fn openssl_verifies_chain_after_rotation() {
    let Some(openssl) = program_or_skip("openssl") else {
        return;
    };

    let dir = TestDir::new("strict-chain");
    let mut member = Member::with_ca(&dir, "a").started();
    let roots = dir.path().join("roots.pem");
    let mut earlier = Vec::new();
    for _ in 0..3 {
        let before = member.run_ok(&["ca", "export"]);
        earlier.push(before.clone());
        member.run_ok(&["ca", "rotate"]);
        until(|| {
            let exported = member.run_ok(&["ca", "export"]);
            let is_done = member
                .run_ok(&["ca", "status"])
                .contains("no rotation in progress");
            let is_new_root =
                exported != before && exported.matches("BEGIN CERTIFICATE").count() == 1;
            std::fs::write(&roots, &exported).expect("written");
            let output = verify_chain(&openssl, &member, &roots);
            let is_verified = is_done && is_new_root && output.contains("Verification: OK");
            is_verified.then_some(()).ok_or(output)
        });
    }

    member.restart();
    for loaded in earlier {
        std::fs::write(&roots, loaded).expect("written");
        let output = verify_chain(&openssl, &member, &roots);
        assert!(output.contains("Verification: OK"), "{output}");
    }
}
