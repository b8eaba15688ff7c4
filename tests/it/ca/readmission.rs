//! Declared hosts whose files are unusable. `cargo xtask chaos` has such boxes under load, and spares at other addresses.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use rustix::process::Signal;

use super::formation::{as_shop, configure, new_host, path, set_secret, wait_status, wipe};
use crate::support::files::tree;

type Damage = fn(&Path);

/// Starts a declared cluster of three, and returns once each host has served its application.
fn declared_cluster(name: &str) -> [Member; 3] {
    declared_cluster_with_secret(name, 1)
}

fn declared_cluster_with_secret(name: &str, seed: u64) -> [Member; 3] {
    let dir = TestDir::new(name);
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name));
    hosts.iter().for_each(|host| set_secret(host, seed));
    hosts
        .iter()
        .for_each(|host| configure(host, &hosts, "/", ""));
    hosts.iter_mut().for_each(Member::spawn);
    hosts.iter().for_each(wait_voter);
    hosts
}

fn wait_voter(host: &Member) {
    wait_status(host, &["3 of 3 voters online"]);
    until(|| as_shop(host, &["put", "/order", "kept"]));
}

fn copy(from: &Path, to: &Path) {
    succeeded(&output(Command::new("cp").arg("-a").args([from, to]))).expect("copies");
}

fn replace(dir: &Path, with: &Path) {
    fs::remove_dir_all(dir).expect("exists");
    copy(with, dir);
}

#[test]
#[ignore = "slow tier: long"]
fn box_rejoins_with_its_applications_once_a_majority_serves() {
    let [mut a, b, mut c] = declared_cluster("rejoin");
    let managed = path(&c, "managed");
    c.issue(&managed, "till", &["--all-keys", "--managed"]);
    let key_files = [path(&c, "shop").join("shop.key"), managed.join("till.key")];
    let keys = || {
        key_files
            .each_ref()
            .map(|key| fs::read(key).expect("exists"))
    };
    let before = keys();

    // Without a quorum, these files could be the last copy.
    a.kill();
    c.kill();
    let state = c.data_dir.join("state.redb");
    fs::write(&state, "corrupt").expect("writes");
    wait_status(&b, &["No quorum"]);
    c.spawn();
    wait_status(
        &c,
        &[
            "must join its cluster again",
            "Start kvorum on a",
            "`kvorum recover plan` on b",
            "state.redb",
        ],
    );
    assert_eq!(fs::read(&state).expect("is in place"), b"corrupt");

    // The member writes a missing certificate again if it still manages it.
    fs::remove_file(managed.join("till.crt")).expect("exists");
    a.spawn();
    wait_voter(&c);
    assert_eq!(
        fs::read(c.data_dir.join("replaced/last/state.redb")).expect("is moved"),
        b"corrupt"
    );
    until(|| fs::metadata(managed.join("till.crt")));
    assert!(keys() == before, "an application's key was replaced");
    let events = b.run_ok(&["events", "--json", "--type", "membership"]);
    let events: Vec<serde_json::Value> = serde_json::from_str(&events).expect("a JSON array");
    let replaced = events
        .iter()
        .find(|event| event["title"] == "member replaced");
    assert_eq!(replaced.expect("it is recorded")["detail"], "c");
}

#[test]
#[ignore = "slow tier: long"]
fn corrupt_box_that_is_ahead_of_a_reverted_majority_keeps_its_files() {
    let [mut a, mut b, mut c] = declared_cluster("rejoin-ahead");
    for host in [&a, &b] {
        host.process().signal(Signal::STOP);
        copy(&host.data_dir, &path(host, "image"));
        host.process().signal(Signal::CONT);
    }

    // More entries than the reverted members append by themselves.
    for _ in 0..30 {
        until(|| succeeded(&c.run_cli(&["put", "/order", "later"])));
    }
    c.kill();
    fs::write(c.data_dir.join("state.redb"), "corrupt").expect("writes");
    for host in [&mut a, &mut b] {
        host.kill();
        replace(&host.data_dir, &path(host, "image"));
    }

    [&mut a, &mut b, &mut c].into_iter().for_each(Member::spawn);
    wait_status(&c, &["Data loss", "a longer log", "replaced/kept-1"]);
}

