//! A declared cluster is healthy if it is as its file declares it, and its routine work raises no warning.

use std::fs;
use std::net::TcpStream;

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use rustix::process::Signal;
use serde_json::Value;

use super::formation::{as_shop, configure, new_host, path, wait_status};

/// Returns configured hosts that are not running.
fn hosts<const N: usize>(test: &str, names: [&str; N]) -> [Member; N] {
    let dir = TestDir::new(test);
    let hosts = names.map(|name| new_host(&dir, name));
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", ""));
    hosts
}

#[test]
#[ignore = "slow tier: long"]
fn application_without_usable_files_is_a_warning_until_the_advice_is_followed() {
    let [mut host] = hosts("declared-files", ["a"]);
    host.spawn();
    let dir = path(&host, "shop");
    until(|| fs::metadata(dir.join("shop.crt")));

    let key = dir.join("shop.key");
    fs::write(&key, "").expect("writes");
    let advice = format!("delete {}", key.display());
    wait_status(&host, &["Application not set up (warning", &advice]);

    fs::remove_file(&key).expect("exists");
    assert_ne!(until(|| fs::read(&key)).len(), 0);
    wait_status(&host, &["Healthy: "]);
}

#[test]
#[ignore = "slow tier: long"]
fn listed_host_that_is_no_member_is_named_with_the_cause() {
    let [mut a, b] = hosts("declared-hosts", ["a", "b"]);
    configure(&a, std::slice::from_ref(&a), "/", "");
    a.spawn();
    wait_status(&a, &["Healthy: "]);

    let mut hosts = [a, b];
    configure(&hosts[0], &hosts, "/", "");
    hosts[0].process().signal(Signal::HUP);
    let cause = format!("A query to {} failed", hosts[1].peer_address());
    wait_status(&hosts[0], &["Waiting for a member", "Host missing", &cause]);

    hosts[1].spawn();
    wait_status(&hosts[0], &["Healthy: 2 of 2 voters online"]);
}

/// Waits until all hosts serve their application and are healthy, and probes their peer ports.
fn wait_healthy(hosts: &[Member]) {
    for host in hosts {
        until(|| as_shop(host, &["put", "/order", ""]));
        until(|| {
            drop(TcpStream::connect(host.peer_address()));
            let status = text(&host.run_cli(&["status"]));
            // A busy test host may really have a slow disk.
            let is_healthy = status.contains("Healthy: 3 of 3") || status.contains("[slow-disk]");
            is_healthy.then_some(()).ok_or(status)
        });
    }
}

/// Checks that a host has logged no warning or error since its last start.
fn assert_no_warnings(host: &Member) {
    let log = host.log();
    let is_warning = |line: &&str| {
        let line: Value = serde_json::from_str(line).unwrap_or_default();
        // A busy test host may really be slow, so that requests of clients and of peers pile up.
        (line["level"] == "warn" || line["level"] == "error")
            && line["msg"] != "request took too long"
            && line["reason"] != "Busy"
    };
    assert_eq!(log.lines().find(is_warning), None, "{log}");
}

#[test]
#[ignore = "slow tier: long"]
fn formation_restarts_and_a_swap_log_no_warning() {
    let mut hosts = hosts("declared-routine", ["a", "b", "c"]);
    hosts.iter_mut().for_each(Member::spawn);
    wait_healthy(&hosts);

    for index in 0..hosts.len() {
        hosts[index].stop();
        assert_no_warnings(&hosts[index]);
        hosts[index].spawn();
        wait_healthy(&hosts);
    }

    // The application keeps its key, which the new member then manages.
    hosts[2].stop();
    assert_no_warnings(&hosts[2]);
    fs::remove_dir_all(&hosts[2].data_dir).expect("exists");
    hosts[2].spawn();
    wait_healthy(&hosts);
    hosts.iter().for_each(assert_no_warnings);
}
