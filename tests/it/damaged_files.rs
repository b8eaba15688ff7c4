//! Data directories that were reverted, copied or damaged, as an administrator sees them. The simulator checks the
//! decisions; these tests check that the binary carries them out, and that its advice works.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_storage::DataDir;
use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use rustix::process::Signal;

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp starts").success());
}

/// Changes one bit of every occurrence of `marker` in a file.
fn corrupt(file: &Path, marker: &str) {
    let mut bytes = fs::read(file).expect("exists");
    let windows = bytes.windows(marker.len()).enumerate();
    let found: Vec<_> = windows
        .filter(|(_, window)| *window == marker.as_bytes())
        .map(|(at, _)| at)
        .collect();
    assert!(!found.is_empty(), "{} lacks {marker}", file.display());

    found.into_iter().for_each(|at| bytes[at] ^= 1);
    fs::write(file, bytes).expect("writes");
}

fn segments(member: &Member) -> impl Iterator<Item = std::path::PathBuf> {
    let files = fs::read_dir(member.data_dir.join("log")).expect("exists");
    let paths = files.map(|file| file.expect("readable").path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "log"))
}

fn put(member: &Member, key: &str, value: &str) {
    until(|| succeeded(&member.run_cli(&["put", key, value])));
}

fn get(member: &Member, key: &str) -> String {
    let value = until(|| succeeded(&member.run_cli(&["get", key, "--print-value-only"])));
    value.trim().to_owned()
}

const SALVAGE: [&str; 3] = ["recover", "force-single", "--sole-survivor"];

#[test]
#[ignore = "slow tier: long"]
fn reverted_first_member_is_fenced() {
    let dir = TestDir::new("reverted");
    let mut cluster = Cluster::new(["a", "b", "c"].map(|name| Member::with_ca(&dir, name)));
    cluster.admit(0, "member");
    cluster.stop(0);
    copy(&cluster.members[0].data_dir, &dir.path().join("image"));
    cluster.restart(0);
    cluster.admit(1, "member");
    cluster.admit(2, "member");
    put(&cluster.members[0], "k", "v");

    cluster.kill(0);
    let first = &mut cluster.members[0];
    fs::remove_dir_all(&first.data_dir).expect("exists");
    copy(&dir.path().join("image"), &first.data_dir);
    let (_, log) = first.start_failing();

    assert!(log.contains("This member is fenced"), "{log}");
    assert!(text(&first.run_cli(&["status"])).contains("This member is fenced"));
    cluster.wait_output(1, &["status"], |status| status.contains("Member down"));
    assert_eq!(get(&cluster.members[1], "k"), "v");

    // The peers would fence it again, so they are frozen while the file alone must stop it.
    let signal_peers = |cluster: &Cluster, signal| {
        let peers = cluster.members[1..].iter();
        peers.for_each(|peer| peer.process().signal(signal));
    };
    signal_peers(&cluster, Signal::STOP);
    let first = &mut cluster.members[0];
    assert!(!first.try_start(), "the fenced member serves");
    assert_eq!(first.wait_exit().code(), Some(3));
    assert!(first.log().contains("This member is fenced"));
    signal_peers(&cluster, Signal::CONT);

    // After a replacement, the peers expect another ID at its address.
    let [first, second, _] = &mut cluster.members[..] else {
        unreachable!()
    };
    until(|| succeeded(&second.run_cli(&["member", "remove", "a"])));
    fs::remove_dir_all(&first.data_dir).expect("exists");
    first.join_through(second, "member");

    first.data_dir = dir.path().join("image");
    let (status, log) = first.start_failing();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(log.contains("`kvorum member remove a`"), "{log}");
    assert!(text(&first.run_cli(&["status"])).contains("This member is fenced"));
}

#[test]
fn certificates_alone_create_no_cluster() {
    let dir = TestDir::new("only-pki");
    let mut member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    member.stop();

    fs::rename(member.data_dir.join("pki"), dir.path().join("pki")).expect("renames");
    fs::remove_dir_all(&member.data_dir).expect("exists");
    fs::create_dir(&member.data_dir).expect("creates");
    fs::rename(dir.path().join("pki"), member.data_dir.join("pki")).expect("renames");

    let (_, log) = member.start_failing();
    assert!(
        log.contains("the certificates of a member, but not its data"),
        "{log}"
    );
}

