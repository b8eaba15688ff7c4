//! The syncs of real processes, as their system calls show them. Killing a process cannot show a missing sync, because
//! the kernel keeps what was written.
//!
//! `strace` records and parses a trace, and `http2` finds the messages in it. `order` checks that nothing is acknowledged
//! before it is synced, and `renames` that renamed and created files are synced. `operations` tests the crate `durable`.

mod http2;
mod operations;
mod order;
mod renames;
mod strace;

use std::fs;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

use crate::support::compare::put;
use strace::{Call, Tracer};

const CLIENTS: usize = 8;
const PUTS: usize = 40;

/// Traces the calls that transfer or sync data, with their full buffers. Each write to the log is delayed, so that an
/// acknowledgment that does not wait for it is certain to overtake it.
const TRANSFERS: &[&str] = &[
    "--string-limit=1000000",
    "--trace=read,readv,recvfrom,recvmsg,write,writev,sendto,sendmsg,pwrite64,pwritev,pwritev2,fsync,fdatasync,\
     ?open,openat,openat2",
    "--inject=pwrite64:delay_enter=10ms",
];

/// Traces the calls that `renames` needs. Those with a question mark do not exist on every architecture.
const FILE_CHANGES: &[&str] = &[
    "--string-limit=0",
    "--trace=write,writev,sendto,sendmsg,pwrite64,pwritev,pwritev2,fsync,fdatasync,?open,openat,?rename,?renameat,\
     renameat2,?unlink,unlinkat,exit,exit_group",
];

/// A single member writes its log on the replica thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn syncs_before_responding() {
    let dir = TestDir::new("sync-trace");
    let Some(tracer) = Tracer::new(&dir, TRANSFERS) else {
        return;
    };

    let mut server = Member::plain(&dir)
        .under(tracer.wrapper("server"))
        .started();
    let names = put_concurrently(&server).await;
    server.stop();

    let calls = tracer.calls("server");
    let data_dir = server.data_dir.display().to_string();
    order::check_responses(&calls, &data_dir, &names).unwrap_or_else(|error| panic!("{error}"));
}

/// A member of a larger cluster writes its log on the log thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn follower_syncs_before_acknowledging() {
    let dir = TestDir::new("follower-trace");
    let Some(tracer) = Tracer::new(&dir, TRANSFERS) else {
        return;
    };

    // The traced member starts after the election.
    let mut cluster = Cluster::fixed([(); 3].map(|()| Member::plain(&dir)));
    (0..2).for_each(|index| cluster.spawn(index));
    cluster.wait_for_stable_leader().await;
    cluster.members[2].wrapper = tracer.wrapper("follower");
    cluster.restart(2);

    let leader = cluster.wait_converged().await;
    let names = put_concurrently(&cluster.members[leader]).await;
    cluster.wait_converged().await;
    cluster.stop(2);

    let calls = tracer.calls("follower");
    let data_dir = cluster.members[2].data_dir.display().to_string();
    let checked = order::check_acknowledgments(&calls, &data_dir, &names)
        .unwrap_or_else(|error| panic!("{error}"));
    assert!(checked > 0, "the follower has acknowledged no put");
}

/// Follows one host through a join, backups, a replacement and a recovery, and the commands that write files.
#[test]
#[ignore = "slow tier: long"]
fn renamed_and_created_files_are_synced() {
    let dir = TestDir::new("rename-trace");
    let Some(tracer) = Tracer::new(&dir, FILE_CHANGES) else {
        return;
    };
    let path = |name: &str| dir.path().join(name).display().to_string();
    let run = |name: &str, member: &Member, args: &[&str]| {
        until(|| succeeded(&output(&mut tracer.command(name, &member.cli(args)))))
    };

    fs::create_dir(path("backups")).expect("creates");
    let allowed = format!("--backup-allowed-paths={}", path("backups"));
    let mut cluster = Cluster::joined(["a", "b", "c"].map(|name| {
        let member = Member::with_ca(&dir, name).flag(&allowed);
        member.under(tracer.wrapper(name))
    }));

    let first = &cluster.members[0];
    let key = format!("--recovery-key={}", path("recovery.key"));
    run("setup", first, &["backup", "setup", &path("backups"), &key]);
    until(|| succeeded(&first.run_cli(&["backup", "now"])));
    run("save", first, &["snapshot", "save", &path("saved.db")]);
    run("ctl", first, &["ctl", "snapshot", "save", &path("ctl.db")]);

    // Before the replacement, because a replaced member that leads at once can start a timeline and be stopped without a snapshot.
    let restored = Member::with_ca(&dir, "restored");
    run(
        "restore",
        &restored,
        &["restore", "--from", &path("backups"), &key],
    );

    cluster.stop(2);
    fs::write(cluster.members[2].data_dir.join("state.redb"), "garbage").expect("writes");
    cluster.members[2].wrapper = tracer.wrapper("replacement");
    cluster.restart(2);
    cluster.wait_output(2, &["member", "list"], |list| {
        list.matches(" voter").count() == 3
    });

    (0..3).for_each(|index| cluster.stop(index));
    let recover = ["recover", "force-single", "--sole-survivor"];
    run("recover", &cluster.members[0], &recover);

    let key_file = path("recovery.key");
    let is_key_synced = |call: &Call| call.name == "fsync" && call.file == key_file;
    assert!(tracer.calls("setup").iter().any(is_key_synced));

    // Each process must also have done what it is traced for.
    for (name, expected) in [
        (
            "a",
            &[
                "a/member.json",
                "a/state.redb",
                "a/clock",
                "a/pki/",
                "a/log/",
            ][..],
        ),
        ("b", &["b/member.json", "b/state.redb"]),
        ("c", &["c/member.json", "c/state.redb"]),
        ("setup", &[]),
        ("save", &["saved.db"]),
        ("ctl", &["ctl.db"]),
        (
            "replacement",
            &["c/rebuild", "c/replaced/kept-1/state.redb", "c/state.redb"],
        ),
        ("recover", &["a/member.json"]),
        ("restore", &["restored/member.json", "restored/state.redb"]),
    ] {
        let renamed = renames::check(&tracer.calls(name))
            .unwrap_or_else(|error| panic!("trace {name}, {error}"));
        for file in expected {
            let is_renamed = renamed.iter().any(|new| new.starts_with(path(file)));
            assert!(is_renamed, "{name} has not renamed {file}: {renamed:?}");
        }
    }
}

/// Puts keys from several clients, and returns them. No key is a part of another one.
async fn put_concurrently(member: &Member) -> Vec<String> {
    let name = |client: usize, number: usize| format!("sync-trace-{client:02}-{number:04}-");

    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        let rpc = member.rpc().await;
        clients.push(tokio::spawn(async move {
            for number in 0..PUTS {
                rpc.call(put(&name(client, number), "v"))
                    .await
                    .expect("put");
            }
        }));
    }

    for client in clients {
        client.await.expect("a client does not panic");
    }

    (0..CLIENTS)
        .flat_map(|client| (0..PUTS).map(move |number| name(client, number)))
        .collect()
}
