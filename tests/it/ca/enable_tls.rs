//! Migration from plain text to TLS: a cluster of three members gets a CA and certificates, one member after the
//! other, while a client writes.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvorum_tests::process::{Server, TestDir, free_ports, kvorum_bin};
use kvorum_tests::until::until;
use tokio::task::JoinHandle;

use super::tls_client::Files;
use super::{Member, text, tool};
use crate::support::compare::{get, put};
use crate::support::rpc::Rpc;
use crate::support::until::until_async;

/// Accepted protocols of a member.
#[derive(Clone, Copy)]
enum TransportMode {
    Plain,
    Both,
    Tls,
}

/// One of the three, and its ports: clients, members in plain, members by TLS.
struct MigratingMember {
    name: &'static str,
    member: Member,
    ports: [u16; 3],
}

impl MigratingMember {
    fn peer_url(&self, speaks: TransportMode) -> String {
        let [_, plain, tls] = self.ports;
        match speaks {
            TransportMode::Plain => format!("http://127.0.0.1:{plain}"),
            TransportMode::Both => format!("http://127.0.0.1:{plain},https://127.0.0.1:{tls}"),
            TransportMode::Tls => format!("https://127.0.0.1:{tls}"),
        }
    }

    /// The flags of the server, and of the commands that get it certificates.
    fn settings(&self, speaks: TransportMode) -> Vec<String> {
        let port = self.ports[0];
        let (clients, plain) = match speaks {
            TransportMode::Plain => (format!("http://127.0.0.1:{port}"), true),
            TransportMode::Both => (
                format!("http://127.0.0.1:{port},https://127.0.0.1:{port}"),
                true,
            ),
            TransportMode::Tls => (format!("https://127.0.0.1:{port}"), false),
        };

        let peers = self.peer_url(speaks);
        let mut words = vec!["--data-dir", self.member.data_dir.to_str().expect("UTF-8")];
        words.extend(["--name", self.name, "--listen-client-urls", &clients]);
        words.extend(["--listen-peer-urls", &peers]);
        words.extend([
            "--listen-metrics-urls",
            "none",
            "--listen-console-url",
            "none",
        ]);
        words.extend(
            plain
                .then_some(["--client-allow-plain", "--peer-allow-plain"])
                .iter()
                .flatten(),
        );
        words.into_iter().map(str::to_owned).collect()
    }

    /// Starts, or starts anew, and waits until it serves.
    fn start(&mut self, speaks: TransportMode, more: &[String]) {
        let mut command = Command::new(kvorum_bin());
        command.arg("serve").args(self.settings(speaks)).args(more);
        let server = Server::spawn_on(command, "kvorum", self.ports[0]);
        self.member.server = server;
    }

    fn is_served(&self) {
        assert!(
            self.member.server.wait_ready_or_end(),
            "{}",
            self.member.server.log()
        );
    }

    fn restart(&mut self, speaks: TransportMode) {
        assert!(self.member.server.terminate().success());
        self.start(speaks, &[]);
        self.is_served();
    }

    /// A command with the member's own settings, which must succeed.
    fn run(&self, words: &[&str]) -> String {
        let mut command = Command::new(kvorum_bin());
        let output = command
            .args(words)
            .args(self.settings(TransportMode::Both))
            .output()
            .expect("starts");
        assert!(output.status.success(), "{words:?}: {}", text(&output));
        text(&output)
    }
}

/// A cluster as etcd's are started, without certificates.
fn plain_three(dir: &TestDir) -> Vec<MigratingMember> {
    let mut sites: Vec<MigratingMember> = ["m1", "m2", "m3"]
        .into_iter()
        .map(|name| MigratingMember {
            name,
            member: Member {
                // In its place comes the server, once the ports of all are known.
                server: Server::spawn_on(Command::new("true"), "nothing yet", 0),
                data_dir: dir.path().join(name),
                client_url: String::new(),
            },
            ports: free_ports(),
        })
        .collect();
    let all: Vec<String> = sites
        .iter()
        .map(|site| format!("{}={}", site.name, site.peer_url(TransportMode::Plain)))
        .collect();

    let founding = ["--initial-cluster".to_owned(), all.join(",")];
    for site in &mut sites {
        site.start(TransportMode::Plain, &founding);
    }

    sites.iter().for_each(MigratingMember::is_served);
    sites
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
                // If this member is down, another takes the same write.
                if is_written(url, &value.to_string()).await {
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

    /// Waits for a write that began after now.
    async fn goes_on(&self) {
        let before = self.written.load(Ordering::Relaxed);
        until_async(async || {
            assert!(!self.task.is_finished(), "nobody writes any more");
            let written = self.written.load(Ordering::Relaxed);
            (written >= before + 2).then_some(()).ok_or(written)
        })
        .await;
    }

    async fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("every write was taken");
        self.written.load(Ordering::Relaxed)
    }
}

