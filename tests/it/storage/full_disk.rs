//! Full disk: puts are rejected, deletes and reads work, and writes work again once there is space.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::{Disk as _, OpenMode, RealDisk};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::requests::incompressible;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::skip::{NOT_PERMITTED, can_unshare_or_skip, program_or_skip, skip};
use kvorum_tests::until::{until, until_async};
use rustix::fs::IFlags;
use rustix::process::Signal;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};
use tonic::{Code, Status};

use crate::cluster::strace::StraceGuard;
use crate::support::compare::{delete, get, put};

/// Enough for two log segments, the state file, and a few tens of MiB of data.
const DISK_BYTES: &str = "256m";
const VALUE_BYTES: usize = 20_000;
pub(super) const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
/// Larger than the disks, so that those fill up. `small_disks` tests the default quota.
const LARGE_QUOTA: &str = "--quota-backend-bytes=2GiB";

/// Starts a member on a small tmpfs in its own mount namespace. Also returns the mount's path from outside.
fn start_on_small_disk(member: Member, size: &str) -> Option<(Member, PathBuf)> {
    if !can_unshare_or_skip("mount namespaces", "-rm") {
        return None;
    }

    let source = format!("-t tmpfs -o size={size} tmpfs");
    Some(start_on_mount(member, "-rm", &source))
}

/// Like [`start_on_small_disk`], with the options of `unshare` and the first arguments of `mount`.
fn start_on_mount(member: Member, namespaces: &str, source: &str) -> (Member, PathBuf) {
    let mount = member.dir().path().join("disk");
    fs::create_dir_all(&mount).expect("a directory");
    let script = format!("mount {source} '{}' && exec \"$@\"", mount.display());
    let args = ["unshare", namespaces, "sh", "-c", &script, "sh"];

    let member = member
        .flag(LARGE_QUOTA)
        .in_dir(mount.join("member"))
        .under(args)
        .started();
    let outside = PathBuf::from(format!(
        "/proc/{}/root{}",
        member.process().pid(),
        mount.display()
    ));
    (member, outside)
}

/// Uses up all free space with a filler file.
fn fill(disk: &Path) -> PathBuf {
    let path = disk.join("filler");
    let mut file = File::create(&path).expect("the mount is accessible");
    let mut block = vec![7; 1 << 20];
    while !block.is_empty() {
        if file.write_all(&block).is_err() {
            block.truncate(block.len() / 2);
        }
    }
    path
}

fn free_space(filler: &Path, bytes: u64) {
    let file = File::options().write(true).open(filler).expect("filler");
    let size = file.metadata().expect("the filler exists").len();
    file.set_len(size - bytes).expect("the filler is truncated");
}

/// A physical compaction, which responds only after it and all earlier writes are on disk.
fn compact(revision: i64) -> pb::CompactionRequest {
    pb::CompactionRequest {
        revision,
        physical: true,
    }
}

fn value() -> String {
    incompressible(1, VALUE_BYTES)
}

/// Writes until a put is rejected. Returns the next key number and the error.
async fn write_until_rejected(rpc: &Rpc, mut number: usize) -> (usize, Status) {
    let status = until_async(async || {
        match rpc.call(put(&format!("k/{number:06}"), &value())).await {
            Ok(_) => number += 1,
            Err(status) => return Ok(status),
        }
        Err("writes are still accepted")
    })
    .await;
    (number, status)
}

#[tokio::test]
#[ignore = "slow tier"]
async fn full_btrfs_serves_deletes_and_reads() {
    let dir = TestDir::new("full-btrfs");
    let files = dir.path().join("files");
    fs::create_dir(&files).expect("a directory");

    if let Some((member, disk)) = start_on_btrfs(Member::plain(&dir), &files) {
        check_full_btrfs(&member, &disk).await;
    }
}

