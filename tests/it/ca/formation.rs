//! Hosts that form a cluster from one file. The simulator covers the orders of boots and faults; these tests cover the
//! secret, the files, the messages and the commands.

use std::fs;
use std::path::PathBuf;

use kvorum_test_support::Rng;
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, write_private};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::tls::Files;
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use rustix::process::Signal;

use super::theft::lock_out;
use crate::support::single_spaced;
use crate::unattended::notifications::receiver;

/// Returns the path of a file of one host.
pub(super) fn path(host: &Member, file: &str) -> PathBuf {
    host.dir().path().join(format!("{}-{file}", host.name()))
}

pub(super) fn new_host(dir: &TestDir, name: &str) -> Member {
    let host = Member::with_ca(dir, name);
    set_secret(&host, 1);
    let config = format!("--config={}", path(&host, "kvorum.toml").display());
    host.flag(config)
}

pub(super) fn set_secret(host: &Member, seed: u64) {
    let mut random = Rng::with_seed(seed);
    let secret = [(); 4]
        .map(|()| format!("{:016x}", random.u64(..)))
        .concat();
    write_private(&path(host, "secret.new"), secret.as_bytes());
    fs::rename(path(host, "secret.new"), path(host, "secret")).expect("the directory is writable");
}

/// Writes a host's file, with the application `shop` after `more`.
pub(super) fn configure(host: &Member, listed: &[Member], prefix: &str, more: &str) {
    let members: Vec<_> = listed
        .iter()
        .map(|host| format!("{}={}", host.name(), host.peer_address()))
        .collect();
    let file = format!(
        "members = {members:?}\nbootstrap-secret-file = {:?}\n{more}\n\
         [applications.shop]\nprefix = {prefix:?}\ncertificate-dir = {:?}\n",
        path(host, "secret"),
        path(host, "shop")
    );
    write_private(&path(host, "kvorum.toml.new"), file.as_bytes());
    fs::rename(path(host, "kvorum.toml.new"), path(host, "kvorum.toml"))
        .expect("the directory is writable");
}

#[track_caller]
pub(super) fn wait_status(host: &Member, parts: &[&str]) {
    until(|| {
        let status = single_spaced(&text(&host.run_cli(&["status"])));
        parts
            .iter()
            .all(|part| status.contains(part))
            .then_some(())
            .ok_or(status)
    });
}

pub(super) fn wipe(host: &mut Member) {
    host.kill();
    fs::remove_dir_all(&host.data_dir).expect("the data directory exists");
}

/// Runs one of etcdctl's commands with the managed certificate of a host.
pub(super) fn as_shop(host: &Member, args: &[&str]) -> Result<String, String> {
    let mut command = host.host.kvorum(&["ctl", "--endpoints", &host.url()]);
    succeeded(&output(
        command
            .args(Files::in_dir(&path(host, "shop"), "shop").flags())
            .args(args),
    ))
}

/// Returns the name of a host's cluster, once `status` shows it.
fn cluster_name(host: &Member) -> String {
    until(|| {
        let status = text(&host.run_cli(&["status"]));
        let name = status
            .lines()
            .find_map(|line| line.strip_prefix("Cluster name "));
        name.map(str::to_owned).ok_or_else(|| status.clone())
    })
}

