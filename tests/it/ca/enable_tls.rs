//! Rolling migration from plaintext to TLS: a three-member cluster gets a CA and certificates while a client writes.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvorum_tests::process::{Server, TestDir, free_ports, kvorum_bin};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{until, until_async};
use tokio::task::JoinHandle;

use super::tls_client::Files;
use super::{Member, run_cli, text};
use crate::support::compare::{get, put};

/// Accepted protocols of a member.
#[derive(Clone, Copy)]
enum TransportMode {
    Plain,
    Both,
    Tls,
}

/// A member and its ports: client, plaintext peer and TLS peer.
struct MigratingMember {
    name: &'static str,
    member: Member,
    ports: [u16; 3],
}

impl MigratingMember {
    fn peer_url(&self, mode: TransportMode) -> String {
        let [_, plain, tls] = self.ports;
        match mode {
            TransportMode::Plain => format!("http://127.0.0.1:{plain}"),
            TransportMode::Both => format!("http://127.0.0.1:{plain},https://127.0.0.1:{tls}"),
            TransportMode::Tls => format!("https://127.0.0.1:{tls}"),
        }
    }

    /// The flags shared by the server and the commands that obtain its certificates.
    fn settings(&self, mode: TransportMode) -> Vec<String> {
        let port = self.ports[0];
        let (clients, plain) = match mode {
            TransportMode::Plain => (format!("http://127.0.0.1:{port}"), true),
            TransportMode::Both => (
                format!("http://127.0.0.1:{port},https://127.0.0.1:{port}"),
                true,
            ),
            TransportMode::Tls => (format!("https://127.0.0.1:{port}"), false),
        };

        let peers = self.peer_url(mode);
        let mut args = vec!["--data-dir", self.member.data_dir.to_str().expect("UTF-8")];
        args.extend(["--name", self.name, "--listen-client-urls", &clients]);
        args.extend(["--listen-peer-urls", &peers]);
        args.extend([
            "--listen-metrics-urls",
            "none",
            "--listen-console-url",
            "none",
        ]);
        args.extend(
            plain
                .then_some(["--client-allow-plaintext", "--peer-allow-plaintext"])
                .iter()
                .flatten(),
        );
        args.into_iter().map(str::to_owned).collect()
    }

    /// Spawns the server without waiting for it to become ready.
    fn start(&mut self, mode: TransportMode, extra_flags: &[String]) {
        let mut command = Command::new(kvorum_bin());
        command
            .arg("serve")
            .args(self.settings(mode))
            .args(extra_flags);
        let server = Server::spawn_on(command, "kvorum", self.ports[0]);
        self.member.server = server;
    }

    fn wait_ready(&self) {
        assert!(
            self.member.server.wait_ready_or_exit(),
            "{}",
            self.member.server.log()
        );
    }

    fn restart(&mut self, mode: TransportMode) {
        assert!(self.member.server.terminate().success());
        self.start(mode, &[]);
        self.wait_ready();
    }

    /// Runs a command with the member's flags and asserts that it succeeds.
    fn run(&self, args: &[&str]) -> String {
        let mut command = Command::new(kvorum_bin());
        let output = command
            .args(args)
            .args(self.settings(TransportMode::Both))
            .output()
            .expect("starts");
        assert!(output.status.success(), "{args:?}: {}", text(&output));
        text(&output)
    }
}

