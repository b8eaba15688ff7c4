//! A real kube-apiserver, which reads `ca.crt` only at its start, through a root rotation and a rolling restart.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::process::{Process, TestDir, free_port};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::{until, within};

const TOKEN: &str = "token-of-the-test";
/// Much longer than the start of kube-apiserver, and than the lifetime of the certificates that a rotation waits for.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

fn start_apiserver(
    program: &Path,
    dir: &Path,
    port: u16,
    etcd: &[String],
    files: &Files,
) -> Process {
    // Any key pair can sign the tokens of service accounts.
    fs::copy(&files.key, dir.join("accounts.key")).expect("copied");
    fs::copy(&files.cert, dir.join("accounts.crt")).expect("copied");
    let tokens = format!("{TOKEN},admin,1,system:masters\n");
    fs::write(dir.join("tokens.csv"), tokens).expect("written");

    let mut command = Command::new(program);
    command.current_dir(dir).args([
        &format!("--etcd-servers={}", etcd.join(",")),
        &format!("--etcd-cafile={}", files.roots.display()),
        &format!("--etcd-certfile={}", files.cert.display()),
        &format!("--etcd-keyfile={}", files.key.display()),
        &format!("--secure-port={port}"),
        "--etcd-compaction-interval=0",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--cert-dir=serving",
        "--token-auth-file=tokens.csv",
        "--service-cluster-ip-range=10.96.0.0/24",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=accounts.crt",
        "--service-account-signing-key-file=accounts.key",
    ]);
    Process::spawn(command, "kube-apiserver")
}

/// Sends a GET request, or a POST request if there is a body.
fn request(port: u16, path: &str, body: Option<&str>) -> Result<String, String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail-with-body", "--insecure"])
        .args(["--max-time", "60", "--oauth2-bearer", TOKEN])
        .arg(format!("https://127.0.0.1:{port}{path}"));
    if let Some(body) = body {
        curl.args(["--header", "content-type: application/json", "--data", body]);
    }
    succeeded(&output(&mut curl))
}

/// Creates objects until `should_stop` is set. Returns the errors.
fn write(port: u16, written: &AtomicU64, should_stop: &AtomicBool) -> Vec<String> {
    let mut errors = Vec::new();
    while !should_stop.load(Ordering::Relaxed) {
        let body = r#"{"metadata":{"generateName":"load-"}}"#;
        match request(port, "/api/v1/namespaces/default/configmaps", Some(body)) {
            Ok(_) => drop(written.fetch_add(1, Ordering::Relaxed)),
            Err(error) => errors.push(error),
        }
        // Limits the load.
        std::thread::sleep(Duration::from_millis(100));
    }
    errors
}

#[test]
#[ignore = "slow tier"]
fn apiserver_runs_through_rotation_and_rolling_restart() {
    let (Some(program), Some(_)) = (program_or_skip("kube-apiserver"), program_or_skip("curl"))
    else {
        return;
    };

    // The rotation ends by itself once the old certificates have expired, which by default takes days.
    let dir = TestDir::new("kube-apiserver");
    let mut cluster = Cluster::with_ca(&dir, 3, &["--client-cert-ttl=90s"]);
    let files = cluster.members[0].issue(
        &dir.path().join("etcd"),
        "apiserver",
        &["--managed", "--prefix=/registry/"],
    );
    let loaded = certificates(&files.roots);
    let urls: Vec<String> = cluster.members.iter().map(|member| member.url()).collect();
    let port = free_port();
    let _apiserver = start_apiserver(&program, dir.path(), port, &urls, &files);
    for path in ["/readyz", "/api/v1/namespaces/default"] {
        within(TIMEOUT, POLL_INTERVAL, || request(port, path, None)).expect(path);
    }

    let written = Arc::new(AtomicU64::new(0));
    let should_stop = Arc::new(AtomicBool::new(false));
    let shared = (Arc::clone(&written), Arc::clone(&should_stop));
    let writer = std::thread::spawn(move || write(port, &shared.0, &shared.1));
    let wait_for_writes = || {
        let before = written.load(Ordering::Relaxed);
        until(|| {
            let has_written = written.load(Ordering::Relaxed) >= before + 10;
            has_written
                .then_some(())
                .ok_or("kube-apiserver cannot write")
        });
    };

    cluster.members[0].run_ok(&["ca", "rotate"]);
    let rotated = within(TIMEOUT, POLL_INTERVAL, || {
        let roots = certificates(&files.roots);
        let is_replaced = roots.len() == 1 && roots != loaded;
        is_replaced.then_some(()).ok_or(roots.len())
    });
    rotated.expect("the rotation ends by itself");

    // Afterward, all connections of kube-apiserver are new.
    for index in 0..cluster.members.len() {
        cluster.stop(index);
        cluster.restart(index);
        wait_for_writes();
    }

    should_stop.store(true, Ordering::Relaxed);
    let errors = writer.join().expect("no panic");
    let written = written.load(Ordering::Relaxed);
    println!("kube-apiserver: {written} writes, {} failed", errors.len());
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    until(|| request(port, "/readyz", None));
}