#[test]
#[ignore = "slow tier: long"]
fn hosts_form_one_cluster_and_a_swapped_host_rejoins() {
    let dir = TestDir::new("formation");
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    let (url, notifications) = receiver();
    let url_file = dir.path().join("url");
    write_private(&url_file, format!("{url}/hidden").as_bytes());
    let more = &format!(
        "arbiters = ['a']\n[notifications.ops]\ntype = 'webhook'\nurl-file = {url_file:?}\n\
         [notifications.lost]\ntype = 'ntfy'\nurl-file = '/nonexistent'"
    );
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/shop/", more));

    // Each mistake shows on both sides, and is corrected without a restart.
    set_secret(&hosts[0], 2);
    configure(&hosts[0], &hosts[..2], "/shop/", more);
    hosts[..2].iter_mut().for_each(Member::spawn);
    hosts[..2]
        .iter()
        .for_each(|host| wait_status(host, &["its bootstrap secret differs"]));
    set_secret(&hosts[0], 1);
    hosts[..2]
        .iter()
        .for_each(|host| wait_status(host, &["its list differs"]));
    configure(&hosts[0], &hosts, "/shop/", more);
    hosts[..2].iter().for_each(|host| {
        wait_status(
            host,
            &[
                "waits for c\n",
                "): waits without data",
                "Start kvorum on c",
            ],
        )
    });

    hosts[2].spawn();
    // The warning about the channel `lost` takes the place of the line that counts the voters.
    let voters = ["arbiter running", "leader running", "follower running"];
    wait_status(&hosts[2], &voters);
    until(|| as_shop(&hosts[1], &["put", "/shop/order", "kept"]));
    let denied = as_shop(&hosts[1], &["put", "/other", ""]).expect_err("outside of the prefix");
    assert!(denied.contains("permission denied"), "{denied}");
    assert!(
        !path(&hosts[0], "shop").exists(),
        "an arbiter has no applications"
    );
    let edited = text(&hosts[2].run_cli(&["notify", "remove", "ops"]));
    assert!(edited.contains("declared in file"), "{edited}");
    assert!(!hosts[2].run_ok(&["notify", "list"]).contains("hidden"));
    wait_status(&hosts[2], &["notifications.lost is disabled"]);

    // The creator of the cluster must not create another.
    wipe(&mut hosts[1]);
    fs::remove_dir_all(path(&hosts[1], "shop")).expect("the directory exists");
    hosts[1].spawn();
    wait_status(&hosts[1], &[&voters[..], &["Member replaced"]].concat());
    assert!(until(|| as_shop(&hosts[1], &["get", "/shop/order"])).contains("kept"));
    assert_eq!(
        hosts[1]
            .run_ok(&["events"])
            .matches("member replaced")
            .count(),
        1
    );

    for host in &hosts {
        configure(host, &hosts, "/store/", more);
        host.process().signal(Signal::HUP);
    }
    until(|| as_shop(&hosts[2], &["put", "/store/order", ""]));
    until(|| {
        as_shop(&hosts[2], &["get", "/shop/order"])
            .err()
            .filter(|error| error.contains("permission denied"))
            .ok_or("still allowed")
    });

    let mut bodies = std::iter::from_fn(|| notifications.recv_timeout(WAIT_TIMEOUT).ok());
    assert!(bodies.any(|body| body.to_string().contains("member-replaced")));
}

#[test]
#[ignore = "slow tier: long"]
fn secret_admits_only_listed_names_until_a_host_is_stolen() {
    let dir = TestDir::new("formation-theft");
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    hosts[..2]
        .iter()
        .for_each(|host| configure(host, &hosts[..2], "/", ""));
    configure(&hosts[2], &hosts, "/", "");
    hosts.iter_mut().for_each(Member::spawn);
    wait_status(&hosts[2], &["is not in the members' list"]);

    hosts[0].wait_ready();
    configure(&hosts[0], &hosts, "/", "");
    hosts[0].process().signal(Signal::HUP);
    configure(&hosts[1], &hosts, "/", "");
    hosts[1].wait_ready();
    hosts[1].process().signal(Signal::HUP);
    wait_status(&hosts[2], &["3 of 3 voters online"]);

    // No spare could replace a host that is not listed.
    let token = text(&hosts[0].run_cli(&["token", "create"]));
    assert!(token.contains("add the host to `members`"), "{token}");

    // The thief has the file, and poses as a host that is running.
    let mut thief = new_host(&TestDir::new("formation-thief"), "b");
    configure(&thief, &hosts, "/", "");
    thief.spawn();
    wait_status(&thief, &["another host responds at"]);
    thief.kill();

    wipe(&mut hosts[2]);
    let tasks = lock_out(&hosts[0], &[]);
    assert!(tasks.contains("new bootstrap secret"), "{tasks}");
    hosts[2].spawn();
    wait_status(&hosts[2], &["secret was disabled"]);

    hosts.iter().for_each(|host| set_secret(host, 2));
    wait_status(&hosts[2], &["`kvorum member admit c`"]);
    hosts[1].run_ok(&["member", "admit", "c"]);
    until(|| as_shop(&hosts[2], &["put", "/back", ""]));

    let removal = until(|| succeeded(&hosts[0].run_cli(&["member", "remove", "c"])));
    assert!(removal.contains("keeps the bootstrap secret"), "{removal}");
}

