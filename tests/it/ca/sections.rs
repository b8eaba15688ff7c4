//! The one rule for the sections of `kvorum.toml`. The unit tests of `core` cover the orders of edits and spares.

use std::fs;

use kvorum_tests::access::{Denial, assert_denied, is_served};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, write_private};
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use rustix::process::Signal;

use super::declared_users::write_file;
use super::formation::{as_shop, configure, new_host, path, wait_status, wipe};
use crate::unattended::notifications::receiver;

fn channel(url: &str) -> String {
    format!("[notifications.ops]\ntype = 'webhook'\nurl = '{url}'\n")
}

#[track_caller]
fn wait_access(host: &Member, key: &str, expected: bool) {
    until(|| {
        let has_access = is_served(Denial::Permission, || as_shop(host, &["get", key]));
        (has_access == expected).then_some(()).ok_or(key)
    });
}

#[test]
#[ignore = "slow tier: long"]
fn edit_on_one_host_applies_to_all_and_a_spare_with_an_old_file_changes_nothing() {
    let dir = TestDir::new("sections");
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    let ((old_url, _old), (new_url, notifications)) = (receiver(), receiver());
    for host in &hosts {
        configure(host, &hosts, "/payroll/", &channel(&old_url));
    }
    hosts.iter_mut().for_each(Member::spawn);
    for host in &hosts {
        until(|| as_shop(host, &["get", "/payroll/boss"]));
    }

    configure(&hosts[1], &hosts, "/shop/", &channel(&new_url));
    hosts[1].process().signal(Signal::HUP);
    wait_access(&hosts[0], "/shop/price", true);
    wait_access(&hosts[0], "/payroll/boss", false);

    wipe(&mut hosts[2]);
    fs::remove_dir_all(path(&hosts[2], "shop")).expect("exists");
    let url_file = path(&hosts[2], "url");
    let unreadable = format!("[notifications.ops]\ntype = 'webhook'\nurl-file = {url_file:?}\n");
    configure(&hosts[2], &hosts, "/payroll/", &unreadable);
    hosts[2].spawn();
    until(|| as_shop(&hosts[2], &["get", "/shop/price"]));

    // Making the old credentials readable is no edit.
    write_private(&url_file, old_url.as_bytes());
    hosts[2].process().signal(Signal::HUP);

    // The spare leads, and uses neither of its own sections.
    let members = hosts[0].run_ok(&["ctl", "member", "list"]);
    let spare = members.lines().find(|line| line.contains(", c,"));
    let spare = spare
        .and_then(|line| line.split(',').next())
        .expect("is listed");
    until(|| {
        let mut moves = hosts
            .iter()
            .map(|host| host.run_cli(&["ctl", "move-leader", spare]));
        moves
            .any(|output| output.status.success())
            .then_some(())
            .ok_or("c does not lead")
    });
    wait_status(
        &hosts[0],
        &[
            "[applications.shop] is in effect with read and write access to /shop/, as on b.",
            "On a, c, it has read and write access to /payroll/, which an edit has ended.",
            "as on b. On a, c, it has the settings and credentials",
        ],
    );
    assert_denied(Denial::Permission, || {
        as_shop(&hosts[2], &["get", "/payroll/boss"])
    });

    hosts[2].run_ok(&["notify", "test", "ops"]);
    let mut bodies = std::iter::from_fn(|| notifications.recv_timeout(WAIT_TIMEOUT).ok());
    assert!(bodies.any(|body| body.to_string().to_lowercase().contains("test")));
}

#[test]
fn application_whose_section_returns_has_its_access_with_the_same_key() {
    let dir = TestDir::new("sections-return");
    let mut host = new_host(&dir, "a");
    configure(&host, std::slice::from_ref(&host), "/shop/", "");
    host.start();
    until(|| as_shop(&host, &["put", "/shop/price", "10"]));

    let file = fs::read_to_string(path(&host, "kvorum.toml")).expect("exists");
    let (without_section, _) = file.split_once("[applications.shop]").expect("has it");
    let key = fs::read(path(&host, "shop").join("shop.key")).expect("exists");
    write_file(&host, without_section);
    host.process().signal(Signal::HUP);
    wait_access(&host, "/shop/price", false);

    // The member recognizes an edit across a restart.
    host.stop();
    write_file(&host, &file);
    host.start();
    wait_access(&host, "/shop/price", true);
    assert_eq!(
        fs::read(path(&host, "shop").join("shop.key")).ok(),
        Some(key)
    );
}

#[test]
fn upgrade_keeps_an_application_whose_section_was_deleted_before() {
    let dir = TestDir::new("sections-upgrade");
    let mut host = new_host(&dir, "a");
    let kept = "[applications.kept]\nprefix = '/kept/'";
    configure(
        &host,
        std::slice::from_ref(&host),
        "/shop/",
        &format!("max-feature-level = 4\n{kept}"),
    );
    host.start();
    until(|| as_shop(&host, &["put", "/shop/price", "10"]));

    let file = fs::read_to_string(path(&host, "kvorum.toml")).expect("exists");
    let (without_shop, _) = file.split_once("[applications.shop]").expect("has it");
    let without_shop = without_shop.replace("max-feature-level = 4", "");
    host.stop();
    write_file(&host, &without_shop);
    host.start();
    host.run_ok(&["upgrade", "finalize"]);
    until(|| fs::metadata(host.data_dir.join("sections")));

    write_file(&host, &without_shop.replace("/kept/", "/edited/"));
    host.process().signal(Signal::HUP);
    until(|| {
        let applications = host.run_ok(&["app", "list"]);
        applications
            .contains("/edited/")
            .then_some(())
            .ok_or(applications)
    });
    as_shop(&host, &["get", "/shop/price"]).expect("it stays as it is");
}