#[tokio::test]
#[ignore = "slow tier"]
async fn copy_on_write_files_are_replaced_at_the_start() {
    let dir = TestDir::new("old-btrfs");
    let files = dir.path().join("files");
    let mut member = Member::plain(&dir).in_dir(files.join("member")).started();
    let written = member.rpc().await.call(put("old", "kept")).await;
    written.expect("there is space");
    member.stop();

    let Some((member, disk)) = start_on_btrfs(member, &files) else {
        return;
    };
    member.wait_log(|line| line.contains("defragmented the state file"));
    for name in ["state.redb", "log/sync-marker"] {
        let file = File::open(disk.join("member").join(name)).expect("the file");
        let flags = rustix::fs::ioctl_getflags(file).expect("its flags");
        assert!(flags.contains(IFlags::NOCOW), "{name}");
    }

    check_full_btrfs(&member, &disk).await;
    let old = member.rpc().await.call(get("old")).await;
    assert_eq!(old.expect("reads continue").kvs[0].value, "kept");
}

#[test]
#[ignore = "slow tier"]
fn creates_files_in_a_btrfs_directory_with_a_flag_for_compression() {
    let dir = TestDir::new("compressed-btrfs");
    let files = dir.path().join("files");
    fs::create_dir(&files).expect("a directory");
    let Some((_member, disk)) = start_on_btrfs(Member::plain(&dir), &files) else {
        return;
    };

    let uncompressed = IFlags::from_bits_retain(0x400);
    for (name, flag) in [("always", IFlags::COMPRESSED), ("never", uncompressed)] {
        let folder = disk.join(name);
        fs::create_dir(&folder).expect("a directory");
        let opened = File::open(&folder).expect("the directory");
        rustix::fs::ioctl_setflags(&opened, flag).expect("it takes the flag");

        let file = RealDisk::new(folder).open("file", OpenMode::New);
        assert!(!file.expect("it is created").is_copy_on_write(), "{name}");
    }
}