#[test]
#[ignore = "slow tier: long"]
fn intact_box_reports_the_writes_that_a_reverted_majority_has_lost() {
    let [mut a, mut b, mut c] = declared_cluster("reverted-majority");
    let write = |host: &Member, count| {
        for _ in 0..count {
            until(|| as_shop(host, &["put", "/order", "new"]));
        }
    };

    b.kill();
    let image = path(&b, "image");
    copy(&b.data_dir, &image);
    b.spawn();
    wait_voter(&b);
    c.kill();

    // The clean stop records these writes as committed.
    write(&a, 10);
    b.kill();
    a.stop();

    // The other history must have a later term than `a`, and a longer log.
    replace(&b.data_dir, &image);
    for _ in 0..4 {
        [&mut b, &mut c].into_iter().for_each(Member::spawn);
        write(&b, 10);
        [&mut b, &mut c].into_iter().for_each(Member::kill);
    }

    [&mut b, &mut c].into_iter().for_each(Member::spawn);
    write(&b, 1);
    a.spawn();
    wait_status(&a, &["Data loss", "replaced/kept-1"]);
}

#[test]
#[ignore = "slow tier: long"]
fn rejoining_box_reports_its_wrong_secret() {
    let [_a, _b, mut c] = declared_cluster("rejoin-secret");
    c.kill();
    fs::write(c.data_dir.join("state.redb"), "corrupt").expect("writes");
    set_secret(&c, 2);
    c.spawn();

    wait_status(
        &c,
        &[
            "must join its cluster again",
            "its bootstrap secret differs",
            "probably this one",
        ],
    );
    let status = text(&c.run_cli(&["status"]));
    assert!(!status.contains("kvorum restore"), "{status}");

    set_secret(&c, 1);
    wait_voter(&c);
}

#[test]
#[ignore = "slow tier: long"]
fn spare_of_another_site_is_no_source_for_a_recovery() {
    // The spare has the addresses of this site in its member list, and another CA and secret.
    let mut hosts = declared_cluster("rejoin-spare");
    let image = path(&hosts[2], "image");
    hosts.iter_mut().for_each(Member::kill);
    copy(&hosts[2].data_dir, &image);
    for host in &hosts {
        fs::remove_dir_all(&host.data_dir).expect("exists");
        fs::remove_dir_all(path(host, "shop")).expect("exists");
        set_secret(host, 2);
    }
    hosts.iter_mut().for_each(Member::spawn);
    hosts.iter().for_each(wait_voter);

    let [a, _b, mut c] = hosts;
    c.kill();
    replace(&c.data_dir, &image);
    set_secret(&c, 1);
    c.spawn();

    wait_status(
        &c,
        &["Connections to a and b fail", "secret of a and b differs"],
    );
    wait_status(&a, &["secret of c differs"]);
    let plan = c.run_ok(&["recover", "plan"]);
    assert!(plan.contains("Do not recover or restore"), "{plan}");
    assert!(!plan.contains("force-single"), "{plan}");

    // The advice ends the condition.
    c.kill();
    fs::rename(&c.data_dir, path(&c, "aside")).expect("exists");
    set_secret(&c, 2);
    c.spawn();
    wait_voter(&c);
}

#[test]
#[ignore = "slow tier: long"]
fn volumes_that_return_one_at_a_time_displace_the_empty_cluster() {
    let mut hosts = declared_cluster("rejoin-volumes");
    hosts[0].run_ok(&["put", "/real", "yes"]);
    hosts.iter_mut().for_each(Member::stop);
    for host in &mut hosts {
        fs::rename(&host.data_dir, path(host, "volume")).expect("exists");
        fs::remove_dir_all(path(host, "shop")).expect("exists");
        host.spawn();
    }
    hosts.iter().for_each(wait_voter);

    let mount = |host: &mut Member| {
        host.kill();
        replace(&host.data_dir, &path(host, "volume"));
        host.spawn();
    };
    mount(&mut hosts[0]);
    wait_status(&hosts[0], &["Other hosts run a new cluster"]);
    assert!(!hosts[0].data_dir.join("replaced").exists());

    // The third host follows by itself, and the applications get keys of the real cluster.
    mount(&mut hosts[1]);
    for host in &hosts {
        until(|| {
            let value = as_shop(host, &["get", "/real"])?;
            value.contains("yes").then_some(()).ok_or(value)
        });
    }
}

