//! Rolling migration from plaintext to TLS: a three-member cluster gets a CA and certificates while a client writes.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{output, run_cli, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_ports};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, until, until_async};
use tokio::task::JoinHandle;

use crate::support::compare::{get, put};

/// Accepted protocols of a member.
#[derive(Clone, Copy)]
enum TransportMode {
    Both,
    Tls,
}

impl TransportMode {
    fn urls(self, plain: SocketAddr, tls: SocketAddr) -> String {
        match self {
            Self::Both => format!("http://{plain},https://{tls}"),
            Self::Tls => format!("https://{tls}"),
        }
    }
}

/// Returns the peer URLs of a member whose TLS peer listener is on `tls_port`.
fn peer_urls(member: &Member, tls_port: u16, mode: TransportMode) -> String {
    mode.urls(member.peer_address(), ([127, 0, 0, 1], tls_port).into())
}

/// Sets the flags that the server shares with the commands that obtain its certificates.
fn set_mode(member: &mut Member, tls_port: u16, mode: TransportMode) {
    let clients = mode.urls(member.address(), member.address());
    let peers = peer_urls(member, tls_port, mode);
    member.set_flags([
        "--listen-client-urls",
        &clients,
        "--listen-peer-urls",
        &peers,
    ]);

    if matches!(mode, TransportMode::Tls) {
        member.unset_flag("--client-allow-plaintext");
        member.unset_flag("--peer-allow-plaintext");
    }
}

/// Runs a command with the member's flags and asserts that it succeeds.
fn run_with_settings(member: &Member, args: &[&str]) -> String {
    let output = output(&mut member.cli_with_settings(args));
    assert!(output.status.success(), "{args:?}: {}", text(&output));
    text(&output)
}

/// Starts three members with `--initial-cluster` and without certificates.
fn start_plaintext_cluster(dir: &TestDir) -> Vec<Member> {
    let member =
        |_| Member::plain(dir).flags(["--listen-metrics-urls=none", "--listen-console-url=none"]);
    let mut members = Cluster::fixed((0..3).map(member)).started().members;

    // From now on, the members advertise what they listen on.
    for member in &mut members {
        for flag in [
            "--initial-cluster",
            "--initial-advertise-peer-urls",
            "--advertise-client-urls",
        ] {
            member.unset_flag(flag);
        }
    }
    members
}

/// Client that writes in plain text to any member that accepts it.
struct Writer {
    task: JoinHandle<()>,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
}

impl Writer {
    fn start(urls: Vec<String>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let written = Arc::new(AtomicU64::new(0));
        let stopped = stop.clone();
        let count = written.clone();
        let task = tokio::spawn(async move {
            for url in urls.iter().cycle() {
                let value = count.load(Ordering::Relaxed) + 1;
                // If this member is down, the same write is retried on the next one.
                if try_put(url, &value.to_string()).await {
                    count.store(value, Ordering::Relaxed);
                    if stopped.load(Ordering::Relaxed) {
                        return;
                    }
                }
            }
        });

        Self {
            task,
            stop,
            written,
        }
    }

    /// Waits for a write that started after this call.
    async fn wait_for_write(&self) {
        let before = self.written.load(Ordering::Relaxed);
        until_async(async || {
            assert!(!self.task.is_finished(), "the writer has exited");
            let written = self.written.load(Ordering::Relaxed);
            (written >= before + 2).then_some(()).ok_or(written)
        })
        .await;
    }

    async fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the writer succeeds");
        self.written.load(Ordering::Relaxed)
    }
}

async fn try_put(url: &str, value: &str) -> bool {
    match Rpc::connect(url).await {
        Ok(rpc) => rpc.call(put("k", value)).await.is_ok(),
        Err(_) => false,
    }
}

/// Sends a request without TLS, and waits for the first byte of the response.
fn request_in_plaintext(port: u16) -> io::Result<()> {
    let mut socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
    socket.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    socket.read_exact(&mut [0])
}

/// Returns a member's ID in the CLI's format.
fn id(member: &Member, name: &str) -> String {
    let list = text(&run_cli(&member.data_dir, &["member", "list"]));
    let line = list
        .lines()
        .find(|line| line.contains(&format!(" {name} ")))
        .unwrap_or_else(|| panic!("{name} is not in {list}"));
    line.split(' ').next().expect("a member ID").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: long"]
async fn migrates_plaintext_cluster_to_tls_online() {
    let dir = TestDir::new("from-plain");
    let mut members = start_plaintext_cluster(&dir);
    let tls_ports: [u16; 3] = free_ports();
    let writer = Writer::start(members.iter().map(Member::url).collect());
    writer.wait_for_write().await;

    // Create the CA on the first member.
    members[0].stop();
    let rejected = run_cli(&dir.path().join("nobody"), &["ca", "create"]);
    assert!(
        text(&rejected).contains("contains no member"),
        "{}",
        text(&rejected)
    );

    set_mode(&mut members[0], tls_ports[0], TransportMode::Both);
    let output = run_with_settings(&members[0], &["ca", "create"]);
    assert!(
        output.contains("created the certificate authority"),
        "{output}"
    );
    members[0].start();
    update_peer_urls(&members, 0, tls_ports[0], TransportMode::Both);
    writer.wait_for_write().await;

    // The other members obtain their certificates from it.
    for index in [1, 2] {
        let first = &members[0];
        let id = id(first, members[index].name());
        let line = first.run_ok(&["token", "create", "--role", "rejoin", "--member", &id]);
        let token = line
            .trim()
            .strip_prefix("kvorum member rejoin ")
            .expect("a rejoin command");
        members[index].stop();

        set_mode(&mut members[index], tls_ports[index], TransportMode::Both);
        run_with_settings(&members[index], &["member", "rejoin", token]);
        members[index].start();
        update_peer_urls(&members, index, tls_ports[index], TransportMode::Both);
        writer.wait_for_write().await;
    }

    let written = writer.finish().await;

    disable_plaintext(&mut members, tls_ports, &written.to_string()).await;
}

/// Updates a member's peer URLs in the cluster.
fn update_peer_urls(members: &[Member], index: usize, tls_port: u16, mode: TransportMode) {
    let first = &members[0];
    let member = &members[index];
    let id = id(first, member.name());
    let urls = peer_urls(member, tls_port, mode);
    first.run_ok(&["member", "update", &id, "--peer-urls", &urls]);
}

/// Switches all members to TLS only.
async fn disable_plaintext(members: &mut [Member], tls_ports: [u16; 3], written: &str) {
    for (index, tls_port) in tls_ports.into_iter().enumerate() {
        update_peer_urls(members, index, tls_port, TransportMode::Tls);
    }

    for index in 0..3 {
        set_mode(&mut members[index], tls_ports[index], TransportMode::Tls);
        members[index].restart();
        let port = members[index].address().port();
        let files = members[0].admin_files();
        let rpc = files
            .connect(([127, 0, 0, 1], port).into())
            .await
            .expect("TLS");
        let found = rpc.call(get("k")).await.expect("served");
        assert_eq!(found.kvs[0].value, written.as_bytes());
        assert_denied(Denial::ClosedConnection, || request_in_plaintext(port));
    }

    // A member reports its certificate shortly after it starts serving.
    until(|| {
        let status = text(&members[0].run_cli(&["ca", "status"]));
        let certified = status.lines().filter(|line| line.starts_with("member "));
        let has_all = certified.count() == 3;
        has_all.then_some(()).ok_or(status)
    });
}
