//! Tests against the Pebble ACME server: orders, challenges, renewals and restarts. Skipped if it is not installed.

use std::process::{Child, Command, Stdio};

use kvorum_test_support::TempDir;
use kvorum_tests::process::free_ports;
use kvorum_tests::skip::program_or_skip;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use super::{client_config, fallback, options, order_error, server, wait_for};
use crate::secret_files;
use crate::tls::console_server_config;

/// A CA and its name server, stopped on drop.
struct Pebble {
    children: Vec<Child>,
    directory_url: String,
    ca_pem: String,
    /// Port of the console, at which the CA validates names.
    tls_port: u16,
    log: PathBuf,
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

async fn wait_for_listener(port: u16) {
    for _ in 0..600 {
        if TcpStream::connect(("127.0.0.1", port)).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no listener on port {port} after 30 s");
}

fn start(command: &mut Command, log: Stdio) -> Child {
    command
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(Stdio::null())
        .spawn()
        .expect("installed")
}

impl Pebble {
    /// Starts a CA whose certificates are valid for `lifetime_s` seconds.
    async fn start(dir: &TempDir, lifetime_s: u32) -> Option<Self> {
        program_or_skip("pebble")?;
        program_or_skip("pebble-challtestsrv")?;

        let [listen, manage, tls_port, dns, dns_manage] = free_ports();
        let (fallback, ca_pem) = server(&["localhost", "127.0.0.1"], 3600);
        let cert = dir.join("ca.crt");
        let key = dir.join("ca.key");
        std::fs::write(&cert, fallback.chain.to_pem()).expect("written");
        std::fs::write(&key, fallback.key.to_pem().as_bytes()).expect("written");

        let config = serde_json::json!({ "pebble": {
            "listenAddress": format!("127.0.0.1:{listen}"),
            "managementListenAddress": format!("127.0.0.1:{manage}"),
            "certificate": cert, "privateKey": key,
            "tlsPort": tls_port,
            "ocspResponderURL": "", "externalAccountBindingRequired": false,
            "certificateValidityPeriod": lifetime_s,
        }});

        let file = dir.join("pebble.json");
        std::fs::write(&file, config.to_string()).expect("written");
        let mut dns_server = Command::new("pebble-challtestsrv");
        dns_server.args([
            "-defaultIPv4",
            "127.0.0.1",
            "-defaultIPv6",
            "",
            "-http01",
            "",
            "-https01",
            "",
            "-tlsalpn01",
            "",
            "-dns01",
            &format!("127.0.0.1:{dns}"),
            "-management",
            &format!("127.0.0.1:{dns_manage}"),
        ]);

        let mut ca = Command::new("pebble");
        ca.arg("-config")
            .arg(&file)
            .args(["-dnsserver", &format!("127.0.0.1:{dns}")])
            .env("PEBBLE_VA_NOSLEEP", "1")
            .env("PEBBLE_WFE_NONCEREJECT", "0");

        let log = dir.join("pebble.log");
        let log_file = std::fs::File::create(&log).expect("written");
        let pebble = Self {
            children: vec![
                start(&mut dns_server, Stdio::null()),
                start(&mut ca, log_file.into()),
            ],
            directory_url: format!("https://127.0.0.1:{listen}/dir"),
            ca_pem,
            tls_port,
            log,
        };
        wait_for_listener(dns_manage).await;
        wait_for_listener(listen).await;
        Some(pebble)
    }

    fn options(&self, dir: &TempDir) -> AcmeOptions {
        options(dir.path(), &self.directory_url, &self.ca_pem)
    }

    /// Returns the number of orders that the CA has received.
    fn orders(&self) -> usize {
        let log = std::fs::read_to_string(&self.log).expect("readable");
        log.matches("Added order").count()
    }
}

/// Starts an echo server in place of the console.
async fn serve(port: u16, resolver: Arc<AcmeResolver>) -> tokio::task::JoinHandle<()> {
    let listener = TcpListener::bind(("127.0.0.1", port))
        .await
        .expect("a free port");
    let config = console_server_config(
        &crate::tls::TlsPolicy::default(),
        resolver,
        None,
        &[b"http/1.1", ACME_TLS_ALPN_NAME],
    );
    let tls = TlsAcceptor::from(Arc::new(config.expect("a config")));

    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move {
                if let Ok(stream) = tls.accept(socket).await {
                    let (mut read, mut write) = tokio::io::split(stream);
                    let _ = tokio::io::copy(&mut read, &mut write).await;
                    let _ = write.shutdown().await;
                }
            });
        }
    })
}

