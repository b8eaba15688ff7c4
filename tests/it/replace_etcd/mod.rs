//! kvorum as a drop-in replacement for etcd: its flags, configuration files, data directory and runbooks.
//!
//! This file has the helpers and the tests of `kvorum migrate import`. Start with `takeover`.

mod config_files;
mod data_dir;
mod flag_values;
mod limits;
mod members;
mod scripts;
mod takeover;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin, link_as_etcd};
use kvorum_tests::reference;
use kvorum_tests::until::until;

use crate::snapshot::content::{hash_kv, leases, range_all, write_mixed};
use crate::support::compare::put;

/// Returns the flags in the help text with their default values.
fn flags(program: &Path) -> BTreeMap<String, String> {
    let output = Command::new(program)
        .arg("--help")
        .output()
        .expect("the binary starts")
        .stdout;
    let text = String::from_utf8(output).expect("UTF-8");
    let lines = text
        .lines()
        .filter_map(|line| line.strip_prefix("  --"))
        .filter(|line| !line.starts_with("config-file") && !line.starts_with("version"));
    lines
        .map(|line| {
            let (name, default) = line.split_once(' ').unwrap_or((line, ""));
            (name.to_owned(), default.trim_matches('\'').to_owned())
        })
        .collect()
}

#[test]
#[ignore = "slow tier: long"]
fn accepts_all_etcd_flags() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("etcd-flags");
    let program = link_as_etcd(&dir);
    let theirs = flags(&etcd);
    let ours = flags(&program);
    assert!(theirs.len() > 60, "{theirs:?}");

    for (name, default) in theirs {
        // The version is printed only if all preceding flags were accepted.
        let known = Command::new(&program)
            .arg(format!("--{name}="))
            .arg("--version")
            .output();
        assert!(known.expect("the binary starts").status.success(), "{name}");

        let same = ours.get(&name);
        // Boolean flags have no default in the help text.
        let is_same = same.is_none_or(|ours| *ours == default || default.is_empty());
        assert!(
            is_same,
            "{name}: etcd's default is {default:?}, ours is {same:?}"
        );
    }
}

async fn content(server: &Member) -> impl PartialEq + std::fmt::Debug + use<> {
    let rpc = server.rpc().await;
    let (revision, pairs) = range_all(&rpc, 0).await;
    (hash_kv(&rpc, revision).await, leases(&rpc).await, pairs)
}

/// Runs a `kvorum` command that must succeed and returns its output.
fn run(args: &[&str]) -> String {
    let output = Command::new(kvorum_bin())
        .args(args)
        .output()
        .expect("the binary starts");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {printed}{errors}");
    printed
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: long"]
async fn import_and_snapshot_move_the_data_from_and_to_etcd() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let [first, second, third] =
        ["one", "two", "three"].map(|name| TestDir::new(&format!("move-{name}")));
    let program = link_as_etcd(&first);
    let old = Member::etcd(&etcd, &first)
        .flag("--unsafe-no-fsync")
        .started();
    write_mixed(&old.rpc().await).await;

    let path = |dir: &TestDir, name: &str| dir.path().join(name).display().to_string();
    run(&[
        "migrate",
        "import",
        &old.url(),
        "--data-dir",
        &path(&second, "etcd"),
    ]);
    let new = Member::etcd(&program, &second).started();
    assert_eq!(content(&new).await, content(&old).await);
    new.rpc().await.call(put("after", "1")).await.expect("put");

    let snapshot = path(&third, "snapshot");
    let data = path(&third, "etcd");
    run(&[
        "ctl",
        "--endpoints",
        &new.url(),
        "snapshot",
        "save",
        &snapshot,
    ]);
    crate::snapshot::run_tool(
        &etcdutl,
        &["snapshot", "restore", &snapshot, "--data-dir", &data],
    );
    let rolled_back = Member::etcd(&etcd, &third)
        .flag("--unsafe-no-fsync")
        .started();
    assert_eq!(content(&rolled_back).await, content(&new).await);
}

#[test]
fn rejects_data_dir_of_killed_import() {
    let dir = TestDir::new("killed-import");
    let data = dir.path().join("data");

    // Accepts the connection, and sends nothing.
    let unresponsive = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", unresponsive.local_addr().expect("an address"));
    let mut import = Command::new(kvorum_bin())
        .args(["migrate", "import", &url, "--data-dir"])
        .arg(&data)
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary starts");
    until(|| data.join("restoring").metadata());
    import.kill().expect("the process is running");
    import.wait().expect("the process exits");

    let (status, log) = Member::plain(&dir).in_dir(data).start_failing();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(log.contains("import into"), "{log}");
}
