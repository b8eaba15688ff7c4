//! A revoked certificate must be rejected within seconds on new and open connections, resumed TLS sessions, watches
//! and the gateway; a member's certificate also by the other members.
//!
//! Times are measured and printed. The test fails only if the order is wrong or a rejection is missing.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use kvorum_pki::Serial;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{PATIENCE, until};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use tokio::task::JoinHandle;

use super::test_cluster::TestCluster;
use super::tls_client::{Files, PresentedSerials, address, certificates};
use crate::support::compare::{get, put};
use crate::support::rpc::{Duplex, Rpc};
use crate::support::until::until_async;

/// Newest revision that a watch received, and the time at which it ended.
struct WatchResult {
    newest: i64,
    ended: Instant,
}

/// A watch of the whole prefix, open now.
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
        let mut newest = 0;
        while let Ok(response) = stream.next().await {
            let of =
                |event: &kvorum_proto::mvccpb::Event| event.kv.as_ref().map(|kv| kv.mod_revision);
            newest = response.events.iter().filter_map(of).fold(newest, i64::max);
            if response.canceled {
                break;
            }
        }

        // The connection lives as long as this does.
        drop(rpc);
        WatchResult {
            newest,
            ended: Instant::now(),
        }
    })
}

/// HTTP/1 by TLS: one request after the other on one connection.
struct Http {
    stream: StreamOwned<ClientConnection, TcpStream>,
}

impl Http {
    fn open(at: SocketAddr, config: &Arc<ClientConfig>) -> std::io::Result<Self> {
        let name = ServerName::from(at.ip());
        let connection = ClientConnection::new(config.clone(), name).expect("TLS");
        let socket = TcpStream::connect(at)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(Self {
            stream: StreamOwned::new(connection, socket),
        })
    }

    /// The key `k`, through the gateway: the head of the answer.
    fn read(&mut self) -> std::io::Result<String> {
        let body = r#"{"key":"aw=="}"#;
        let request = format!(
            "POST /v3/kv/range HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.write_all(request.as_bytes())?;

        let mut answer = vec![0; 4096];
        let count = self.stream.read(&mut answer)?;
        if count == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }

        Ok(String::from_utf8_lossy(&answer[..count]).into_owned())
    }
}

