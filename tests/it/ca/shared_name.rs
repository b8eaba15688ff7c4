//! One host name for all members, for clients that take only one.

use std::process::Command;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

#[test]
#[ignore = "slow tier: long"]
fn every_member_serves_the_name_in_tls_san() {
    let Some(curl) = program_or_skip("curl") else {
        return;
    };
    let dir = TestDir::new("shared-name");
    let mut cluster = Cluster::with_ca(&dir, 2, &[]);
    let app = dir.path().join("app");
    cluster.members[0].issue(&app, "app", &["--all-keys"]);

    let request = |member: &Member| {
        let mut curl = Command::new(&curl);
        curl.current_dir(&app)
            .args([
                "-fsS",
                "--noproxy",
                "*",
                "--cacert",
                "ca.crt",
                "--cert",
                "app.crt",
                "--key",
                "app.key",
            ])
            .args(["--connect-to", &format!("::{}", member.address())])
            .arg("https://kvorum.example.com:2379/version");
        succeeded(&output(&mut curl))
    };

    for index in 0..2 {
        let error = request(&cluster.members[index]).expect_err("the certificate lacks the name");
        assert!(error.contains("kvorum.example.com"), "{error}");

        cluster.members[index].set_flags(["--tls-san=Kvorum.example.com,10.9.8.7"]);
        cluster.stop(index);
        cluster.restart(index);
        until(|| request(&cluster.members[index]));
    }

    let invalid = Member::with_ca(&dir, "invalid").flag("--tls-san=https://kvorum.example.com");
    let (_, log) = { invalid }.start_failing();
    assert!(log.contains("omit any scheme and port"), "{log}");
}
