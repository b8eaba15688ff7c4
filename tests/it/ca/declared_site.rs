//! A fleet is healthy if it is as its file declares it, and its routine work raises no warning.

use std::fs;

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use rustix::process::Signal;

use super::formation::{configure, new_host, path, wait_status};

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
    wait_status(&host, &["Healthy: "]);
    assert_ne!(fs::read(&key).expect("is written again").len(), 0);
}

#[test]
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
