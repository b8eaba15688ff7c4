//! `kvorum upgrade` on a cluster whose binary is replaced.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::until::until;
use serde_json::json;

use crate::support::compare::{put, range};

const RESTARTED: &str = "restarting to run the installed binary";

/// Replaces `path` with a copy of `source`, as a package manager does.
fn install(source: &Path, path: &Path) {
    let staged = path.with_extension("new");
    fs::copy(source, &staged).expect("copy");
    fs::set_permissions(&staged, fs::Permissions::from_mode(0o755)).expect("chmod");
    fs::rename(staged, path).expect("rename");
}

/// Starts three members that run `binary`.
fn start_from(binary: &Path) -> Cluster {
    let mut cluster = Cluster::start("rolling-upgrade", 3);
    // The wrapper drops the usual program, which is its first argument.
    let wrapper = [
        "sh",
        "-c",
        r#"shift; exec "$0" "$@""#,
        &binary.to_string_lossy(),
    ]
    .map(str::to_owned);
    for index in 0..3 {
        cluster.stop(index);
        cluster.members[index].wrapper = wrapper.to_vec();
        cluster.restart(index);
    }
    cluster
}

/// Runs `kvorum upgrade` on a member's host. Returns whether it succeeded, and its output.
async fn upgrade(cluster: &Cluster, index: usize) -> (bool, String) {
    let data_dir = cluster.members[index].data_dir.clone();
    let run = move || run_cli(&data_dir, &["upgrade", "--timeout", "40"]);
    let output = tokio::task::spawn_blocking(run)
        .await
        .expect("the command runs");
    (output.status.success(), text(&output))
}

/// Returns the exit code of `kvorum member can-restart` on a member's host.
fn can_restart(host: &Member, args: &[&str]) -> Option<i32> {
    host.run_cli(&[&["member", "can-restart"], args].concat())
        .status
        .code()
}

fn wait_until_restartable(host: &Member, args: &[&str]) {
    until(|| match can_restart(host, args) {
        Some(0) => Ok(()),
        code => Err(code),
    });
}

