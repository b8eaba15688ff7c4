//! Removal of a member whose administrator certificate has been stolen: from then on all members must reject the
//! certificate, also on open connections, and a root rotation must not wait for the removed member.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use kvorum_pki::Serial;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::access::{Denial, assert_denied_async, is_served};
use kvorum_tests::cli::text;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::http::Response;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_ports};
use kvorum_tests::rpc::{Duplex, Rpc};
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};

use super::wait_until_listed;
use crate::support::compare::{get, put};

/// Console login with a client certificate.
const SIGN_IN: &str = "POST /admin/v1/login/certificate";
const METRICS: &str = "GET /metrics";

/// Sends a request as the console's own page would.
fn send(at: SocketAddr, files: &Files, request_line: &str) -> io::Result<Response> {
    let host = format!("Host: {at}");
    let origin = format!("Origin: https://{at}");
    let headers = [
        &*host,
        &origin,
        "X-Kvorum: 1",
        "Content-Type: application/json",
    ];
    files.request(at, request_line, &headers, "{}")?.ok()
}

/// Copies a member's admin certificate, key and roots.
fn copy_admin_files(member: &Member, to: &Path) -> Files {
    fs::create_dir_all(to).expect("a directory");
    let own = member.admin_files();
    let copy = Files {
        cert: to.join("admin.crt"),
        key: to.join("admin.key"),
        roots: to.join("ca.pem"),
    };
    for (from, to) in [
        (&own.cert, &copy.cert),
        (&own.key, &copy.key),
        (&own.roots, &copy.roots),
    ] {
        fs::copy(from, to).expect("copied");
    }

    copy
}

/// Opens a watch. The task returns the time at which it ended.
async fn watch(rpc: &Rpc) -> tokio::task::JoinHandle<Instant> {
    let mut stream: Duplex<pb::WatchRequest> = rpc.open();
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        ..Default::default()
    };
    stream.create(create).await;
    assert!(stream.next().await.expect("a watch").created);

    tokio::spawn(async move {
        while let Ok(response) = stream.next().await {
            if response.canceled {
                break;
            }
        }
        Instant::now()
    })
}

async fn wait_for_ca_status(member: &Member, part: &str) -> String {
    until_async(async || {
        let output = text(&member.run_cli(&["ca", "status"]));
        if output.contains(part) {
            Ok(output)
        } else {
            Err(output)
        }
    })
    .await
}

/// Removes the third member and returns its ID.
async fn remove_third(cluster: &Cluster) {
    // Retry: a member that has just started does not count as healthy yet.
    until_async(async || {
        let output = cluster.members[0].run_cli(&["member", "remove", "c"]);
        output.status.success().then_some(()).ok_or(text(&output))
    })
    .await;
}

/// Asserts that the certificate is listed as revoked and cannot be unrevoked.
fn assert_permanently_revoked(cluster: &Cluster, serial: &str) {
    let list = cluster.members[1].run_ok(&["cert", "list"]);
    let line = list
        .lines()
        .find(|line| line.starts_with(serial))
        .unwrap_or_else(|| panic!("{list}"));
    assert!(line.contains("its member was removed"), "{line}");
    assert!(line.contains("the member"), "{list}");

    let output = cluster.members[0].run_cli(&["cert", "unrevoke", serial]);
    assert!(
        text(&output).contains("its member was removed"),
        "{}",
        text(&output)
    );
}

/// Adds the user named in admin certificates, which the console login requires.
async fn add_user(rpc: &Rpc) {
    let user = pb::AuthUserAddRequest {
        name: "root".to_owned(),
        password: "vier gelbe Kaehne".to_owned(),
        ..Default::default()
    };
    rpc.call(user).await.expect("added");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow tier: long"]
async fn removal_revokes_admin_certificate() {
    let dir = TestDir::new("evicted");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let [console, metrics] = free_ports().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    cluster.members[0].set_flags([
        format!("--listen-console-url=https://{console}"),
        format!("--listen-metrics-urls=https://{metrics}"),
    ]);
    cluster.members[0].restart();
    let copy = copy_admin_files(&cluster.members[2], &dir.path().join("stolen"));
    let serial = Serial::from_certificate(&certificates(&copy.cert)[0])
        .expect("a certificate")
        .to_string();
    wait_until_listed(&cluster, &serial);

    let valid = cluster.members[1].admin_files();
    let root = valid
        .connect(cluster.members[1].address())
        .await
        .expect("accepted");
    root.call(put("k", "before")).await.expect("served");
    add_user(&root).await;

    let mut open = Vec::new();
    for member in &cluster.members[..2] {
        let rpc = copy.connect(member.address()).await.expect("accepted");
        rpc.call(get("k")).await.expect("served");
        open.push((watch(&rpc).await, rpc));
    }

    for (at, request_line) in [(console, SIGN_IN), (metrics, METRICS)] {
        send(at, &copy, request_line).expect(request_line);
    }

    remove_third(&cluster).await;
    let removed = Instant::now();
    let mut ended = Vec::new();
    for (watch_task, rpc) in open {
        let at = tokio::time::timeout(WAIT_TIMEOUT, watch_task).await;
        ended.push(at.expect("the watch ends").expect("no panic"));
        assert_denied_async(Denial::Certificate, async || {
            rpc.with_tls_alert(rpc.call(get("k"))).await
        })
        .await;
    }

    for member in &cluster.members[..2] {
        copy.wait_until_rejected(member.address()).await;
    }

    for (at, request_line) in [(console, SIGN_IN), (metrics, METRICS)] {
        until_async(async || {
            if is_served(Denial::Certificate, || send(at, &copy, request_line)) {
                Err(request_line)
            } else {
                Ok(())
            }
        })
        .await;
        send(at, &valid, request_line).expect("another member's certificate is accepted");
    }

    println!(
        "member removed: watches with its admin certificate ended after {:?}, all access after {:?}",
        ended
            .iter()
            .map(|at| at.saturating_duration_since(removed))
            .max(),
        removed.elapsed()
    );
    root.call(put("k", "after"))
        .await
        .expect("others are served");

    let part = "issued by a member that has been removed";
    cluster.members[0].wait_log(|line| line.contains(part));

    // Rejected handshakes are logged too.
    let part = "rejected connection on client endpoint";
    cluster.members[1].wait_log(|line| line.contains(part));

    assert_permanently_revoked(&cluster, &serial);

    // The key's record outlives its root, and so must the revocation.
    cluster.members[0].run_ok(&["ca", "rotate"]);
    wait_for_ca_status(&cluster.members[0], "no rotation in progress").await;
    copy.wait_until_rejected(cluster.members[0].address()).await;
}