#[test]
#[ignore = "slow tier: long"]
fn copies_exit_and_original_stays() {
    let dir = TestDir::new("copied");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    cluster.stop(1);
    for name in ["intact", "corrupt"] {
        copy(&cluster.members[1].data_dir, &dir.path().join(name));
    }
    fs::write(dir.path().join("corrupt/state.redb"), "garbage").expect("writes");
    cluster.restart(1);
    for index in [0, 2] {
        cluster.wait_output(index, &["status"], |status| status.starts_with("Healthy"));
    }
    let members = cluster.members[0].run_ok(&["member", "list"]);

    let mut copies =
        ["intact", "corrupt"].map(|name| Member::with_ca(&dir, "b").in_dir(dir.path().join(name)));
    copies.iter_mut().for_each(Member::spawn);
    for copy in &mut copies {
        assert!(!copy.wait_exit().success());
        assert!(
            copy.log().contains("this data directory is a copy"),
            "{}",
            copy.log()
        );
    }

    put(&cluster.members[1], "k", "v");
    assert_eq!(cluster.members[0].run_ok(&["member", "list"]), members);
}

#[test]
fn status_reports_clones_of_one_image() {
    let dir = TestDir::new("clones");
    let mut first = Member::with_ca(&dir, "a").started();
    first.wait_for_ca();
    first.stop();
    copy(&first.data_dir, &dir.path().join("clone"));
    first.start();
    let second = Member::with_ca(&dir, "a")
        .in_dir(dir.path().join("clone"))
        .started();

    let status = |urls: [String; 2]| {
        let mut command = first
            .host
            .kvorum(&["status", "--endpoints", &urls.join(",")]);
        for (flag, file) in [
            ("--cacert", "ca.pem"),
            ("--cert", "admin.crt"),
            ("--key", "admin.key"),
        ] {
            command.arg(flag).arg(first.pki(file));
        }
        command.output().expect("starts")
    };
    until(|| succeeded(&status([first.url(), first.url()])));

    let split = status([first.url(), second.url()]);
    assert_eq!(split.status.code(), Some(1));
    assert!(
        text(&split).contains("the same cluster ID, but separate data"),
        "{}",
        text(&split)
    );
}