/// Writes through the members in turn until `is_done`. Returns the acknowledged keys and the longest wait for one.
async fn write_until(cluster: &Cluster, is_done: &Cell<bool>) -> (Vec<String>, Duration) {
    let mut keys = Vec::new();
    let mut longest = Duration::ZERO;
    let mut last = Instant::now();
    for attempt in (0..usize::MAX).take_while(|_| !is_done.get()) {
        let key = format!("load/{attempt:08}");
        if cluster.call(attempt % 3, put(&key, "v")).await.is_ok() {
            keys.push(key);
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    (keys, longest)
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restarts_one_member_at_a_time_without_losing_writes() {
    let dir = TestDir::new("rolling-upgrade-binary");
    let binary = dir.path().join("kvorum");
    install(&kvorum_bin(), &binary);
    let mut cluster = start_from(&binary);

    install(Path::new("/bin/false"), &binary);
    let (succeeded, output) = upgrade(&cluster, 0).await;
    assert!(!succeeded && output.contains("would not start"), "{output}");

    let script = dir.path().join("outdated-version");
    let build =
        r#"{"version":"0.5.0","feature_level_min":1,"feature_level_max":3,"checks_settings":true}"#;
    fs::write(&script, format!("#!/bin/sh\necho '{build}'\n")).expect("write");
    install(&script, &binary);
    let (succeeded, output) = upgrade(&cluster, 0).await;
    assert!(
        !succeeded && output.contains("the earliest release to downgrade to is 0.6.0"),
        "{output}"
    );

    install(&kvorum_bin(), &binary);
    cluster.stop(2);
    let (succeeded, output) = upgrade(&cluster, 0).await;
    assert!(!succeeded && output.contains("quorum at risk"), "{output}");
    assert_eq!(can_restart(&cluster.members[0], &[]), Some(1));
    assert_eq!(can_restart(&cluster.members[2], &[]), Some(7));
    wait_until_restartable(&cluster.members[0], &["m2"]);

    cluster.restart(2);
    install(&kvorum_bin(), &binary);
    let leader = cluster.wait_converged().await;
    wait_until_restartable(&cluster.members[0], &[]);
    let is_done = Cell::new(false);
    let run = async {
        let result = upgrade(&cluster, leader).await;
        is_done.set(true);
        result
    };
    let ((succeeded, output), (keys, longest)) = tokio::join!(run, write_until(&cluster, &is_done));
    assert!(succeeded, "{output}\n{}", cluster.describe().await);
    println!("{output}{} writes, longest wait {longest:?}", keys.len());

    let last = output.lines().rfind(|line| line.contains("restarting"));
    assert!(
        last.is_some_and(|line| line.contains("transferring leadership")),
        "{output}"
    );
    assert!(!keys.is_empty());
    for index in 0..3 {
        let server = cluster.members[index].process();
        assert!(!server.has_exited(), "the PID stays the same");
        assert_eq!(
            server.log().matches(RESTARTED).count(),
            1,
            "{}",
            server.log()
        );

        let stored = cluster
            .call(index, range("load/", "load0"))
            .await
            .expect("range")
            .kvs;
        for key in &keys {
            let found = stored.binary_search_by(|kv| kv.key[..].cmp(key.as_bytes()));
            assert!(found.is_ok(), "member {index} lost {key}");
        }
    }

    let (succeeded, output) = upgrade(&cluster, 0).await;
    assert!(
        succeeded && output.contains("Nothing to upgrade"),
        "{output}"
    );
}

/// Waits until `kvorum status` on the first member contains `expected`.
fn wait_for_status(cluster: &Cluster, expected: &str) {
    until(|| {
        let status = text(&run_cli(&cluster.members[0].data_dir, &["status"]));
        if status.contains(expected) {
            Ok(())
        } else {
            Err(status)
        }
    });
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn rollback_is_possible_until_the_upgrade_is_finalized() {
    const PENDING: &str = "Feature level 5; will be raised to 6 in";

    let wait_until_settled = |cluster: &Cluster, level: u64| {
        cluster.wait_output(0, &["status"], |status| !status.contains("Feature level"));
        let overview = cluster.members[0].admin("GET /admin/v1/overview", None);
        assert_eq!(overview.body["feature_level"]["level"], level);
    };

    let dir = TestDir::new("rollback-binary");
    let binary = dir.path().join("kvorum");
    let marker = binary.with_extension("test-level");
    install(&kvorum_bin(), &binary);
    let mut cluster = start_from(&binary);

    let install_next = || {
        fs::write(&marker, "").expect("write");
        install(&kvorum_bin(), &binary);
    };
    let install_previous = || {
        fs::remove_file(&marker).expect("remove");
        install(&kvorum_bin(), &binary);
    };

    let steps: [(&dyn Fn(), bool); 3] = [
        (&install_next, true),
        (&install_previous, false),
        (&install_next, true),
    ];
    for (install_version, is_pending) in steps {
        install_version();
        cluster.wait_converged().await;
        let (succeeded, output) = upgrade(&cluster, 0).await;
        assert!(succeeded, "{output}");
        if is_pending {
            wait_for_status(&cluster, PENDING);
        } else {
            wait_until_settled(&cluster, 5);
        }
    }

    let finalize = ["upgrade", "finalize"];

    // One member's limit cancels the waiting period, and holds the level against requests on any member.
    cluster.stop(1);
    cluster.members[1].set_flags(["--max-feature-level=5"]);
    cluster.restart(1);
    wait_for_status(&cluster, "max-feature-level");
    for member in &cluster.members {
        let held = until(|| kvorum_tests::cli::succeeded(&member.run_cli(&finalize)));
        assert!(held.contains("already 5"), "{held}");
    }

    cluster.stop(1);
    cluster.members[1].unset_flag("--max-feature-level");
    cluster.restart(1);
    wait_for_status(&cluster, PENDING);
    let finalized = text(&run_cli(&cluster.members[0].data_dir, &finalize));
    assert!(finalized.contains("from 5 to 6"), "{finalized}");
    cluster.wait_converged().await;

    // Neither the command nor a manual restart runs the previous version now.
    install_previous();
    let too_old = "the cluster is at feature level 6";
    let (succeeded, output) = upgrade(&cluster, 0).await;
    assert!(!succeeded && output.contains(too_old), "{output}");

    cluster.stop(0);
    cluster.spawn(0);
    let (status, log) = cluster.wait_exit(0);
    assert!(status.code() == Some(3) && log.contains(too_old), "{log}");

    install_next();
    cluster.restart(0);
    wait_until_settled(&cluster, 6);
}

#[test]
fn restart_does_not_repeat_force_new_cluster() {
    const FORCED: &str = "forced a single-member cluster";

    let dir = TestDir::new("upgrade-forced");
    let binary = dir.path().join("bin/etcd");
    fs::create_dir(dir.path().join("bin")).expect("create");
    install(&kvorum_bin(), &binary);
    // The flag has nothing to do on the first start.
    let server = Member::etcd(&binary, &dir)
        .flag("--force-new-cluster")
        .started();
    assert_eq!(can_restart(&server, &[]), Some(1));
    wait_until_restartable(&server, &["--allow-downtime"]);

    install(&kvorum_bin(), &binary);
    let data_dir = dir.path().join("etcd");
    let output = run_cli(&data_dir, &["upgrade", "--allow-downtime", "--timeout=40"]);
    assert!(output.status.success(), "{}", text(&output));

    until(|| match server.log() {
        log if log.matches("ready to serve client requests").count() == 2 => Ok(()),
        log => Err(log),
    });
    assert!(!server.log().contains(FORCED), "{}", server.log());
}

#[test]
fn member_does_not_stop_for_settings_that_it_cannot_read() {
    let dir = TestDir::new("restart-settings");
    let (binary, config) = (dir.path().join("kvorum"), dir.path().join("kvorum.toml"));
    install(&kvorum_bin(), &binary);
    fs::write(&config, "").expect("writes");
    let member = Member::plain(&dir)
        .under([
            "sh",
            "-c",
            r#"shift; exec "$0" "$@""#,
            &binary.to_string_lossy(),
        ])
        .flag(format!("--config={}", config.display()))
        .started();
    let plan = member.admin("GET /admin/v1/upgrade", None).body;
    let restart =
        json!({"member_id": plan["members"][0]["id"], "same_binary": true, "allow_downtime": true});

    fs::write(&config, "memory-limt = '1GiB'").expect("writes");
    let restarted = member.admin("POST /admin/v1/upgrade/restart", Some(&restart));
    install(&kvorum_bin(), &binary);
    let upgraded = text(&member.run_cli(&["upgrade", "--allow-downtime"]));

    assert!(restarted.text.contains("memory-limt"), "{}", restarted.text);
    assert!(upgraded.contains("memory-limt"), "{upgraded}");
    assert!(!member.log().contains(RESTARTED));
}
