//! Runs the same shell script with etcd and with kvorum under the names `etcd` and `etcdutl`. The output must be equal.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use kvorum_tests::admission;
use kvorum_tests::process::{TestDir, free_ports, kvorum_bin, repo_path};
use kvorum_tests::reference;
use kvorum_tests::skip::program_or_skip;

fn run_script(name: &str, args: &[String], programs: [&Path; 3]) -> String {
    let dir = TestDir::new(name);
    let bin = dir.path().join("bin");
    std::fs::create_dir(&bin).expect("creates");
    for (program, name) in programs.into_iter().zip(["etcd", "etcdutl", "etcdctl"]) {
        symlink(program, bin.join(name)).expect("links");
    }

    let path = format!(
        "{}:{}",
        bin.display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let ports = free_ports::<12>().map(|port| port.to_string());
    let output = Command::new("bash")
        .arg(repo_path("tests/it/replace_etcd/scripts").join(format!("{name}.sh")))
        .args(args)
        .current_dir(dir.path())
        .envs([("PATH", path), ("PORTS", ports.join(" "))])
        .output()
        .expect("bash starts");

    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{}: {printed}{errors}",
        programs[0].display()
    );
    printed
}

fn compare(name: &str) {
    compare_with(name, &[]);
}

fn compare_with(name: &str, args: &[String]) {
    let (Some(etcd), Some(etcdutl), Some(etcdctl)) = (
        reference::etcd(),
        reference::etcdutl(),
        reference::etcdctl(),
    ) else {
        return;
    };

    let kvorum = kvorum_bin();
    // A script has a cluster of three, and runs for both programs.
    let _members = admission::wait_for_members(6);

    let (theirs, ours) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| run_script(name, args, [&etcd, &etcdutl, &etcdctl]));
        let ours = run_script(name, args, [&kvorum, &kvorum, &etcdctl]);
        (theirs.join().expect("the script passes with etcd"), ours)
    });
    assert!(ours == theirs, "etcd:\n{theirs}\nkvorum:\n{ours}");
}

#[test]
#[ignore = "slow tier"]
fn runbooks_match_etcd() {
    compare("runbooks");
}

#[test]
#[ignore = "slow tier"]
fn installer_procedures_match_etcd() {
    if program_or_skip("curl").is_some() {
        compare("installers");
    }
}

#[test]
#[ignore = "slow tier: long"]
fn tls_settings_match_etcd() {
    if program_or_skip("openssl")
        .and(program_or_skip("curl"))
        .is_some()
    {
        compare("certificates");
    }
}

/// Runs procedures of `peer_urls.sh`, which explains their names.
fn compare_peer_url_changes(procedures: &[String]) {
    if program_or_skip("openssl").is_some() {
        compare_with("peer_urls", procedures);
    }
}

#[test]
#[ignore = "slow tier: long"]
fn moving_peers_to_tls_keeps_quorum_like_etcd() {
    compare_peer_url_changes(&["tls-port:restart:follower".to_owned()]);
}

#[test]
#[ignore = "slow tier"]
fn peer_url_changes_in_any_order_keep_quorum_like_etcd() {
    // The manual lists the combinations that are missing here, under "Change peer URLs".
    let with_any_member_down = [
        "port:update",
        "port:restart",
        "port:all-updates",
        "listen:update",
        "tls:update",
        "tls:restart",
        "tls-port:update",
    ];
    let with_all_members = ["tls:all-updates", "tls-late:update", "tls-late:restart"];

    let mut procedures = Vec::from(with_all_members.map(|start| format!("{start}:none")));
    for start in with_any_member_down {
        procedures.extend(["none", "leader", "follower"].map(|down| format!("{start}:{down}")));
    }
    compare_peer_url_changes(&procedures);
}