#[test]
#[ignore = "slow tier: long"]
fn stale_and_foreign_boxes_rejoin_and_keep_their_files() {
    let [a, _b, mut c] = declared_cluster("rejoin-stale");
    let image = path(&c, "image");
    c.stop();
    copy(&c.data_dir, &image);
    c.spawn();
    wait_voter(&c);

    // The leader remembers more than the image has.
    c.kill();
    replace(&c.data_dir, &image);
    c.spawn();
    wait_status(&c, &["Earlier files kept", "replaced/kept-1"]);
    wait_voter(&c);

    // By now, the cluster has removed the member of that image.
    c.kill();
    replace(&c.data_dir, &image);
    c.spawn();
    until(|| fs::metadata(c.data_dir.join("replaced")));
    wait_voter(&c);
    assert!(c.data_dir.join("replaced/kept-1").exists(), "it is intact");

    // A box of another site, whose application has the same name and directory.
    let [_, _, mut foreign] = declared_cluster_with_secret("rejoin-foreign", 2);
    foreign.kill();
    c.kill();
    replace(&c.data_dir, &foreign.data_dir);
    replace(&path(&c, "shop"), &path(&foreign, "shop"));
    c.spawn();
    wait_status(
        &c,
        &["replaced/kept-1 holds the data and the CA keys of another site"],
    );
    wait_voter(&c);
    assert!(
        fs::read(path(&c, "shop").join("shop.key")).ok()
            != fs::read(path(&foreign, "shop").join("shop.key")).ok()
    );
    assert!(!c.data_dir.join("data-loss").exists());

    fs::remove_dir_all(c.data_dir.join("replaced/kept-1")).expect("exists");
    until(|| {
        let status = a.run_cli(&["status"]);
        succeeded(&status).and_then(|status| {
            (!status.contains("Earlier files"))
                .then_some(())
                .ok_or(status)
        })
    });

    // That was the third replacement.
    c.kill();
    replace(&c.data_dir, &image);
    c.spawn();
    wait_status(&a, &["Repeated replacements", "kvorum member admit c"]);
    a.run_ok(&["member", "admit", "c"]);
    wait_status(&a, &["Healthy"]);
}

#[test]
#[ignore = "slow tier"]
fn host_becomes_a_voter_whichever_file_is_damaged() {
    let [a, _b, mut c] = declared_cluster("rejoin-files");
    c.stop();
    let files = |dir: &Path| -> Vec<_> {
        let all = tree(dir).into_keys();
        all.filter(|file| file.is_file() && !file.starts_with(dir.join("replaced")))
            .collect()
    };
    // A segment has another name after each replacement, and so do the others of its kind.
    let kind = |file: &Path| {
        file.display()
            .to_string()
            .replace(|c: char| c.is_ascii_digit(), "")
    };
    let mut kinds: Vec<_> = files(&c.data_dir).iter().map(|file| kind(file)).collect();
    kinds.dedup();
    assert!(kinds.len() > 12, "{kinds:?}");

    let damages: [(&str, Damage); 3] = [
        ("deleted", |file| fs::remove_file(file).expect("exists")),
        ("emptied", |file| fs::write(file, "").expect("writes")),
        ("with flipped bits", flip_bits),
    ];
    for (kind_name, (damage_name, damage)) in kinds
        .iter()
        .flat_map(|kind| damages.map(|damage| (kind, damage)))
    {
        println!("{kind_name} {damage_name}");
        files(&c.data_dir)
            .iter()
            .filter(|file| kind(file) == *kind_name)
            .for_each(|file| damage(file));
        c.spawn();
        wait_voter(&c);

        until(|| succeeded(&a.run_cli(&["member", "admit", "c"])));
        c.stop();
    }
}

/// Flips the lowest bit of three bytes that are in use, which keeps most text printable.
fn flip_bits(file: &Path) {
    let mut bytes = fs::read(file).expect("exists");
    let used: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    for at in used.iter().skip(used.len() / 4).step_by(used.len() / 4 + 1) {
        bytes[*at] ^= 1;
    }
    fs::write(file, bytes).expect("writes");
}

#[test]
#[ignore = "slow tier: long"]
fn members_with_an_empty_secret_serve_but_admit_no_host() {
    let [mut a, mut b, mut c] = declared_cluster("empty-secret");
    for host in [&mut a, &mut b] {
        host.kill();
        fs::write(path(host, "secret"), "").expect("writes");
        host.spawn();
    }
    wait_voter(&a);
    wait_status(&a, &["admits no host"]);

    wipe(&mut c);
    c.spawn();
    for host in [&a, &b] {
        host.wait_log(|line| line.contains("no usable bootstrap secret"));
    }
    assert!(!c.data_dir.join("member.json").exists());

    set_secret(&a, 1);
    set_secret(&b, 1);
    wait_voter(&c);
}