/// TLS configuration with the same certificate for HTTP/1, with session resumption.
fn http_config(files: &Files) -> Arc<ClientConfig> {
    let config = files.config_soon(&PresentedSerials::default());
    let mut config = ClientConfig::clone(&config);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

/// Reads again and again over one connection; when that ended.
fn reads_until_the_end(mut http: Http) -> thread::JoinHandle<Instant> {
    thread::spawn(move || {
        until(|| match http.read() {
            Ok(_) => Err("an open connection is served for ever"),
            Err(_) => Ok(Instant::now()),
        })
    })
}

/// An idle connection: when the other side ends it.
fn idles_until_the_end(mut http: Http) -> thread::JoinHandle<Instant> {
    thread::spawn(move || {
        let mut byte = [0];
        let ended = http.stream.read(&mut byte);
        assert!(!matches!(ended, Ok(1..)), "nobody asked anything");

        if let Err(error) = ended {
            let kinds = [std::io::ErrorKind::WouldBlock, std::io::ErrorKind::TimedOut];
            assert!(
                !kinds.contains(&error.kind()),
                "an idle connection stays for ever"
            );
        }

        Instant::now()
    })
}

/// Tries anew until it is refused; when the first attempt began that was.
async fn refused_at(at: SocketAddr, files: &Files) -> Instant {
    until_async(async || {
        let attempt = Instant::now();
        match files.connect(at).await {
            Ok(rpc) if rpc.call(get("k")).await.is_ok() => Err("a new connection is served"),
            _ => Ok(attempt),
        }
    })
    .await
}

struct Open {
    watches: Vec<JoinHandle<WatchResult>>,
    busy: Vec<thread::JoinHandle<Instant>>,
    idle: Vec<thread::JoinHandle<Instant>>,
}

async fn open_everything(three: &TestCluster, files: &Files, config: &Arc<ClientConfig>) -> Open {
    let mut open = Open {
        watches: Vec::new(),
        busy: Vec::new(),
        idle: Vec::new(),
    };

    for member in &three.members {
        let rpc = files.connect(address(member)).await.expect("accepted");
        open.watches.push(watch(&rpc).await);
        let at = address(member);
        for idles in [false, true] {
            let mut http = Http::open(at, config).expect("accepted");
            let head = http.read().expect("served");
            assert!(head.starts_with("HTTP/1.1 200"), "{head}");
            if idles {
                open.idle.push(idles_until_the_end(http))
            } else {
                open.busy.push(reads_until_the_end(http))
            }
        }
    }

    open
}

fn latest(of: impl Iterator<Item = Instant>, since: Instant) -> f64 {
    let times = of.map(|at| at.saturating_duration_since(since).as_secs_f64());
    times.fold(0.0, f64::max)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_revoked_certificate_is_worth_nothing_anywhere() {
    let dir = TestDir::new("revocation");
    let three = TestCluster::start(&dir, &[]).await;
    let out = dir.path().join("clients");
    let app = Files::make(&three.members[0], &out, "app", &[]);
    let other = Files::make(&three.members[0], &out, "other", &[]);
    let admin = Files::admin(&three.members[0]);
    let root = admin
        .connect(address(&three.members[0]))
        .await
        .expect("accepted");
    root.call(put("k", "before")).await.expect("served");

    let config = http_config(&app);
    let of_other = http_config(&other);
    let open = open_everything(&three, &app, &config).await;
    let mut kept = Http::open(address(&three.members[1]), &of_other).expect("accepted");
    kept.read().expect("served");

    three.members[0].told(&["cert", "revoke", "--user", "app"]);
    let revoked = Instant::now();
    let written = root.call(put("k", "after")).await.expect("served");
    let after = written.header.expect("a header").revision;

    let mut fresh = Vec::new();
    for member in &three.members {
        fresh.push(refused_at(address(member), &app).await);
    }

    let mut watched = Vec::new();
    for task in open.watches {
        let ended = tokio::time::timeout(PATIENCE, task).await;
        watched.push(ended.expect("a watch goes on for ever").expect("no panic"));
    }

    let join = |threads: Vec<thread::JoinHandle<Instant>>| -> Vec<Instant> {
        threads
            .into_iter()
            .map(|t| t.join().expect("it ends"))
            .collect()
    };
    let busy = join(open.busy);
    let idle = join(open.idle);

    // What was agreed on before is not taken up again.
    for member in &three.members {
        let again = Http::open(address(member), &config).and_then(|mut http| http.read());
        again.expect_err("a session of before is worth nothing");
    }

    println!(
        "revoked, seconds until the last of three members knew it: new connections {:.3}, open watches {:.3}, busy HTTP \
         {:.3}, idle HTTP {:.3}",
        latest(fresh.into_iter(), revoked),
        latest(watched.iter().map(|w| w.ended), revoked),
        latest(busy.into_iter(), revoked),
        latest(idle.into_iter(), revoked),
    );

    for watched in &watched {
        assert!(
            watched.newest < after,
            "a watch got revision {}, written at {after} when its owner was not trusted any more",
            watched.newest
        );
    }

    kept.read().expect("others are not disturbed");
    let word = three.members[2].told(&["cert", "unrevoke", "--user", "app"]);
    assert!(word.contains("accepted again"), "{word}");
    until(|| Http::open(address(&three.members[0]), &config).and_then(|mut http| http.read()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_certificate_is_revoked_and_another_of_the_same_user_is_not() {
    let dir = TestDir::new("revoke-serial");
    let member = super::MemberFlags::new(&dir, "a").start();
    let stolen = Files::make(&member, &dir.path().join("1"), "app", &[]);
    let good = Files::make(&member, &dir.path().join("2"), "app", &[]);
    let serial = Serial::from_certificate(&certificates(&stolen.cert)[0]).expect("a certificate");
    let rpc = stolen.connect(address(&member)).await.expect("accepted");
    let watched = watch(&rpc).await;
    member.told(&["cert", "revoke", &serial.to_string()]);

    let revoked = Instant::now();
    let ended = tokio::time::timeout(PATIENCE, watched).await;
    let ended = ended.expect("it ends").expect("no panic").ended;
    refused_at(address(&member), &stolen).await;
    println!(
        "revoked by its serial: the watch ended after {:.3} s",
        ended.saturating_duration_since(revoked).as_secs_f64()
    );
    let rpc = good.connect(address(&member)).await.expect("accepted");
    rpc.call(get("k")).await.expect("served");
}

/// The certificate of the last member, once that has told the others of it.
fn listed_node(three: &TestCluster) -> String {
    until(|| {
        let chain = certificates(&three.members[2].pki("node.pem"));
        let serial = Serial::from_certificate(&chain[0])
            .expect("a certificate")
            .to_string();
        let list = three.members[0].told(&["cert", "list"]);
        list.contains(&serial).then_some(serial).ok_or(list)
    })
}

/// A member whose key was stolen: the others hear nobody who shows that certificate, and go on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_certificate_is_revoked_is_cut_off_from_the_others() {
    let dir = TestDir::new("revoke-member");
    let three = TestCluster::start(&dir, &[]).await;
    let serial = listed_node(&three);
    let admins: Vec<Files> = three.members.iter().map(Files::admin).collect();
    let cut = admins[2]
        .connect(address(&three.members[2]))
        .await
        .expect("accepted");
    cut.call(put("k", "1")).await.expect("served");
    three.members[0].told(&["cert", "revoke", &serial]);

    let revoked = Instant::now();
    let alone = until_async(async || {
        let asked = Instant::now();
        let answer = tokio::time::timeout(Duration::from_secs(2), cut.call(put("k", "2"))).await;
        match answer {
            Ok(Ok(_)) => Err("it still writes"),
            _ => Ok(asked),
        }
    })
    .await;
    println!(
        "a member's certificate revoked: it could do nothing any more after {:.3} s",
        alone.saturating_duration_since(revoked).as_secs_f64()
    );

    let rpc = admins[0]
        .connect(address(&three.members[0]))
        .await
        .expect("accepted");

    // The one that was cut off may have led.
    until_async(async || rpc.call(put("k", "3")).await).await;
}