#[test]
#[ignore = "slow tier: long"]
fn second_restored_cluster_is_fenced() {
    let dir = TestDir::new("formation-twice");
    let old = Member::with_ca(&dir, "old").started();
    old.wait_for_ca();
    let snapshot = dir.path().join("snapshot.db").display().to_string();
    old.run_ok(&["snapshot", "save", &snapshot]);

    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", ""));
    for host in &hosts[1..] {
        let mut restore = host.cli_with_settings(&["restore", "--from", &snapshot]);
        succeeded(&output(restore.arg("--pki-dir").arg(old.pki("")))).expect("restores");
    }
    hosts[..2].iter_mut().for_each(Member::spawn);
    until(|| as_shop(&hosts[1], &["put", "/order", "kept"]));

    // If it kept waiting, the next swapped host could complete its cluster.
    hosts[2].spawn();
    hosts[2].wait_log(|line| line.contains("serves clients on a, b") && line.contains("is fenced"));

    wait_status(&hosts[2], &["Data loss", "replaced/kept-1"]);
    assert!(until(|| as_shop(&hosts[2], &["get", "/order"])).contains("kept"));
}

#[test]
#[ignore = "slow tier: long"]
fn restore_serves_alone_unless_it_finds_another_cluster() {
    let dir = TestDir::new("formation-alone");
    let mut old = Member::with_ca(&dir, "old").started();
    old.wait_for_ca();
    let snapshot = dir.path().join("snapshot.db").display().to_string();
    old.run_ok(&["snapshot", "save", &snapshot]);
    old.kill();

    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    for host in &hosts {
        configure(host, &hosts, "/", "");
    }
    let restore = |host: &Member| {
        let arguments = ["restore", "--original-is-gone", "--from", &snapshot];
        let mut restore = host.cli_with_settings(&arguments);
        succeeded(&output(restore.arg("--pki-dir").arg(old.pki("")))).expect("restores");
    };

    restore(&hosts[0]);
    hosts[0].start();
    until(|| as_shop(&hosts[0], &["put", "/order", "first"]));
    hosts[0].restart();

    restore(&hosts[1]);
    hosts[1].spawn();
    wait_status(&hosts[1], &["while another cluster runs on a."]);
    assert!(!hosts[1].log().contains("ready to serve"));
    assert!(until(|| as_shop(&hosts[0], &["get", "/order"])).contains("first"));

    // The wait ends with its cause, but not because that host is silent.
    wipe(&mut hosts[0]);
    hosts[0].spawn();
    until(|| as_shop(&hosts[1], &["put", "/order", "second"]));
}