/// Makes `chattr` fail as `chattr +C` does on a zoned Btrfs, for this thread and the processes that it starts.
fn deny_file_flags() -> seccompiler::Result<()> {
    const FS_IOC_SETFLAGS: u64 = 0x4008_6602;

    let sets_flags = SeccompCondition::new(
        1,
        SeccompCmpArgLen::Dword,
        SeccompCmpOp::Eq,
        FS_IOC_SETFLAGS,
    )?;
    let filter = SeccompFilter::new(
        BTreeMap::from([(libc::SYS_ioctl, vec![SeccompRule::new(vec![sets_flags])?])]),
        SeccompAction::Allow,
        SeccompAction::Errno(libc::EPERM.cast_unsigned()),
        std::env::consts::ARCH.try_into()?,
    )?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

#[tokio::test]
#[ignore = "slow tier"]
async fn runs_on_a_btrfs_that_exempts_no_file() {
    let dir = TestDir::new("zoned-btrfs");
    let files = dir.path().join("files");
    fs::create_dir(&files).expect("a directory");
    if let Err(error) = deny_file_flags() {
        return skip("seccomp", &error.to_string());
    }
    let Some((member, disk)) = start_on_btrfs(Member::plain(&dir), &files) else {
        return;
    };

    let written = member.rpc().await.call(put("key", "value")).await;
    written.expect("the member accepts writes");
    let state = File::open(disk.join("member/state.redb")).expect("the file");
    let flags = rustix::fs::ioctl_getflags(state).expect("its flags");
    assert!(!flags.contains(IFlags::NOCOW));
}

/// The user of a container is unknown on its host, so root cannot act as that user.
#[test]
#[ignore = "slow tier"]
fn inspection_leaves_copy_on_write_files_to_their_owner() {
    let dir = TestDir::new("inspected-btrfs");
    let files = dir.path().join("files");
    let mut member = Member::plain(&dir).in_dir(files.join("member")).started();
    member.stop();
    let Some(source) = create_btrfs(dir.path(), &files) else {
        return;
    };

    let script = format!(
        r#"mount {source} "$1"; chown -R 54321 "$1"; "$0" recover inspect --data-dir "$1/member" >&2; find "$1" -user 0"#
    );
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-ec", &script]);
    let output = command.arg(kvorum_bin()).arg(&files).output();
    let output = output.expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
}

fn start_on_btrfs(member: Member, files: &Path) -> Option<(Member, PathBuf)> {
    let source = create_btrfs(member.dir().path(), files)?;
    Some(start_on_mount(member, "-m", &source))
}

/// Returns the arguments that mount a Btrfs with copies of `files`. Those are copy-on-write, like the files of release 0.5.0.
fn create_btrfs(dir: &Path, files: &Path) -> Option<String> {
    let mkfs = program_or_skip("mkfs.btrfs")?;
    if !can_unshare_or_skip("loop devices", "-m") {
        return None;
    }

    let image = dir.join("image");
    let created = File::create(&image).and_then(|file| file.set_len(512 << 20));
    created.expect("an image");
    let mut format = Command::new(mkfs);
    format.arg("--rootdir").arg(files).arg(&image);
    let formatted = format.output().expect("it runs");
    assert!(formatted.status.success(), "{formatted:?}");

    Some(format!("-o loop '{}'", image.display()))
}

async fn check_full_btrfs(member: &Member, disk: &Path) {
    let rpc = member.rpc().await;
    for number in 0..=10 {
        let request = put(&format!("k/{number}"), "open");
        rpc.call(request).await.expect("there is space");
    }

    // Btrfs gives reserved space back with each sync.
    for round in 0..4 {
        let filler = fill(disk);
        rustix::fs::syncfs(File::open(&filler).expect("the filler")).expect("it is synced");
        fs::rename(&filler, disk.join(format!("other-{round}"))).expect("it is renamed");
    }

    for number in 0..10 {
        let request = delete(&format!("k/{number}"));
        rpc.call(request).await.expect("the log has space");
    }
    let kept = rpc.call(get("k/10")).await.expect("reads continue");
    assert_eq!(kept.kvs[0].value, "open");
}

#[tokio::test]
async fn recovers_from_full_disk_without_restart() {
    let dir = TestDir::new("full-disk");
    let Some((member, disk)) = start_on_small_disk(Member::plain(&dir), DISK_BYTES) else {
        return;
    };

    let rpc = member.rpc().await;
    for number in 0..100 {
        rpc.call(put(&format!("k/{number:06}"), &value()))
            .await
            .expect("there is free space");
    }

    let lease = rpc
        .call(pb::LeaseGrantRequest { id: 7, ttl: 9999 })
        .await
        .expect("grant");
    let mut written = 100;

    for round in 0..3 {
        let filler = fill(&disk);
        let (next, status) = write_until_rejected(&rpc, written).await;
        assert_eq!(
            (status.code(), status.message()),
            (Code::ResourceExhausted, NO_SPACE),
            "{}",
            member.log()
        );

        if round == 0 {
            until_async(async || {
                let mut status = Command::new(kvorum_bin());
                status
                    .args(["status", "--data-dir"])
                    .arg(disk.join("member"));
                let output = status.output().expect("kvorum starts");
                let is_reported = String::from_utf8_lossy(&output.stdout).contains("Disk full");
                (is_reported && !output.status.success())
                    .then_some(())
                    .ok_or(output)
            })
            .await;
        }

        // Reads and operations that free space still work.
        let all = pb::RangeRequest {
            range_end: b"k0".to_vec().into(),
            count_only: true,
            ..get("k/")
        };
        let found = rpc.call(all.clone()).await.expect("reads continue");
        assert_eq!(
            found.count,
            i64::try_from(next).expect("the value fits") - round
        );

        let deleted = rpc.call(delete(&format!("k/{round:06}"))).await;
        let header = deleted.expect("deletes continue").header.expect("header");
        let request = pb::CompactionRequest {
            physical: false,
            ..compact(header.revision)
        };
        rpc.call(request).await.expect("compactions are accepted");
        if round == 0 {
            let revoke = pb::LeaseRevokeRequest { id: lease.id };
            rpc.call(revoke).await.expect("leases are revoked");
        }

        let alarms = rpc.call(pb::AlarmRequest::default()).await.expect("alarms");
        assert_eq!(alarms.alarms, [], "a full disk must not raise an alarm");

        fs::remove_file(filler).expect("the filler");
        written = next;
        until_async(async || {
            let response = rpc.call(put(&format!("k/{written:06}"), &value())).await;
            response
                .inspect_err(|status| assert_eq!(status.message(), NO_SPACE, "{}", member.log()))
        })
        .await;
        written += 1;

        let found = rpc.call(all).await.expect("reads continue");
        assert_eq!(
            found.count,
            i64::try_from(written).expect("the value fits") - round - 1
        );
    }

    let last = rpc.call(get(&format!("k/{:06}", written - 1))).await;
    assert_eq!(last.expect("range").kvs[0].value.len(), VALUE_BYTES);
}

/// An operator with only API access must be able to recover.
#[tokio::test]
#[ignore = "slow tier: long"]
async fn deleting_keys_frees_full_disk() {
    let dir = TestDir::new("full-of-keys");
    let Some((member, _disk)) = start_on_small_disk(Member::plain(&dir), DISK_BYTES) else {
        return;
    };
    let rpc = member.rpc().await;
    for round in 0..2 {
        let written = fill_and_empty(&rpc).await;
        assert!(written > 50, "round {round}: {written} values");
    }
}

/// The reserved space is nearly half of this disk. Puts may be rejected until the state file has shrunk.
#[tokio::test]
async fn tiny_disk_can_be_refilled() {
    let dir = TestDir::new("tiny-disk");
    let Some((member, _disk)) = start_on_small_disk(Member::plain(&dir), "64m") else {
        return;
    };

    let rpc = member.rpc().await;
    for _ in 0..4 {
        for number in 0..10 {
            let request = large_put(&format!("k/first/{number}"));
            until_async(async || rpc.call(request.clone()).await).await;
        }
        fill_and_empty(&rpc).await;
    }
}

/// A flush starts only if the disk has space for it, so another process must take that space while it runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_disk_filling_during_flush() {
    let dir = TestDir::new("filled-during-flush");
    let member = Member::plain(&dir).flag("--log-level=debug");
    let Some((member, disk)) = start_on_small_disk(member, DISK_BYTES) else {
        return;
    };
    let rpc = member.rpc().await;
    let state = disk.join("member/state.redb");
    let blocks = || state.metadata().expect("the state file").blocks();

    let (pid, file) = (member.process().pid(), member.data_dir.join("state.redb"));
    let Some(slow_writes) = StraceGuard::attach_to_file(pid, "delay_enter=500ms", &file) else {
        return;
    };

    // One revision, so that one flush has to write all of it. A compaction starts that flush.
    let keys: Vec<String> = (0..60).map(|number| format!("k/{number}")).collect();
    let puts = keys.iter().map(|key| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put(key, &value()))),
    });
    let txn = pb::TxnRequest {
        success: puts.collect(),
        ..Default::default()
    };
    let before = blocks();
    rpc.call(txn).await.expect("there is free space");
    let in_background = pb::CompactionRequest {
        physical: false,
        ..compact(2)
    };
    rpc.call(in_background).await.expect("compaction");

    let value_blocks = VALUE_BYTES as u64 / 512;
    until(|| {
        (blocks() > before + value_blocks)
            .then_some(())
            .ok_or("no value is flushed")
    });
    let filler = fill(&disk);
    drop(slow_writes);
    member.wait_log(|line| line.contains("the disk has filled up during a flush"));

    let rejected = rpc.call(put("probe", "v")).await.expect_err("a put");
    assert_eq!(rejected.message(), NO_SPACE, "{}", member.log());
    let assert_readable = async || {
        for key in &keys {
            let found = rpc.call(get(key)).await.expect("reads continue");
            assert_eq!(found.kvs[0].value, value(), "{key}");
        }
    };
    assert_readable().await;

    fs::remove_file(filler).expect("the filler is removed");
    let last = until_async(async || rpc.call(put("last", "v")).await).await;
    let revision = last.header.expect("header").revision;
    rpc.call(compact(revision))
        .await
        .expect("the state is flushed");
    assert_readable().await;
}