/// Starts three members with `--initial-cluster` and without certificates.
fn start_plaintext_cluster(dir: &TestDir) -> Vec<MigratingMember> {
    let mut nodes: Vec<MigratingMember> = ["m1", "m2", "m3"]
        .into_iter()
        .map(|name| MigratingMember {
            name,
            member: Member {
                // A placeholder until the ports of all members are known.
                server: Server::spawn_on(Command::new("true"), "nothing yet", 0),
                data_dir: dir.path().join(name),
                client_url: String::new(),
            },
            ports: free_ports(),
        })
        .collect();
    let all: Vec<String> = nodes
        .iter()
        .map(|node| format!("{}={}", node.name, node.peer_url(TransportMode::Plain)))
        .collect();

    let initial_cluster = ["--initial-cluster".to_owned(), all.join(",")];
    for node in &mut nodes {
        node.start(TransportMode::Plain, &initial_cluster);
    }

    nodes.iter().for_each(MigratingMember::wait_ready);
    nodes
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

async fn serves_plaintext(port: u16) -> bool {
    match Rpc::connect(&format!("http://127.0.0.1:{port}")).await {
        Ok(rpc) => rpc.call(get("k")).await.is_ok(),
        Err(_) => false,
    }
}

/// Returns a member's ID in the CLI's format.
fn id(member: &Member, name: &str) -> String {
    let list = text(&run_cli(&member.data_dir, &["member", "list"]));
    let line = list
        .lines()
        .find(|line| line.contains(&format!(" {name} ")));
    let line = line.unwrap_or_else(|| panic!("{name} is not in {list}"));
    line.split(' ').next().expect("a member ID").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn migrates_plaintext_cluster_to_tls_online() {
    let dir = TestDir::new("from-plain");
    let mut nodes = start_plaintext_cluster(&dir);
    let urls = nodes
        .iter()
        .map(|node| format!("http://127.0.0.1:{}", node.ports[0]));
    let writer = Writer::start(urls.collect());
    writer.wait_for_write().await;

    // Create the CA on the first member.
    assert!(nodes[0].member.server.terminate().success());
    let rejected = run_cli(&dir.path().join("nobody"), &["ca", "create"]);
    assert!(
        text(&rejected).contains("contains no member"),
        "{}",
        text(&rejected)
    );

    let output = nodes[0].run(&["ca", "create"]);
    assert!(
        output.contains("created the certificate authority"),
        "{output}"
    );
    nodes[0].start(TransportMode::Both, &[]);
    nodes[0].wait_ready();
    update_peer_urls(&nodes, 0, TransportMode::Both);
    writer.wait_for_write().await;

    // The other members obtain their certificates from it.
    for index in [1, 2] {
        let first = &nodes[0].member;
        let id = id(first, nodes[index].name);
        let line = first.run_ok(&["token", "create", "--role", "rejoin", "--member", &id]);
        let token = line
            .trim()
            .strip_prefix("kvorum rejoin ")
            .expect("a rejoin command");
        assert!(nodes[index].member.server.terminate().success());

        nodes[index].run(&["rejoin", token]);
        nodes[index].start(TransportMode::Both, &[]);
        nodes[index].wait_ready();
        update_peer_urls(&nodes, index, TransportMode::Both);
        writer.wait_for_write().await;
    }

    let written = writer.finish().await;

    disable_plaintext(&mut nodes, &written.to_string()).await;
}

/// Updates a member's peer URLs in the cluster.
fn update_peer_urls(nodes: &[MigratingMember], index: usize, mode: TransportMode) {
    let first = &nodes[0].member;
    let node = &nodes[index];
    let id = id(first, node.name);
    let urls = node.peer_url(mode);
    first.run_ok(&["member", "update", &id, "--peer-urls", &urls]);
}

/// Switches all members to TLS only.
async fn disable_plaintext(nodes: &mut [MigratingMember], written: &str) {
    for index in 0..3 {
        update_peer_urls(nodes, index, TransportMode::Tls);
    }

    for index in 0..3 {
        nodes[index].restart(TransportMode::Tls);
        let port = nodes[index].ports[0];
        let files = Files::admin(&nodes[0].member);
        let rpc = files
            .connect(([127, 0, 0, 1], port).into())
            .await
            .expect("TLS");
        let found = rpc.call(get("k")).await.expect("served");
        assert_eq!(found.kvs[0].value, written.as_bytes());
        assert!(!serves_plaintext(port).await);
    }

    // A member reports its certificate shortly after it starts serving.
    until(|| {
        let status = text(&nodes[0].member.run_cli(&["ca", "status"]));
        let certified = status.lines().filter(|line| line.starts_with("member "));
        let has_all = certified.count() == 3;
        has_all.then_some(()).ok_or(status)
    });
}
