//! A revoked certificate must be rejected within seconds on new and open connections, resumed TLS sessions, watches
//! and the gateway; a member's certificate also by the other members.
//!
//! Times are measured and printed. The test fails only if the order is wrong or a rejection is missing.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use kvorum_pki::Serial;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::access::{Denial, assert_denied, is_served, is_served_async};
use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Duplex, Rpc};
use kvorum_tests::tls::{Files, PresentedCertificates, certificates};
use kvorum_tests::until::{WAIT_TIMEOUT, until, until_async};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use tokio::task::JoinHandle;

use crate::support::compare::{get, put};

/// The last revision that a watch received, and the time at which it ended.
struct WatchResult {
    last_revision: i64,
    ended: Instant,
}

/// Opens a watch on the prefix `k`.
async fn watch(rpc: &Rpc) -> JoinHandle<WatchResult> {
    let mut stream: Duplex<pb::WatchRequest> = rpc.open();
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    stream.create(create).await;

    let created = stream.next().await.expect("a watch");
    assert!(created.created && !created.canceled, "{created:?}");
    let rpc = rpc.clone();
    tokio::spawn(async move {
        let mut last_revision = 0;
        while let Ok(response) = stream.next().await {
            let revision_of =
                |event: &kvorum_proto::mvccpb::Event| event.kv.as_ref().map(|kv| kv.mod_revision);
            last_revision = response
                .events
                .iter()
                .filter_map(revision_of)
                .fold(last_revision, i64::max);
            if response.canceled {
                break;
            }
        }

        // Keep the connection open until the watch ends.
        drop(rpc);
        WatchResult {
            last_revision,
            ended: Instant::now(),
        }
    })
}

/// An HTTP/1.1 keep-alive connection over TLS.
struct Http {
    stream: StreamOwned<ClientConnection, TcpStream>,
}

impl Http {
    fn open(at: SocketAddr, config: &Arc<ClientConfig>) -> std::io::Result<Self> {
        let name = ServerName::from(at.ip());
        let connection = ClientConnection::new(config.clone(), name).expect("TLS");
        let socket = TcpStream::connect(at)?;
        socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
        Ok(Self {
            stream: StreamOwned::new(connection, socket),
        })
    }

    /// Reads the key `k` through the gateway and returns the start of the response.
    fn read(&mut self) -> std::io::Result<String> {
        let body = r#"{"key":"aw=="}"#;
        let request = format!(
            "POST /v3/kv/range HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.write_all(request.as_bytes())?;

        let mut response = vec![0; 4096];
        let count = self.stream.read(&mut response)?;
        if count == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }

        Ok(String::from_utf8_lossy(&response[..count]).into_owned())
    }
}