/// The only reclaimable space is in the state file, and is below the usual defragmentation threshold.
#[tokio::test]
async fn defragments_to_free_full_disk() {
    let dir = TestDir::new("shrinking-state");
    let Some((member, disk)) = start_on_small_disk(Member::plain(&dir), DISK_BYTES) else {
        return;
    };

    let rpc = member.rpc().await;
    for number in 0..100 {
        let request = large_put(&format!("k/first/{number}"));
        rpc.call(request).await.expect("there is free space");
    }

    rpc.call(compact(101)).await.expect("the state is flushed");
    // Written last, so that the file cannot simply be truncated.
    rpc.call(large_put("kept"))
        .await
        .expect("there is free space");
    rpc.call(compact(102)).await.expect("the state is flushed");

    let filler = fill(&disk);
    member.wait_log(|line| line.contains("the state is not flushed"));
    free_space(&filler, 28 << 20);
    fill_and_empty(&rpc).await;
}

fn large_put(key: &str) -> pb::PutRequest {
    put(key, &incompressible(1, 25 * VALUE_BYTES))
}

/// Writes large values until one is rejected, deletes all, and waits until puts work again. Returns the number of
/// values.
async fn fill_and_empty(rpc: &Rpc) -> usize {
    let mut written = 0;
    let rejected = loop {
        match rpc.call(large_put(&format!("k/{written:06}"))).await {
            Ok(_) => written += 1,
            Err(status) => break status,
        }
        assert!(written < 1_000, "accepted more than the disk holds");
    };
    assert_eq!(rejected.message(), NO_SPACE);

    let all = pb::DeleteRangeRequest {
        range_end: b"k0".to_vec().into(),
        ..delete("k/")
    };
    let deleted = rpc.call(all).await.expect("deletes continue");
    let compacted = rpc.call(compact(deleted.header.expect("header").revision));
    compacted.await.expect("compactions continue");
    until_async(async || rpc.call(put("small", "")).await).await;
    written
}

