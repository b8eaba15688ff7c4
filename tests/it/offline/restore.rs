//! Snapshots of kvorum and etcd, restored in kvorum: keys, history, leases, hashes.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use tonic::Code;

use super::{path, restore_args, run_etcdutl, run_failing, run_ok};
use crate::snapshot::content::{hash_kv, leases, range_all, write_many, write_mixed};
use crate::support::compare::{assert_rejected, get, put};

async fn ids(rpc: &Rpc) -> (u64, u64) {
    let status = rpc.call(pb::StatusRequest {}).await.expect("status");
    let header = status.header.expect("header");
    (header.cluster_id, header.member_id)
}

/// Saves a snapshot of `server`, restores and starts it, and compares the content.
async fn assert_round_trip(dir: &TestDir, server: &Member) {
    let saved = server.rpc().await;
    write_mixed(&saved).await;
    write_many(&saved, 3000, 50).await;
    let file = dir.path().join("saved.db");
    let data = dir.path().join("restored");
    let printed = run_ok(&[
        "snapshot",
        "save",
        path(&file),
        "--endpoints",
        &server.url(),
    ]);
    assert!(printed.contains("Snapshot saved at"), "{printed}");

    let printed = run_ok(&restore_args(&file, &data));
    assert!(printed.contains("in the new cluster"), "{printed}");

    let mut member = Member::plain(dir).in_dir(&data).started();
    let restored = member.rpc().await;
    let before = range_all(&saved, 0).await;
    let after = range_all(&restored, 0).await;
    assert!(before == after, "the pairs or their revisions differ");

    let status = restored.call(pb::StatusRequest {}).await.expect("status");
    assert_eq!(status.leader, ids(&restored).await.1);
    for age in 0..30 {
        let at = before.0 - age;
        assert_eq!(
            hash_kv(&restored, at).await,
            hash_kv(&saved, at).await,
            "at {at}"
        );
    }

    assert_eq!(leases(&restored).await, leases(&saved).await);
    assert_ne!(ids(&restored).await.0, ids(&saved).await.0);
    let header = restored.call(put("new", "1")).await.expect("put").header;
    assert_eq!(header.expect("header").revision, before.0 + 1);

    // The restored data survives a crash.
    let restored_ids = ids(&restored).await;
    member.kill();

    member.start();
    let restored = member.rpc().await;
    assert_eq!(ids(&restored).await, restored_ids);
    assert_eq!(range_all(&restored, before.0).await.1, before.1);

    let found = restored.call(get("new")).await.expect("range");
    assert_eq!(found.kvs.len(), 1);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restores_kvorum_snapshot() {
    let dir = TestDir::new("restore-own");
    let member = Member::plain(&dir).started();
    assert_round_trip(&dir, &member).await;
}

#[tokio::test]
async fn restores_etcd_snapshot() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    let dir = TestDir::new("restore-etcd");
    let server = Member::etcd(&etcd, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    assert_round_trip(&dir, &server).await;
}

/// Saves a small snapshot and returns its path.
async fn saved(dir: &TestDir) -> PathBuf {
    let member = Member::plain(dir).started();
    let rpc = member.rpc().await;
    write_mixed(&rpc).await;
    let file = dir.path().join("saved.db");
    // etcdctl accepts an empty host, and quotes around an item of a list.
    let endpoints = format!("--endpoints=\":{}\"", member.address().port());
    run_ok(&["ctl", &endpoints, "snapshot", "save", path(&file)]);
    file
}

#[tokio::test]
async fn snapshot_status_matches_etcdutl() {
    let dir = TestDir::new("snapshot-status");
    let file = saved(&dir).await;
    let ours = run_etcdutl(0, &["snapshot", "status", path(&file)]);
    let ours: Vec<&str> = ours.trim().split(", ").collect();
    assert_eq!(ours.len(), 5, "{ours:?}");

    // `write_mixed` leaves 170 of its 256 keys, plus `leased`, `large` and 99 keys from a transaction.
    assert_eq!((ours[2], ours[4]), ("271", "3.6.0"));
    let table = run_etcdutl(0, &["snapshot", "status", path(&file), "-w", "table"]);
    assert!(
        table.contains("TOTAL KEYS") && table.contains(ours[0]),
        "{table}"
    );

    let of_etcdctl = run_ok(&["ctl", "-w", "table", "snapshot", "status", path(&file)]);
    assert_eq!(of_etcdctl, table);

    let json = run_etcdutl(0, &["snapshot", "status", path(&file), "--write-out=json"]);
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["totalKey"], 271);
    assert_eq!(
        format!("{:x}", json["hash"].as_u64().expect("a number")),
        ours[0]
    );

    let own = run_ok(&["snapshot", "status", path(&file), "--json"]);
    let own: serde_json::Value = serde_json::from_str(&own).expect("JSON");
    assert!(own["keys"] == 271 && own["hash"] == ours[0], "{own}");

    let Some(etcdutl) = reference::etcdutl() else {
        return;
    };
    let theirs = crate::snapshot::run_tool(&etcdutl, &["snapshot", "status", path(&file)]);
    assert_eq!(theirs.trim().split(", ").collect::<Vec<_>>(), ours);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn rejects_corrupt_snapshot_without_side_effects() {
    let dir = TestDir::new("restore-damaged");
    let file = saved(&dir).await;
    let intact = fs::read(&file).expect("the snapshot");
    let data = dir.path().join("restored");
    let bad = dir.path().join("bad.db");
    let offsets = [
        0,
        17,
        4096 + 8,
        intact.len() / 2,
        intact.len() - 40,
        intact.len() - 1,
    ];
    for offset in offsets {
        let mut bytes = intact.clone();
        bytes[offset] ^= 4;
        fs::write(&bad, &bytes).expect("a file");
        let output = run_failing(&restore_args(&bad, &data));
        assert!(
            output.contains("expected sha256") && output.contains("bad.db"),
            "{offset}: {output}"
        );
        assert!(!data.exists(), "{offset}");
        run_failing(&["snapshot", "status", path(&bad)]);
    }

    for length in [0, 31, 512, intact.len() - 32, intact.len() - 4096] {
        fs::write(&bad, &intact[..length]).expect("a file");
        run_failing(&restore_args(&bad, &data));
        assert!(!data.exists(), "truncated to {length}");
    }

    // An import accepts a file without the digest, but not one that lacks a part of it, or a page.
    let import = ["migrate", "import", path(&bad), "--data-dir", path(&data)];
    for missing in [1, 32 + 4096] {
        fs::write(&bad, &intact[..intact.len() - missing]).expect("a file");
        let output = run_failing(&import);
        assert!(output.contains("truncated"), "{missing}: {output}");
    }

    // Without the digest, it is a plain database file. A restore names the commands that accept one.
    fs::write(&bad, &intact[..intact.len() - 32]).expect("a file");
    let output = run_failing(&restore_args(&bad, &data));
    assert!(output.contains("--skip-hash-check"), "{output}");
    let output = run_ok(&import);
    assert!(
        output.contains("note: the file has no checksum"),
        "{output}"
    );

    // The form of Kubernetes' manual for etcd 3.5, with connection options that a restore does not need.
    let root = dir.path().join("by-etcdctl");
    let options = ["ctl", "--endpoints=127.0.0.1:1", "--data-dir", path(&root)];
    let command = ["snapshot", "restore", path(&bad), "--skip-hash-check"];
    run_ok(&[options, command].concat());
    assert!(root.join("member/kvorum").is_dir());

    for program in ["gzip", "tar"] {
        let mut pack = Command::new(program);
        let packed = pack
            .args(["-c", "saved.db"])
            .current_dir(dir.path())
            .output();
        fs::write(&bad, packed.expect("the program starts").stdout).expect("a file");
        let output = run_failing(&["snapshot", "status", path(&bad)]);
        assert!(
            output.contains(&format!("is a {program} archive")),
            "{output}"
        );
    }
}

#[tokio::test]
async fn rejects_nonempty_data_dir() {
    let dir = TestDir::new("restore-full");
    let file = saved(&dir).await;
    let data = dir.path().join("restored");
    let restore = restore_args(&file, &data);
    run_ok(&restore);

    let identity = data.join("member.json");
    let before = fs::read(&identity).expect("the identity");
    let output = run_failing(&restore);
    assert!(output.contains("not empty"), "{output}");
    assert_eq!(fs::read(&identity).expect("the identity"), before);

    // The leftovers of an interrupted restore may be overwritten.
    fs::remove_file(&identity).expect("exists");
    fs::write(data.join("restoring"), "").expect("a file");
    run_ok(&restore);
    assert!(identity.exists() && !data.join("restoring").exists());
}

#[tokio::test]
async fn bump_revision_compacts_old_revisions() {
    let dir = TestDir::new("restore-bump");
    let file = saved(&dir).await;
    let data = dir.path().join("restored");
    let output = run_etcdutl(
        2,
        &[
            "snapshot",
            "restore",
            path(&file),
            "--data-dir",
            path(&data),
            "--bump-revision=5",
        ],
    );
    assert!(output.contains("mark-compacted"), "{output}");

    let bump = ["--bump-revision=1000000", "--mark-compacted"];
    let args = [
        "snapshot",
        "restore",
        path(&file),
        "--data-dir",
        path(&data),
        bump[0],
        bump[1],
    ];
    run_etcdutl(0, &args);

    let ours = run_etcdutl(0, &["snapshot", "status", path(&file)]);
    let saved: i64 = ours
        .split(", ")
        .nth(1)
        .expect("a revision")
        .parse()
        .expect("a number");

    let member = Member::plain(&dir).in_dir(&data).started();
    let rpc = member.rpc().await;
    let (revision, pairs) = range_all(&rpc, 0).await;
    assert_eq!((revision, pairs.len()), (saved + 1_000_000, 271));

    let old = pb::RangeRequest {
        revision: saved,
        ..get("leased")
    };
    assert_rejected(
        rpc.call(old).await,
        Code::OutOfRange,
        "etcdserver: mvcc: required revision has been compacted",
    );
    let header = rpc.call(put("new", "1")).await.expect("put").header;
    assert_eq!(header.expect("header").revision, saved + 1_000_001);
}

#[tokio::test]
async fn restored_members_agree_on_ids() {
    let dir = TestDir::new("restore-three");
    let file = saved(&dir).await;
    let cluster = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
    let mut seen = Vec::new();
    for (name, url) in [
        ("a", "http://127.0.0.1:1"),
        ("b", "http://127.0.0.1:2"),
        ("c", "http://127.0.0.1:3"),
    ] {
        let data = dir.path().join(name);
        run_etcdutl(
            0,
            &[
                "snapshot",
                "restore",
                path(&file),
                "--data-dir",
                path(&data),
                "--name",
                name,
                "--initial-cluster",
                cluster,
                "--initial-advertise-peer-urls",
                url,
            ],
        );

        let line = run_ok(&["recover", "inspect", "--data-dir", path(&data)]);
        assert!(line.contains("last=1.1 commit=1 applied=1"), "{line}");
        let word = |name: &str| {
            let word = line.split(' ').find_map(|word| word.strip_prefix(name));
            word.expect(name).to_owned()
        };
        seen.push((word("member="), word("cluster="), word("voters=")));
    }

    assert!(
        seen.iter()
            .all(|(_, cluster, voters)| (cluster, voters) == (&seen[0].1, &seen[0].2))
    );

    let voters: Vec<&str> = seen[0].2.split(',').collect();
    let mut members: Vec<&str> = seen.iter().map(|s| s.0.as_str()).collect();
    members.sort_by_key(|id| u64::from_str_radix(id, 16).expect("a member ID"));
    assert_eq!(members, voters);

    let data = dir.path().join("d");
    let output = run_etcdutl(
        1,
        &[
            "snapshot",
            "restore",
            path(&file),
            "--data-dir",
            path(&data),
            "--name",
            "d",
            "--initial-cluster",
            cluster,
        ],
    );
    assert!(output.contains("no member named \"d\""), "{output}");

    let output = run_etcdutl(
        1,
        &[
            "snapshot",
            "restore",
            path(&file),
            "--data-dir",
            path(&data),
            "--name",
            "a",
            "--initial-cluster",
            cluster,
            "--initial-advertise-peer-urls",
            "http://127.0.0.1:9",
        ],
    );
    assert!(output.contains("must match"), "{output}");
    assert!(!data.exists());
}

#[tokio::test]
async fn failed_restore_leaves_the_member_in_place() {
    let dir = TestDir::new("restore-fails");
    let file = saved(&dir).await;
    let data = dir.path().join("restored");
    run_ok(&restore_args(&file, &data));
    let identity = fs::read(data.join("member.json")).expect("is restored");

    let truncated = dir.path().join("truncated.db");
    fs::write(&truncated, &fs::read(&file).expect("exists")[..5000]).expect("writes");
    let restore = |file, flags: &[&str]| {
        let args = ["restore", "--from", path(file), "--data-dir", path(&data)];
        run_failing(&[&args, flags].concat())
    };

    // Only the checksum itself is wrong in this one.
    let altered = dir.path().join("altered.db");
    let mut bytes = fs::read(&file).expect("exists");
    *bytes.last_mut().expect("is not empty") ^= 1;
    fs::write(&altered, bytes).expect("writes");

    for flag in ["--dry-run", "--replace-files"] {
        for bad in [&truncated, &altered] {
            let printed = restore(bad, &[flag]);
            assert!(!data.join("replaced").exists(), "{printed}");
        }
    }

    fs::write(data.join("notes.txt"), "").expect("writes");
    for flag in ["--dry-run", "--replace-files"] {
        let printed = restore(&file, &[flag]);
        assert!(printed.contains("Move it out"), "{printed}");
        assert!(!data.join("replaced").exists(), "{printed}");
    }
    fs::remove_file(data.join("notes.txt")).expect("exists");

    // This one fails only after the import.
    let bump = format!("--bump-revision={}", i64::MAX);
    let printed = restore(&file, &["--replace-files", &bump]);
    assert!(printed.contains("files back"), "{printed}");
    assert_eq!(
        fs::read(data.join("member.json")).expect("is back"),
        identity
    );
    Member::plain(&dir).in_dir(&data).start();
}

#[tokio::test]
async fn interrupted_move_back_is_not_taken_for_an_abandoned_restore() {
    let dir = TestDir::new("restore-moved-back");
    let file = saved(&dir).await;
    let data = dir.path().join("restored");
    let restore = restore_args(&file, &data);
    run_ok(&restore);

    // The identity is the last file that is moved back.
    let kept = data.canonicalize().expect("exists").join("replaced/kept-1");
    fs::create_dir_all(&kept).expect("creates");
    fs::rename(data.join("member.json"), kept.join("member.json")).expect("moves");
    fs::write(data.join("restoring"), path(&kept)).expect("writes");

    for flags in [&[][..], &["--replace-files"]] {
        let printed = run_failing(&[&restore[..], flags].concat());
        assert!(printed.contains("kvorum recover reinstate"), "{printed}");
        assert!(data.join("state.redb").exists());
    }

    run_ok(&["recover", "reinstate", path(&kept)]);
    Member::plain(&dir).in_dir(&data).start();
}
