//! Automatic restore of a single-member cluster whose files are corrupt.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

use super::site::Site;
use crate::ca::theft::lock_out;

/// Overwrites everything but the first bytes of a file, and returns its new content.
fn corrupt(path: &Path, intact_bytes: usize) -> Vec<u8> {
    let mut bytes = fs::read(path).expect("exists");
    bytes[intact_bytes..].fill(0x5a);
    fs::write(path, &bytes).expect("writes");
    bytes
}

fn stop_after_backup(site: &mut Site) {
    site.member(1)
        .wait_log(|line| line.contains("saved and verified backup snapshot"));
    let source = site.member(1).data_dir.join("backup/source");
    assert!(source.exists());

    site.member_mut(1).stop();
}

#[test]
fn missing_state_store_fails_startup() {
    let Some(mut site) = Site::with_members("no-state", 1) else {
        return;
    };

    site.power_off(&[1]);
    fs::remove_file(site.member(1).data_dir.join("state.redb")).expect("exists");

    site.start(&[1]);

    let exit = site.member_mut(1).wait_exit();
    assert_eq!(exit.code(), Some(3));
}

#[test]
fn restores_backup_only_if_enabled() {
    let Some(mut site) = Site::new("auto-restore") else {
        return;
    };

    let target = site.path("backups");
    let data_dir = site.member(1).data_dir.clone();
    fs::create_dir(&target).expect("creates");
    site.cluster.flags = vec![
        format!("--backup-target={}", target.display()),
        BackupKeys::new(site.member(1).dir()).member_flag(),
    ];
    site.cluster.flags.push("--auto-restore=true".to_owned());
    site.create_cluster(1, |_| Some("auto".into()));
    site.cluster.flags.pop();

    site.member(1)
        .run_ok(&["config", "set", "cluster-name=harbor"]);

    let exit_code = |site: &mut Site, flags| {
        site.start_with(1, flags);
        site.member_mut(1).wait_exit().code()
    };

    for (round, (file, intact_bytes)) in
        (1..).zip([("state.redb", 4096), ("state.redb", 0), ("member.json", 20)])
    {
        site.member(1)
            .run_ok(&["put", "k", &format!("round {round}")]);
        stop_after_backup(&mut site);
        let corrupted = corrupt(&data_dir.join(file), intact_bytes);
        assert_eq!(exit_code(&mut site, &[]), Some(3), "off by default");

        // While the backups are unavailable, it fails in a way that systemd retries.
        fs::rename(&target, site.path("unmounted")).expect("renames");
        assert_eq!(exit_code(&mut site, &["--auto-restore=true"]), Some(1));

        fs::rename(site.path("unmounted"), &target).expect("renames");

        site.start_with(1, &["--auto-restore=true"]);

        assert!(
            site.eventually(1, &["get", "k"])
                .contains(&format!("round {round}"))
        );

        site.wait_serving(&[1]);
        let found = site.member(1).run_ok(&["get", "k", "--write-out=json"]);
        let found: serde_json::Value = serde_json::from_str(&found).expect("JSON");
        assert!(
            found["header"]["revision"].as_i64() > Some(round * 1_000_000_000),
            "{found}"
        );

        let kept = fs::read(data_dir.join("corrupt").join(file)).expect("kept");
        assert!(kept[4096.min(intact_bytes)..] == corrupted[4096.min(intact_bytes)..]);

        site.wait_output(1, &["status"], |status| status.contains("Data loss"));
        site.wait_output(1, &["config", "get", "cluster-name"], |name| {
            name.trim() == "harbor"
        });
        fs::remove_file(data_dir.join("data-loss")).expect("exists");

        until(|| {
            let status = text(&site.member(1).run_cli(&["status"]));
            (!status.contains("Restored")).then_some(()).ok_or(status)
        });
    }
}

fn copy(dir: &TestDir, from: &str, to: &str) {
    let mut cp = Command::new("cp");
    cp.args(["-a", from, to]).current_dir(dir.path());
    succeeded(&output(&mut cp)).expect("copies");
}

/// Returns the entries of a directory, sorted by name.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("lists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("lists").path()).collect();
    paths.sort();
    paths
}

fn back_up(member: &Member) {
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
}

#[test]
fn old_image_without_ca_does_not_restore_beside_its_cluster() {
    let dir = TestDir::new("auto-restore-plain");
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("creates");
    let mut first = Member::plain(&dir)
        .in_dir(dir.path().join("a"))
        .flag(format!("--backup-target={}", target.display()))
        .flag(BackupKeys::new(&dir).member_flag())
        .flag("--auto-restore=true");
    first.listen_for_plain_peers();
    first.start();
    back_up(&first);
    first.stop();
    copy(&dir, "a", "image");

    first.start();
    let peer_urls = "--peer-urls=http://127.0.0.1:1";
    first.run_ok(&["ctl", "member", "add", "b", "--learner", peer_urls]);
    back_up(&first);
    first.stop();

    first.data_dir = dir.path().join("image");
    corrupt(&first.data_dir.join("state.redb"), 0);
    let (_, log) = first.start_failing();
    assert!(log.contains("several members"), "{log}");
}

#[test]
fn restores_neither_beside_its_cluster_nor_to_before_a_lockout() {
    let dir = TestDir::new("auto-restore-stale");
    let path = |name: &str| dir.path().join(name);
    let copy = |from, to| copy(&dir, from, to);
    let target = |name| format!("--backup-target={}", path(name).display());

    fs::create_dir(path("backups")).expect("creates");
    let mut first = Member::with_ca(&dir, "a")
        .flags([target("backups"), BackupKeys::new(&dir).member_flag()])
        .flag("--auto-restore=true")
        .started();
    back_up(&first);
    first.stop();
    copy("a", "image");
    copy("backups", "alone");

    first.start();
    let mut second = Member::with_ca(&dir, "c");
    second.join_through(&first, "learner");
    second.start();
    until(|| fs::metadata(second.pki("cluster-key.age")));
    back_up(&first);
    first.stop();
    second.kill();
    copy("backups", "grown");

    first.start();
    lock_out(&first, &[]);
    back_up(&first);
    first.stop();

    // The image has missed the lockout, and writes the newest timeline.
    copy("image", "reverted");
    first.data_dir = path("reverted");
    first.start();
    back_up(&first);
    first.stop();

    // The image's own backups, continued with another recovery key.
    copy("alone", "rekeyed");
    copy("image", "new-key");
    first.data_dir = path("new-key");
    let key_dir = TestDir::new("auto-restore-key");
    first.set_flags([target("rekeyed"), BackupKeys::new(&key_dir).member_flag()]);
    first.start();
    back_up(&first);
    first.stop();

    copy("alone", "altered");
    let site = entries(&path("altered")).pop().expect("has a site");
    let mut files = entries(&site);
    files.retain(|file| file.to_string_lossy().contains("-state-"));
    corrupt(files.last().expect("has a state"), 0);

    for (data, backups, reason) in [
        ("image", "rekeyed", "another recovery key"),
        ("image", "altered", "corrupt, or was altered"),
        (
            "reverted",
            "backups",
            "a cluster key that this member lacks",
        ),
        ("image", "grown", "several members"),
        ("a", "alone", "another root CA"),
    ] {
        first.data_dir = path(data);
        first.set_flags([target(backups)]);
        corrupt(&first.data_dir.join("state.redb"), 0);

        let (_, log) = first.start_failing();
        assert!(log.contains(reason), "{log}");
    }
}