/// TLS configuration with the same certificate for HTTP/1, with session resumption.
fn http_config(files: &Files) -> Arc<ClientConfig> {
    let config = files.load_config(&PresentedCertificates::default());
    let mut config = ClientConfig::clone(&config);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

/// Reads in a loop on one connection. The thread returns the time at which it was closed.
fn read_until_closed(mut http: Http) -> thread::JoinHandle<Instant> {
    thread::spawn(move || {
        until(|| {
            let is_open = is_served(Denial::ClosedConnection, || http.read());
            (!is_open)
                .then(Instant::now)
                .ok_or("the open connection is still served")
        })
    })
}

/// Keeps a connection idle. The thread returns the time at which the server closed it.
fn idle_until_closed(mut http: Http) -> thread::JoinHandle<Instant> {
    thread::spawn(move || {
        assert_denied(Denial::ClosedConnection, || {
            http.stream.read_exact(&mut [0])
        });
        Instant::now()
    })
}

struct OpenConnections {
    watches: Vec<JoinHandle<WatchResult>>,
    busy: Vec<thread::JoinHandle<Instant>>,
    idle: Vec<thread::JoinHandle<Instant>>,
}

async fn open_everything(
    cluster: &Cluster,
    files: &Files,
    config: &Arc<ClientConfig>,
) -> OpenConnections {
    let mut open = OpenConnections {
        watches: Vec::new(),
        busy: Vec::new(),
        idle: Vec::new(),
    };

    for member in &cluster.members {
        let rpc = files.connect(member.address()).await.expect("accepted");
        open.watches.push(watch(&rpc).await);
        let at = member.address();
        for idles in [false, true] {
            let mut http = Http::open(at, config).expect("accepted");
            let head = http.read().expect("served");
            assert!(head.starts_with("HTTP/1.1 200"), "{head}");
            if idles {
                open.idle.push(idle_until_closed(http))
            } else {
                open.busy.push(read_until_closed(http))
            }
        }
    }

    open
}

fn latest(instants: impl Iterator<Item = Instant>, since: Instant) -> f64 {
    let times = instants.map(|at| at.saturating_duration_since(since).as_secs_f64());
    times.fold(0.0, f64::max)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow tier: long"]
async fn revocation_closes_all_connections() {
    let dir = TestDir::new("revocation");
    let cluster = Cluster::with_ca(&dir, 3, &[]);
    let out = dir.path().join("clients");
    let app = cluster.members[0].issue(&out, "app", &["--all-keys"]);
    let other = cluster.members[0].issue(&out, "other", &["--all-keys"]);
    let admin = cluster.members[0].admin_files();
    let root = admin
        .connect(cluster.members[0].address())
        .await
        .expect("accepted");
    root.call(put("k", "before")).await.expect("served");

    let config = http_config(&app);
    let other_config = http_config(&other);
    let open = open_everything(&cluster, &app, &config).await;
    let mut unaffected = Http::open(cluster.members[1].address(), &other_config).expect("accepted");
    unaffected.read().expect("served");

    cluster.members[0].run_ok(&["cert", "revoke", "--user", "app"]);
    let revoked = Instant::now();
    let written = root.call(put("k", "after")).await.expect("served");
    let after = written.header.expect("a header").revision;

    let mut fresh = Vec::new();
    for member in &cluster.members {
        app.wait_until_rejected(member.address()).await;
        fresh.push(Instant::now());
    }

    let mut watched = Vec::new();
    for task in open.watches {
        let ended = tokio::time::timeout(WAIT_TIMEOUT, task).await;
        watched.push(ended.expect("the watch ends").expect("no panic"));
    }

    let join = |threads: Vec<thread::JoinHandle<Instant>>| -> Vec<Instant> {
        threads
            .into_iter()
            .map(|t| t.join().expect("the thread succeeds"))
            .collect()
    };
    let busy = join(open.busy);
    let idle = join(open.idle);

    // Resuming an earlier TLS session must fail.
    for member in &cluster.members {
        assert_denied(Denial::Certificate, || {
            Http::open(member.address(), &config)?.read()
        });
    }

    println!(
        "seconds until all members enforced the revocation: new connections {:.3}, open watches {:.3}, busy HTTP \
         {:.3}, idle HTTP {:.3}",
        latest(fresh.into_iter(), revoked),
        latest(watched.iter().map(|w| w.ended), revoked),
        latest(busy.into_iter(), revoked),
        latest(idle.into_iter(), revoked),
    );

    for watched in &watched {
        assert!(
            watched.last_revision < after,
            "a watch received revision {}, but revision {after} was written after the revocation",
            watched.last_revision
        );
    }

    unaffected.read().expect("other users are unaffected");
    let output = cluster.members[2].run_ok(&["cert", "unrevoke", "--user", "app"]);
    assert!(output.contains("accepted again"), "{output}");

    // The name is free again, and the key stays revoked.
    let new = cluster.members[0].issue(&dir.path().join("new"), "app", &["--all-keys"]);
    let read =
        |config| Http::open(cluster.members[0].address(), config).and_then(|mut http| http.read());
    let new = new.load_config(&PresentedCertificates::default());
    until(|| read(&new));
    assert_denied(Denial::Certificate, || read(&config));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_serial_spares_other_certificates() {
    let dir = TestDir::new("revoke-serial");
    let member = Member::with_ca(&dir, "a").started();
    let stolen = member.issue(&dir.path().join("1"), "app", &["--all-keys"]);
    let valid = member.issue(&dir.path().join("2"), "app", &["--all-keys"]);
    let serial = Serial::from_certificate(&certificates(&stolen.cert)[0]).expect("a certificate");
    let rpc = stolen.connect(member.address()).await.expect("accepted");
    let watched = watch(&rpc).await;
    member.run_ok(&["cert", "revoke", &serial.to_string()]);

    let revoked = Instant::now();
    let ended = tokio::time::timeout(WAIT_TIMEOUT, watched)
        .await
        .expect("the watch ends")
        .expect("no panic")
        .ended;
    stolen.wait_until_rejected(member.address()).await;
    println!(
        "revoked by its serial: the watch ended after {:.3} s",
        ended.saturating_duration_since(revoked).as_secs_f64()
    );
    let rpc = valid.connect(member.address()).await.expect("accepted");
    rpc.call(get("k")).await.expect("served");
}

/// Returns the serial of the last member's certificate, once the cluster lists it.
fn listed_member_serial(cluster: &Cluster) -> String {
    until(|| {
        let chain = certificates(&cluster.members[2].pki("node.pem"));
        let serial = Serial::from_certificate(&chain[0])
            .expect("a certificate")
            .to_string();
        let list = cluster.members[0].run_ok(&["cert", "list"]);
        list.contains(&serial).then_some(serial).ok_or(list)
    })
}

/// If a member's key is stolen, its peers reject the revoked certificate and keep serving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn revoked_member_is_isolated() {
    let dir = TestDir::new("revoke-member");
    let cluster = Cluster::with_ca(&dir, 3, &[]);
    let serial = listed_member_serial(&cluster);
    let admins: Vec<Files> = cluster.members.iter().map(Member::admin_files).collect();
    let isolated = admins[2]
        .connect(cluster.members[2].address())
        .await
        .expect("accepted");
    isolated.call(put("k", "1")).await.expect("served");
    cluster.members[0].run_ok(&["cert", "revoke", &serial]);

    let revoked = Instant::now();
    until_async(async || {
        let write = async || isolated.call(put("k", "2")).await;
        let is_served = is_served_async(Denial::RejectedMember, write).await;
        (!is_served)
            .then_some(())
            .ok_or("the member still accepts writes")
    })
    .await;
    println!(
        "member certificate revoked: its writes are rejected after {:.3} s",
        revoked.elapsed().as_secs_f64()
    );

    let rpc = admins[0]
        .connect(cluster.members[0].address())
        .await
        .expect("accepted");

    // Retry, because the isolated member may have been the leader.
    until_async(async || rpc.call(put("k", "3")).await).await;
}

#[test]
fn revocation_names_its_certificates_and_spares_a_renewal_unless_confirmed() {
    let dir = TestDir::new("revoke-renewed");
    let member = Member::with_ca(&dir, "a").started();
    let out = dir.path().join("app");
    let files = member.issue(&out, "app", &[]);
    member.issue(&dir.path().join("other"), "app", &[]);
    let serial = || {
        let chain = kvorum_pki::CertificateChain::from_pem(&files.state());
        chain.expect("valid").serial.to_string()
    };
    let renew = |data_dir: &std::path::Path| {
        let out_dir = format!("--out-dir={}", out.display());
        let output = run_cli(data_dir, &["app", "renew", "app", &out_dir]);
        assert!(output.status.success(), "{}", text(&output));
        serial()
    };

    // With and without an administrator's rights.
    let first = serial();
    let second = renew(&member.data_dir);
    let third = renew(dir.path());

    let rejected = member.run_cli(&["cert", "revoke", &second]);
    assert!(!rejected.status.success());
    assert!(text(&rejected).contains(&third), "{}", text(&rejected));
    assert!(!member.run_ok(&["cert", "list"]).contains("revoked"));

    let output = member.run_ok(&["cert", "revoke", &second, "--with-renewals"]);
    assert_eq!(output.matches("no longer accepted").count(), 1, "{output}");
    assert!(output.contains(&format!("accepted: {third}")), "{output}");
    let list = member.run_ok(&["cert", "list"]);
    assert_eq!(list.matches("revoked").count(), 1, "{list}");

    let crl = member.run_ok(&["ca", "crl"]);
    let (_, crl) = x509_parser::pem::parse_x509_pem(crl.as_bytes()).expect("PEM");
    let (_, crl) = x509_parser::parse_x509_crl(&crl.contents).expect("a CRL");
    let listed = crl
        .iter_revoked_certificates()
        .map(|entry| kvorum_pki::Serial::from_bytes(entry.raw_serial()).to_string());
    assert_eq!(BTreeSet::from_iter(listed), [first, second, third].into());

    // The key may have been stolen, so not even an administrator's renewal certifies it again.
    let renewal = member.run_cli(&["app", "renew", "app", "--out-dir", &out.to_string_lossy()]);
    assert!(
        !renewal.status.success() && text(&renewal).contains("revoked"),
        "{}",
        text(&renewal)
    );
}
