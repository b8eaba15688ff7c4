//! In-place takeover: clusters switch between etcd and kvorum on the same data directories, after crashes under load.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kvorum_etcd_files::wal::{FIRST_WAL_FILE, WalReader, encode_wal};
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::{output, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until_async;
use tokio::task::JoinSet;

use super::{content, link_as_etcd};
use crate::snapshot::content::{range_all, write_mixed};
use crate::support::compare::{get, put};

const WRITERS: usize = 16;

fn three_members(etcd: &Path, dir: &TestDir) -> Vec<Member> {
    let member = |_| Member::etcd(etcd, dir).flag("--snapshot-count=200");
    Cluster::fixed((0..3).map(member)).members
}

fn spawn_as(member: &mut Member, program: &Path) {
    member.program = vec![program.display().to_string()];
    member.spawn();
}

fn convert_to_etcd(member: &Member) {
    member.run_ok(&["migrate", "convert-to-etcd"]);
}

/// Starts the two members that were killed first. They must form a quorum with every acknowledged write, and the
/// third must follow them even if its log has further entries.
async fn start(members: &mut [Member], program: &Path, acknowledged: &[(String, i64)]) {
    spawn_as(&mut members[0], program);
    spawn_as(&mut members[1], program);
    members[0].wait_ready();
    let rpc = members[0].rpc().await;
    until_async(async || rpc.call(put("started", "")).await).await;

    let (_, pairs) = range_all(&rpc, 0).await;
    for (key, revision) in acknowledged {
        let found = pairs.iter().find(|kv| kv.key == key.as_bytes());
        assert_eq!(found.map(|kv| kv.mod_revision), Some(*revision), "{key}");
    }

    spawn_as(&mut members[2], program);
    for member in &*members {
        member.wait_ready();
        let rpc = member.rpc().await;
        until_async(async || rpc.call(get("started")).await).await;
        assert_eq!(content(member).await, content(&members[0]).await);
    }
}

/// Kills the members one by one under load. Returns the acknowledged keys with their revisions.
async fn crash(members: &mut [Member], round: usize) -> Vec<(String, i64)> {
    let count = Arc::new(AtomicUsize::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let rpc = members[2].rpc().await;
        let count = Arc::clone(&count);
        writers.spawn(async move {
            let mut acknowledged = Vec::new();
            for number in 0.. {
                let key = format!("{round}/{writer}/{number}");
                match rpc.call(put(&key, "value")).await {
                    Ok(response) => {
                        acknowledged.push((key, response.header.expect("a header").revision))
                    }
                    Err(_) if rpc.call(pb::StatusRequest {}).await.is_ok() => continue,
                    Err(_) => break,
                }
                count.fetch_add(1, Ordering::SeqCst);
            }

            acknowledged
        });
    }

    // Make the last member the leader, so that the others die with shorter logs and it dies with uncommitted entries.
    let last = members[2].rpc().await;
    let target_id = last
        .call(pb::StatusRequest {})
        .await
        .expect("status")
        .header
        .expect("a header")
        .member_id;
    for member in &members[..2] {
        let rpc = member.rpc().await;
        // Only the leader accepts it.
        let _ = rpc.call(pb::MoveLeaderRequest { target_id }).await;
    }

    for member in &mut members[..2] {
        let target_count = count.load(Ordering::SeqCst) + 300;
        until_async(async || {
            (count.load(Ordering::SeqCst) >= target_count)
                .then_some(())
                .ok_or("no progress")
        })
        .await;
        member.kill();
    }

    members[2].kill();

    writers.join_all().await.concat()
}

async fn ids(member: &Member) -> (u64, Vec<u64>) {
    let rpc = member.rpc().await;
    let list = rpc
        .call(pb::MemberListRequest::default())
        .await
        .expect("member list");
    let ids = list.members.iter().map(|member| member.id);
    (list.header.expect("a header").cluster_id, ids.collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: long"]
async fn takeover_and_rollback_after_crash_lose_no_writes() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("takeover");
    let mut members = three_members(&etcd, &dir);
    let kvorum = link_as_etcd(&dir);
    start(&mut members, &etcd, &[]).await;
    write_mixed(&members[0].rpc().await).await;

    let original_ids = ids(&members[0]).await;
    let mut acknowledged = crash(&mut members, 0).await;

    start(&mut members, &kvorum, &acknowledged).await;
    assert_eq!(ids(&members[0]).await, original_ids);
    acknowledged.extend(crash(&mut members, 1).await);

    members.iter().for_each(convert_to_etcd);
    start(&mut members, &etcd, &acknowledged).await;
    assert_eq!(ids(&members[0]).await, original_ids);
}

/// As after a trial on one host, or an upgrade that proceeds host by host.
#[tokio::test(flavor = "multi_thread")]
async fn converted_member_rejoins_without_rolling_back_others() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    for runs_etcd in [true, false] {
        let dir = TestDir::new("canary");
        let mut members = three_members(&etcd, &dir);
        let kvorum = link_as_etcd(&dir);
        let original = if runs_etcd { &etcd } else { &kvorum };
        start(&mut members, original, &[]).await;
        let canary = &mut members[2];
        canary.terminate();

        if runs_etcd {
            spawn_as(canary, &kvorum);
            canary.wait_log(|line| line.contains("recovered the log"));
            canary.kill();
        }

        convert_to_etcd(canary);
        let rpc = members[0].rpc().await;
        until_async(async || rpc.call(put("meanwhile", "")).await).await;

        spawn_as(&mut members[2], original);

        for member in [2, 0, 1].map(|index| &members[index]) {
            member.wait_ready();
            let rpc = member.rpc().await;
            let found = until_async(async || rpc.call(get("meanwhile")).await).await;
            assert_eq!(found.count, 1, "runs etcd: {runs_etcd}");
        }
    }
}

fn assert_takeover_is_rejected(member: &mut Member, reason: &str) {
    let database = member.data_dir.join("member/snap/db");
    let before = fs::read(&database).expect("etcd's database");

    let (status, log) = member.start_failing();
    assert!(status.code() == Some(3) && log.contains(reason), "{log}");
    assert!(fs::read(&database).is_ok_and(|after| after == before));
}

#[test]
#[ignore = "slow tier: long"]
fn self_signed_certificate_works_and_unusable_one_prevents_takeover() {
    let (Some(etcd), Some(openssl)) = (reference::etcd(), program_or_skip("openssl")) else {
        return;
    };
    let dir = TestDir::new("takeover-self-signed");
    let [cert, key] =
        ["cert.pem", "key.pem"].map(|name| dir.path().join(name).display().to_string());
    let generate = |address: &str| {
        let mut command = Command::new(&openssl);
        command.args("req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd -addext".split(' '));
        command.args([
            &format!("subjectAltName=IP:{address}"),
            "-out",
            &cert,
            "-keyout",
            &key,
        ]);
        assert!(output(&mut command).status.success());
    };
    generate("127.0.0.1");

    let https = |url: String| url.replace("http:", "https:");
    let mut members = Cluster::fixed((0..2).map(|_| Member::etcd(&etcd, &dir))).members;
    let initial = https(format!(
        "m0={},m1={}",
        members[0].peer_url(),
        members[1].peer_url()
    ));
    for member in &mut members {
        let peer = https(member.peer_url());
        let client = https(member.url());
        member.set_flags([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ]);
        member.set_flags([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ]);
        member.set_flags(["--cert-file", &cert, "--key-file", &key]);
        member.set_flags(["--peer-cert-file", &cert, "--peer-key-file", &key]);
        member.set_flags([
            "--peer-trusted-ca-file",
            &cert,
            "--initial-cluster",
            &initial,
        ]);
        member.spawn();
    }
    members.iter().for_each(Member::wait_ready);

    let kvorum = link_as_etcd(&dir);
    for member in &mut members {
        member.kill();
        member.program = vec![kvorum.display().to_string()];
    }
    generate("192.0.2.1");
    assert_takeover_is_rejected(&mut members[0], "peers would reject");

    generate("127.0.0.1");
    members.iter_mut().for_each(Member::spawn);
    members[0].wait_ready();
    let mut put = Command::new(kvorum_bin());
    put.args([
        "put",
        "k",
        "v",
        "--cacert",
        &cert,
        "--endpoints",
        &https(members[0].url()),
    ]);
    assert_eq!(text(&output(&mut put)), "OK\n");
}

#[test]
fn v2_keys_prevent_takeover_unless_accepted() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    let dir = TestDir::new("takeover-v2");
    let mut member = Member::etcd(&etcd, &dir).started();
    member.terminate();

    // The reference etcd has no v2 API. The request replaces the leader's empty entry, which is already applied.
    let path = member.data_dir.join("member/wal").join(FIRST_WAL_FILE);
    let mut reader = WalReader::new(0);
    reader
        .read("wal", &fs::read(&path).expect("etcd's WAL"), true)
        .expect("a valid WAL");
    let mut wal = reader.finish();
    let empty = wal.entries.iter_mut().find(|entry| entry.data.is_empty());
    empty.expect("an election").data = "\x12\x03PUT\x1a\x0a/1/flannel".into();
    fs::write(&path, encode_wal(&wal)).expect("writable");

    member.program = vec![link_as_etcd(&dir).display().to_string()];
    assert_takeover_is_rejected(&mut member, "/flannel");
    member
        .under(["env", "KVORUM_TAKEOVER_SKIP_CHECKS=v2-keys"])
        .start();
}