/// Waits until an idle member has marked all of its log as durable.
fn wait_for_sync_marker(member: &Member) {
    let status = member.run_ok(&["ctl", "endpoint", "status", "--write-out=json"]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("is JSON");
    let committed = status[0]["Status"]["raftIndex"].as_u64().expect("an index");

    until(|| {
        let file = fs::read(member.data_dir.join("log/sync-marker")).expect("exists");
        let last_index =
            |block: &[u8]| u64::from_le_bytes(block[16..24].try_into().expect("8 bytes"));
        let marked = file.chunks(4096).map(last_index).max();
        (marked >= Some(committed)).then_some(()).ok_or(marked)
    });
}

#[test]
fn lost_log_tail_is_reported_and_can_be_accepted() {
    let dir = TestDir::new("lost-tail");
    let mut member = Member::plain(&dir).started();
    put(&member, "kept", "v");
    member.stop();
    let state = fs::read(member.data_dir.join("state.redb")).expect("exists");
    member.start();
    put(&member, "lost", "value-in-the-tail");
    wait_for_sync_marker(&member);
    member.kill();

    // As after a power failure before the flush, in which the flash lost its last pages.
    fs::write(member.data_dir.join("state.redb"), state).expect("writes");
    for segment in segments(&member) {
        let mut bytes = fs::read(&segment).expect("exists");
        if let Some(at) = bytes
            .windows(17)
            .position(|window| window == b"value-in-the-tail")
        {
            bytes[at / 4096 * 4096..].fill(0);
            fs::write(segment, bytes).expect("writes");
        }
    }

    assert!(!member.run_cli(&["member", "verify"]).status.success());
    let (_, log) = member.start_failing();
    assert!(
        log.contains("are lost") && log.contains(&SALVAGE.join(" ")),
        "{log}"
    );
    assert!(member.run_ok(&SALVAGE).contains("lost: at least"));
    member.start();
    assert_eq!((&*get(&member, "kept"), &*get(&member, "lost")), ("v", ""));
}

#[test]
#[ignore = "slow tier: long"]
fn corrupt_obsolete_frames_on_a_majority_lose_nothing() {
    let dir = TestDir::new("obsolete");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    put(&cluster.members[0], "k", "value-in-an-old-frame");
    put(&cluster.members[0], "later", "v");
    for member in &cluster.members {
        assert_eq!(get(member, "later"), "v");
    }
    let members = cluster.members[0].run_ok(&["member", "list"]);
    (0..3).for_each(|index| cluster.stop(index));

    for member in &cluster.members[..2] {
        corrupt(
            &segments(member).min().expect("a segment"),
            "value-in-an-old-frame",
        );
    }
    (0..3).for_each(|index| cluster.spawn(index));

    assert_eq!(get(&cluster.members[0], "k"), "value-in-an-old-frame");
    assert_eq!(cluster.members[0].run_ok(&["member", "list"]), members);
}

#[test]
#[ignore = "slow tier: long"]
fn members_that_wait_for_replacement_are_shown_and_can_be_salvaged() {
    let dir = TestDir::new("salvage");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    for (key, value) in [
        ("a", "before"),
        ("b", "value-of-a-bad-record"),
        ("c", "after"),
    ] {
        put(&cluster.members[0], key, value);
    }
    for index in [0, 1] {
        assert_eq!(get(&cluster.members[index], "c"), "after");
    }
    (0..2).for_each(|index| cluster.stop(index));
    let intact = fs::read(cluster.members[1].data_dir.join("state.redb")).expect("exists");
    for index in [0, 1] {
        corrupt(
            &cluster.members[index].data_dir.join("state.redb"),
            "value-of-a-bad-record",
        );
    }
    (0..2).for_each(|index| cluster.spawn(index));

    cluster.wait_output(0, &["status"], |status| {
        status.contains("waits for its replacement")
    });
    cluster.wait_output(2, &["recover", "plan"], |plan| {
        plan.contains("Quorum lost")
            && !plan.contains("Wait for")
            && plan.matches("waiting for replacement").count() == 2
    });

    // A member whose file is put back needs no replacement.
    cluster.kill(0);
    cluster.kill(1);
    fs::write(cluster.members[1].data_dir.join("state.redb"), intact).expect("writes");
    cluster.restart(1);

    (1..3).for_each(|index| cluster.kill(index));
    let member = &mut cluster.members[0];
    let report = member.run_ok(&SALVAGE);
    assert!(
        report.contains("lost: 1 records of the corrupt state store, between revisions 2 and 4"),
        "{report}"
    );
    member.start();
    assert_eq!(
        ["a", "b", "c"].map(|key| get(member, key)),
        ["before", "", "after"]
    );
}

#[test]
#[ignore = "slow tier"]
fn member_starts_with_an_index_above_its_memory_limit() {
    let dir = TestDir::new("large-index");
    let mut member = Member::plain(&dir).started();
    for number in 0..150 {
        put(&member, &format!("{number}{}", "k".repeat(120_000)), "v");
    }
    member.stop();

    member.set_flags(["--memory-limit=32MiB"]);
    member.start();

    until(|| {
        let status = text(&member.run_cli(&["status"]));
        status
            .contains("[memory-limit]")
            .then_some(())
            .ok_or(status)
    });
}

#[test]
fn member_that_lost_the_promotion_of_its_peer_gets_the_entries_from_it() {
    let dir = TestDir::new("lost-promotion");
    let mut cluster = Cluster::with_ca(&dir, 2, &[]);
    put(&cluster.members[0], "k", "value-in-a-lost-frame");
    put(&cluster.members[0], "later", "v");
    (0..2).for_each(|index| cluster.kill(index));

    let segment = segments(&cluster.members[0]).min().expect("a segment");
    corrupt(&segment, "value-in-a-lost-frame");
    (0..2).for_each(|index| cluster.spawn(index));

    assert_eq!(get(&cluster.members[0], "k"), "value-in-a-lost-frame");
}

/// A member that has applied its own removal from a cluster of two lists only the other one. If it then loses that entry,
/// it is a member again, and must not take itself for the only one.
#[test]
fn removed_member_is_not_mistaken_for_the_only_one() {
    let dir = TestDir::new("lost-removal");
    let mut cluster = Cluster::with_ca(&dir, 2, &[]);
    put(&cluster.members[0], "k", "value-in-a-lost-frame");
    put(&cluster.members[0], "later", "v");
    (0..2).for_each(|index| cluster.kill(index));

    let mut files = DataDir::open(&cluster.members[0].data_dir).expect("opens");
    let mut identity = files.identity().expect("a member").clone();
    let own_id = identity.member_id;
    identity.members.retain(|member| member.id != own_id);
    assert_eq!(identity.members.len(), 1);
    files.set_identity(identity).expect("writes");
    drop(files);

    let segment = segments(&cluster.members[0]).min().expect("a segment");
    corrupt(&segment, "value-in-a-lost-frame");
    (0..2).for_each(|index| cluster.spawn(index));

    cluster.members[0].wait_ready();
    assert_eq!(get(&cluster.members[0], "k"), "value-in-a-lost-frame");
}

#[test]
fn data_is_salvaged_without_the_identity_file() {
    let dir = TestDir::new("no-identity");
    let mut member = Member::with_ca(&dir, "a").started();
    put(&member, "k", "v");
    member.stop();

    fs::remove_file(member.data_dir.join("member.json")).expect("exists");
    assert!(!member.start_failing().0.success());
    member.run_ok(&SALVAGE);
    member.start();

    assert_eq!(get(&member, "k"), "v");
}