async fn connect(port: u16, name: &str) -> TlsStream<TcpStream> {
    let socket = TcpStream::connect(("127.0.0.1", port)).await;
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let connector = TlsConnector::from(client_config(&[]));
    let connected = connector.connect(name, socket.expect("the console")).await;
    connected.expect("a handshake")
}

async fn leaf(port: u16, name: &str) -> CertificateDer<'static> {
    let stream = connect(port, name).await;
    let chain = stream.get_ref().1.peer_certificates().expect("a chain");
    chain.first().expect("a leaf").clone()
}

#[tokio::test]
#[ignore = "slow tier"]
async fn renewal_keeps_connections_open() {
    let dir = TempDir::new();
    let Some(pebble) = Pebble::start(&dir, 12).await else {
        return;
    };

    let port = pebble.tls_port;
    let (fallback, fallback_leaf) = fallback();
    let manager = AcmeManager::new(pebble.options(&dir), fallback);
    let mut status = manager.status();
    let console = serve(port, manager.resolver()).await;
    assert_eq!(leaf(port, "a.kvorum.test").await, fallback_leaf);

    let task = tokio::spawn(manager.run());
    let first = wait_for(&mut status, |status| status.not_after.is_some()).await;
    let first_leaf = leaf(port, "a.kvorum.test").await;
    let issuer = crate::der::parsed(&first_leaf)
        .expect("a certificate")
        .issuer()
        .to_string();
    assert!(issuer.contains("Pebble"), "{issuer}");
    assert_eq!(leaf(port, "b.kvorum.test").await, first_leaf);
    assert_eq!(leaf(port, "own.kvorum.test").await, fallback_leaf);

    let mut browser = connect(port, "a.kvorum.test").await;
    let renewed = |status: &AcmeStatus| status.not_after > first.not_after;
    wait_for(&mut status, renewed).await;
    assert_ne!(leaf(port, "a.kvorum.test").await, first_leaf);

    browser.write_all(b"still here").await.expect("connected");
    let mut echo = [0; 10];
    browser.read_exact(&mut echo).await.expect("connected");
    assert_eq!(&echo, b"still here");

    task.abort();
    console.abort();

    // One file of each kind: the account was reused.
    secret_files::check_all(&dir.join("acme")).expect("for the owner only");
    let files = std::fs::read_dir(dir.join("acme")).expect("a directory");
    let mut names = Vec::new();
    for file in files {
        let path = file.expect("readable").path();
        let name = path
            .file_name()
            .expect("a name")
            .to_string_lossy()
            .into_owned();
        names.push(name.split('-').next().expect("a kind").to_owned());
        if name.starts_with("account") {
            std::fs::write(&path, "half a key").expect("written");
        }
    }

    names.sort();
    assert_eq!(names, ["account", "certificate", "next"]);

    // A corrupt account key is not replaced.
    let mut others = pebble.options(&dir);
    others.names.pop();
    let error = order_error(&others).await;
    assert!(
        error.contains("restore the file") && error.contains("rm /"),
        "{error}"
    );
}

#[tokio::test]
async fn validation_failure_includes_advice() {
    let dir = TempDir::new();
    let Some(pebble) = Pebble::start(&dir, 3600).await else {
        return;
    };

    let mut options = pebble.options(&dir);
    options.names.pop();

    // Nothing listens on the console's port.
    let closed = order_error(&options).await;
    assert!(
        closed.contains("port 443 of b.kvorum.test") && closed.contains("DNS"),
        "{closed}"
    );

    // The CA's reason for a rejection is passed on.
    options.cache_dir = dir.join("other");
    options.contacts = vec!["mailto:one@example.com, two@example.com".to_owned()];
    let rejected = order_error(&options).await;
    assert!(
        rejected.starts_with("the CA rejected the order: ") && !rejected.contains('{'),
        "{rejected}"
    );
}

#[tokio::test]
async fn crash_loop_orders_only_once() {
    let dir = TempDir::new();
    let Some(pebble) = Pebble::start(&dir, 3600).await else {
        return;
    };

    let mut options = pebble.options(&dir);
    options.retry_delay = RETRY_DELAY;
    let start = || AcmeManager::new(options.clone(), fallback().0);

    // The process is killed during its first order, and soon after each later start.
    let ordered = async {
        while pebble.orders() == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = start().run() => unreachable!("run never returns"),
        ordered = tokio::time::timeout(Duration::from_secs(60), ordered) => ordered.expect("an order"),
    }

    for _ in 1..50 {
        let manager = start();
        let status = manager.status();
        let run = tokio::time::timeout(Duration::from_millis(10), manager.run());
        run.await.expect_err("run never returns");
        assert!(!status.borrow().ordering);
    }

    assert_eq!(pebble.orders(), 1);
}