#[test]
#[ignore = "slow tier: long"]
fn host_of_an_earlier_recovery_does_not_stop_the_restored_cluster() {
    let dir = TestDir::new("formation-second-loss");
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", ""));
    hosts.iter_mut().for_each(Member::spawn);
    for host in &hosts {
        until(|| as_shop(host, &["put", "/order", "old"]));
    }

    hosts.iter_mut().for_each(Member::kill);
    hosts[2].run_ok(&["recover", "force-single", "--sole-survivor"]);
    hosts[2].spawn();
    until(|| as_shop(&hosts[2], &["put", "/order", "recovered"]));
    let snapshot = dir.path().join("snapshot.db").display().to_string();
    hosts[2].run_ok(&["snapshot", "save", &snapshot]);
    hosts[2].kill();

    // Like every restore, it is a drill until the original is declared gone.
    for host in &mut hosts[..2] {
        wipe(host);
    }
    let mut restore = hosts[1].cli_with_settings(&["restore", "--from", &snapshot]);
    succeeded(&output(restore.arg("--pki-dir").arg(hosts[2].pki("")))).expect("restores");
    hosts[..2].iter_mut().for_each(Member::spawn);
    until(|| as_shop(&hosts[1], &["put", "/order", "restored"]));

    hosts[2].spawn();
    hosts[2].wait_log(|line| line.contains("serves clients on a, b") && line.contains("is fenced"));
    for host in &hosts {
        assert!(until(|| as_shop(host, &["get", "/order"])).contains("restored"));
    }
}

#[test]
#[ignore = "slow tier: long"]
fn only_hosts_that_write_backups_search_the_target() {
    let dir = TestDir::new("formation-writer");
    let keys = BackupKeys::new(&dir);
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name).flag(keys.member_flag()));
    let choose = |hosts: &[Member], host: usize, writer: &str| {
        let target = path(&hosts[host], "backups");
        let more =
            format!("arbiters = ['c']\nbackup-target = {target:?}\nbackup-member = {writer:?}");
        configure(&hosts[host], hosts, "/", &more);
    };

    // The arbiter's file names itself, which counts as unset.
    for (host, writer) in ["b", "a", "c"].into_iter().enumerate() {
        choose(&hosts, host, writer);
    }
    hosts.iter_mut().for_each(Member::spawn);
    wait_status(&hosts[0], &["no host has searched the backup target"]);

    choose(&hosts, 1, "b");
    wait_status(&hosts[0], &["until b can read the backup target"]);
    fs::create_dir(path(&hosts[1], "backups")).expect("no member has created it");
    until(|| as_shop(&hosts[0], &["put", "/order", "new"]));
}

#[test]
#[ignore = "slow tier: long"]
fn empty_hosts_wait_for_their_backup_target_or_a_request() {
    let dir = TestDir::new("formation-target");
    let keys = BackupKeys::new(&dir);
    let target = dir.path().join("backups");
    let mut hosts = ["a", "b"].map(|name| new_host(&dir, name).flag(keys.member_flag()));
    let more = &format!("backup-target = {target:?}");
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", more));

    for is_overruled in [true, false] {
        hosts.iter_mut().for_each(Member::spawn);
        wait_status(&hosts[1], &["can read the backup target", "No such file"]);
        if is_overruled {
            hosts[1].run_ok(&["init", "--start-empty"]);
        } else {
            fs::create_dir(&target).expect("no member has created it");
        }

        for host in &hosts {
            until(|| as_shop(host, &["put", "/order", "new"]));
        }
        for host in &mut hosts {
            wipe(host);
            fs::remove_dir_all(path(host, "shop")).expect("the directory exists");
        }
    }
}

#[test]
#[ignore = "slow tier: long"]
fn declared_majority_that_returns_joins_the_recovered_member() {
    let dir = TestDir::new("formation-return");
    check_return_after_recovery(["a", "b", "c"].map(|name| new_host(&dir, name)));
}

/// A member gets that signal if it writes to a closed connection.
#[test]
#[ignore = "slow tier: long"]
fn restarting_member_survives_sigpipe() {
    let Some(strace) = program_or_skip("strace") else {
        return;
    };
    let strace = strace.display().to_string();
    let fault = ["-e", "trace=execve", "-e", "inject=execve:signal=SIGPIPE"];
    let wrapper = [[&strace, "-Dfqq", "-o", "/dev/null"], fault].concat();

    let dir = TestDir::new("formation-sigpipe");
    let [first, second, third] = ["a", "b", "c"].map(|name| new_host(&dir, name));
    check_return_after_recovery([first.under(wrapper), second, third]);
}