/// The removals of a compaction must not be on the disk before the deletes that it covers.
#[tokio::test]
async fn delayed_compaction_survives_crash() {
    let dir = TestDir::new("late-compaction");
    let Some((member, disk)) = start_on_small_disk(Member::plain(&dir), DISK_BYTES) else {
        return;
    };

    let rpc = member.rpc().await;
    for key in ["a", "b"] {
        rpc.call(put(key, "v")).await.expect("there is free space");
    }

    rpc.call(compact(2)).await.expect("both keys are flushed");
    let filler = fill(&disk);
    member.wait_log(|line| line.contains("the state is not flushed"));
    for key in ["a", "b"] {
        rpc.call(delete(key)).await.expect("deletes continue");
    }

    let free_some_space = async {
        let is_waiting = || {
            member
                .log()
                .contains("compaction is waiting for disk space")
        };
        until_async(async || is_waiting().then_some(()).ok_or("no such line")).await;
        // Enough for a flush, but not for puts: removals are synced at once then.
        free_space(&filler, 30 << 20);
    };
    let (compacted, ()) = tokio::join!(rpc.call(compact(5)), free_some_space);
    compacted.expect("compactions continue");

    // The tmpfs disappears with the member, so restart from a copy.
    member.process().signal(Signal::STOP);
    let mut restarted = Member::plain(&dir);
    let mut copy = Command::new("cp");
    copy.arg("-aT")
        .args([&disk.join("member"), &restarted.data_dir]);
    assert!(copy.status().expect("cp runs").success());

    restarted.start();
    let rpc = restarted.rpc().await;
    let found = rpc.call(get("a")).await.expect("range");
    assert_eq!(found.header.expect("header").revision, 5);
}

#[tokio::test]
async fn start_on_a_full_disk_succeeds_once_there_is_space() {
    // This member only keeps the mount alive.
    let dir = TestDir::new("full-at-start");
    let Some((holder, disk)) = start_on_small_disk(Member::plain(&dir), "400m") else {
        return;
    };
    let target = format!("--target={}", holder.process().pid());
    let enter = [
        "nsenter",
        "--user",
        "--mount",
        "--preserve-credentials",
        &target,
    ];
    let probe = Command::new(enter[0])
        .args(&enter[1..])
        .arg("true")
        .output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return skip("entering a user namespace", NOT_PERMITTED);
    }
    let mut member = Member::plain(&dir)
        .in_dir(dir.path().join("disk/second"))
        .under(enter);

    let filler = fill(&disk);
    member.spawn();
    member.wait_log(|line| line.contains("waiting for free space"));
    fs::remove_file(filler).expect("exists");
    member.wait_ready();
    member
        .rpc()
        .await
        .call(put("key", "kept"))
        .await
        .expect("put");

    // On ext4, a block that the member frees in its lock file can be reserved for root.
    member.kill();
    File::create(disk.join("second/lock")).expect("truncates");
    let filler = fill(&disk);
    member.spawn();
    member.wait_log(|line| {
        line.contains("waiting for free space") || line.contains("ready to serve")
    });
    fs::remove_file(filler).expect("exists");

    member.wait_ready();
    let rpc = member.rpc().await;
    until_async(async || rpc.call(put("later", "value")).await).await;
    assert_eq!(
        rpc.call(get("key")).await.expect("range").kvs[0].value,
        "kept"
    );
}