async fn is_written(url: &str, value: &str) -> bool {
    match Rpc::connect(url).await {
        Ok(rpc) => rpc.call(put("k", value)).await.is_ok(),
        Err(_) => false,
    }
}

async fn is_served_in_plain(port: u16) -> bool {
    match Rpc::connect(&format!("http://127.0.0.1:{port}")).await {
        Ok(rpc) => rpc.call(get("k")).await.is_ok(),
        Err(_) => false,
    }
}

/// The id of a member, as the commands take it.
fn id(of: &Member, name: &str) -> String {
    let list = text(&tool(&of.data_dir, &["member", "list"]));
    let line = list
        .lines()
        .find(|line| line.contains(&format!(", {name}, ")));
    let line = line.unwrap_or_else(|| panic!("{name} is not in {list}"));
    line.split(',').next().expect("an id").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_cluster_gets_an_authority_and_tls_while_it_serves() {
    let dir = TestDir::new("from-plain");
    let mut sites = plain_three(&dir);
    let urls = sites
        .iter()
        .map(|site| format!("http://127.0.0.1:{}", site.ports[0]));
    let writer = Writer::start(urls.collect());
    writer.goes_on().await;

    // The first one makes the authority.
    assert!(sites[0].member.server.terminate().success());
    let refused = tool(&dir.path().join("nobody"), &["ca", "create"]);
    assert!(
        text(&refused).contains("holds no member"),
        "{}",
        text(&refused)
    );

    let said = sites[0].run(&["ca", "create"]);
    assert!(said.contains("created the certificate authority"), "{said}");
    sites[0].start(TransportMode::Both, &[]);
    sites[0].is_served();
    update(&sites, 0, TransportMode::Both);
    writer.goes_on().await;

    // The others get their certificates from it.
    for index in [1, 2] {
        let first = &sites[0].member;
        let id = id(first, sites[index].name);
        let line = first.told(&["token", "create", "--role", "rejoin", "--member", &id]);
        let token = line
            .trim()
            .strip_prefix("kvorum rejoin ")
            .expect("a line to paste");
        assert!(sites[index].member.server.terminate().success());

        sites[index].run(&["rejoin", token]);
        sites[index].start(TransportMode::Both, &[]);
        sites[index].is_served();
        update(&sites, index, TransportMode::Both);
        writer.goes_on().await;
    }

    let written = writer.end().await;

    leave_plain(&mut sites, &written.to_string()).await;
}

/// Tells the cluster where a member is reached from now on.
fn update(sites: &[MigratingMember], index: usize, speaks: TransportMode) {
    let first = &sites[0].member;
    let site = &sites[index];
    let id = id(first, site.name);
    let urls = site.peer_url(speaks);
    first.told(&["member", "update", &id, "--peer-urls", &urls]);
}

/// Then nobody needs plain text any more.
async fn leave_plain(sites: &mut [MigratingMember], written: &str) {
    for index in 0..3 {
        update(sites, index, TransportMode::Tls);
    }

    for index in 0..3 {
        sites[index].restart(TransportMode::Tls);
        let port = sites[index].ports[0];
        let files = Files::admin(&sites[0].member);
        let rpc = files
            .connect(([127, 0, 0, 1], port).into())
            .await
            .expect("TLS");
        let found = rpc.call(get("k")).await.expect("served");
        assert_eq!(found.kvs[0].value, written.as_bytes());
        assert!(!is_served_in_plain(port).await);
    }

    // A member tells what it shows a moment after it serves.
    until(|| {
        let status = text(&sites[0].member.tool(&["ca", "status"]));
        let certified = status.lines().filter(|line| line.starts_with("member "));
        let has_all = certified.count() == 3;
        has_all.then_some(()).ok_or(status)
    });
}