fn check_return_after_recovery(mut hosts: [Member; 3]) {
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", ""));
    hosts.iter_mut().for_each(Member::spawn);
    for host in &hosts {
        until(|| as_shop(host, &["put", "/order", "old"]));
    }

    hosts.iter_mut().for_each(Member::kill);
    hosts[2].run_ok(&["recover", "force-single", "--sole-survivor"]);
    hosts[2].spawn();
    until(|| as_shop(&hosts[2], &["put", "/order", "recovered"]));

    hosts[..2].iter_mut().for_each(Member::spawn);
    for host in &hosts {
        until(|| {
            let value = as_shop(host, &["get", "/order"])?;
            value.contains("recovered").then_some(()).ok_or(value)
        });
    }
    assert!(hosts[0].data_dir.join("replaced/kept-1").exists());
}

#[test]
#[ignore = "slow tier: long"]
fn site_that_lost_all_data_waits_for_a_restore_or_a_request() {
    let dir = TestDir::new("formation-loss");
    let keys = BackupKeys::new(&dir);
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("the directory is writable");
    let mut hosts = ["a", "b"].map(|name| new_host(&dir, name).flag(keys.member_flag()));
    let more = &format!("backup-target = {target:?}");
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", more));
    hosts.iter_mut().for_each(Member::spawn);
    for host in &hosts {
        until(|| as_shop(host, &["put", "/order", "kept"]));
    }
    until(|| succeeded(&hosts[0].run_cli(&["backup", "now"])));
    let name = cluster_name(&hosts[0]);
    assert_eq!(cluster_name(&hosts[1]), name);

    for host in &mut hosts {
        wipe(host);
        fs::remove_dir_all(path(host, "shop")).expect("the directory exists");
    }
    hosts.iter_mut().for_each(Member::spawn);
    wait_status(&hosts[1], &["has backups of this site", "kvorum restore"]);
    hosts[0].kill();
    let mut restore =
        hosts[1].cli_with_settings(&["restore", &keys.recovery_flag(), "--original-is-gone"]);
    succeeded(&output(&mut restore)).expect("the waiting host is empty");

    // It serves alone.
    assert!(until(|| as_shop(&hosts[1], &["get", "/order"])).contains("kept"));
    hosts[0].spawn();
    for host in &hosts {
        assert!(until(|| as_shop(host, &["get", "/order"])).contains("kept"));
        assert_eq!(cluster_name(host), name, "a restore keeps the name");
    }

    // Now the only evidence is on the host that does not create clusters.
    hosts.iter_mut().for_each(wipe);
    let unmounted = dir.path().join("unmounted");
    fs::rename(&target, &unmounted).expect("the directory exists");
    fs::remove_dir_all(path(&hosts[0], "shop")).expect("the directory exists");
    hosts.iter_mut().for_each(Member::spawn);
    wait_status(
        &hosts[0],
        &[
            "on b,",
            "certificate of an earlier CA",
            "kvorum init --start-empty",
        ],
    );
    hosts[1].run_ok(&["init", "--start-empty"]);
    assert_eq!(until(|| as_shop(&hosts[1], &["get", "/order"])), "");
    assert_ne!(
        cluster_name(&hosts[1]),
        name,
        "another site from the same file"
    );

    fs::rename(unmounted, target).expect("no member has created the target");
    wait_status(&hosts[0], &["has backups of an earlier one"]);

    let new_key = format!(
        "--recovery-key={}",
        path(&hosts[0], "recovery.key").display()
    );
    hosts[0].run_ok(&["backup", "setup", &new_key]);
    wait_status(&hosts[0], &["backup-key-file: it is outdated"]);
}