/// Starts three members on disks of their own, and returns the paths of those.
fn start_cluster(name: &str) -> Option<(Cluster, Vec<PathBuf>)> {
    if !can_unshare_or_skip("mount namespaces", "-rm") {
        return None;
    }

    let mut cluster = Cluster::proxied(name, 3);
    cluster.flags.push(LARGE_QUOTA.to_owned());
    for member in &mut cluster.members {
        fs::create_dir_all(&member.data_dir).expect("a directory");
        let dir = member.data_dir.display();
        let script =
            format!("mount -t tmpfs -o size={DISK_BYTES},mode=700 tmpfs '{dir}' && exec \"$@\"");
        member.wrapper = ["unshare", "-rm", "sh", "-c", &script, "sh"]
            .map(str::to_owned)
            .into();
    }

    let cluster = cluster.started();
    let outside = |member: &Member| {
        format!(
            "/proc/{}/root{}",
            member.process().pid(),
            member.data_dir.display()
        )
        .into()
    };
    let disks = cluster.members.iter().map(outside).collect();
    Some((cluster, disks))
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn one_full_disk_passes_writes_on_then_withdraws_and_returns() {
    let Some((cluster, disks)) = start_cluster("one-full-disk") else {
        return;
    };
    let leader = cluster.wait_converged().await;
    let full = (leader + 1) % 3;
    let probe = |path| cluster.members[full].page(path).map(|page| page.status);

    let filler = fill(&disks[full]);
    cluster.members[full].wait_log(|line| line.contains("the disk is almost full"));
    until_async(async || cluster.call(full, put("passed", "on")).await).await;

    until_async(async || {
        let _ = cluster
            .call(leader, put("k", &incompressible(1, 500_000)))
            .await;
        let has_withdrawn = cluster.members[full].log().contains("too full to apply");
        has_withdrawn.then_some(()).ok_or("it still applies")
    })
    .await;
    let rejected = cluster
        .call(full, put("k", "v"))
        .await
        .expect_err("withdrawn");
    assert_eq!(rejected.code(), Code::DeadlineExceeded);
    assert!(rejected.message().contains("disk is full"), "{rejected}");
    assert_eq!((probe("/livez"), probe("/readyz")), (Some(200), Some(503)));

    fs::remove_file(filler).expect("the filler");
    until_async(async || cluster.call(full, put("back", "again")).await).await;
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn disks_that_fill_together_can_be_emptied_through_any_member() {
    let Some((cluster, _)) = start_cluster("three-full-disks") else {
        return;
    };
    let value = incompressible(1, 500_000);
    let (mut number, mut rejections) = (0, 0);
    while rejections < 9 {
        number += 1;
        assert!(number < 2000, "writes are never rejected");
        match cluster
            .call(number % 3, put(&format!("k/{number}"), &value))
            .await
        {
            Err(status) if status.message() == NO_SPACE => rejections += 1,
            _ => rejections = 0,
        }
    }

    let all = pb::DeleteRangeRequest {
        range_end: "k0".into(),
        ..delete("k/")
    };
    let mut revision = 0;
    for index in 0..3 {
        cluster
            .call(index, get("k/1"))
            .await
            .expect("reads continue");
        let deleted = cluster
            .call(index, all.clone())
            .await
            .expect("deletes continue");
        revision = deleted.header.expect("a header").revision;
    }
    cluster
        .rpc(0)
        .await
        .call(compact(revision))
        .await
        .expect("compacts");

    for index in 0..3 {
        until_async(async || cluster.call(index, put("k", "v")).await).await;
    }
}
