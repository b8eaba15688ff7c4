//! The packaged binary on hosts unlike the one that built it.
//!
//! `cargo xtask test --slow` builds it without optimization and names it in `KVORUM_TEST_BIN`; `cargo xtask machines`
//! names the binary of a real package. The development build is linked dynamically, so these tests do not apply to it.

use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::http;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, allow_downloads, free_port, kvorum_bin, lock_tool_dir};
use kvorum_tests::skip::{is_root_or_skip, program_or_skip, skip};
use kvorum_tests::until::until_async;

use crate::limits::memory_usage::status_bytes;
use crate::support::compare::put;
use crate::support::name_server::{NameServer, OtherFamily, SEARCH_DOMAIN};

/// Each of these makes glibc load a module from the host, and with it a second libc.
const NSS_CONFIGURATIONS: [&str; 3] = [
    "hosts: files myhostname dns",
    "hosts: files mdns4_minimal [NOTFOUND=return] dns",
    "hosts: files resolve [!UNAVAIL=return] dns",
];

#[tokio::test]
#[ignore = "slow tier"]
async fn forms_cluster_by_hostname_on_debian_11() {
    on_debian("bullseye").await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn forms_cluster_by_hostname_on_debian_13() {
    on_debian("trixie").await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn forms_cluster_by_hostname_without_libc() {
    if can_run() {
        let root = TestDir::new("packaged-empty");
        assert_forms_cluster(root.path()).await;
    }
}

#[test]
#[ignore = "slow tier"]
fn lacks_the_test_feature_level() {
    if is_packaged() {
        let dir = TestDir::new("packaged-levels");
        let binary = dir.path().join("kvorum");
        fs::copy(kvorum_bin(), &binary).expect("copy");
        fs::write(binary.with_extension("test-level"), "").expect("write");

        let mut describe = Command::new(binary);
        let output = describe.args(["upgrade", "--describe-binary"]).output();
        let build: serde_json::Value =
            serde_json::from_slice(&output.expect("starts").stdout).expect("JSON");
        assert_eq!(build["feature_level_max"], 5, "{build}");
    }
}

/// Address space that the allocator has reserved is unavailable for thread stacks under `ulimit -v`.
#[test]
#[ignore = "slow tier"]
fn reserves_little_address_space() {
    if is_packaged() {
        let dir = TestDir::new("packaged-address-space");
        let member = Member::plain(&dir).flag("--io-threads=2").started();
        let reserved = status_bytes(member.process().pid(), "VmSize");
        assert!(reserved < 256 << 20, "{reserved} bytes");
    }
}

async fn on_debian(release: &str) {
    let Some(template) = can_run().then(|| debian_root(release)).flatten() else {
        return;
    };

    for hosts_line in NSS_CONFIGURATIONS {
        println!("{hosts_line}");
        let root = TestDir::new("packaged-debian");
        let copied = Command::new("cp")
            .arg("-aT")
            .arg(&template)
            .arg(root.path())
            .status();
        assert!(copied.expect("cp starts").success());

        fs::write(
            root.path().join("etc/nsswitch.conf"),
            format!("{hosts_line}\n"),
        )
        .expect("writable");

        assert_forms_cluster(root.path()).await;
    }
}

/// The development build reads these files from the repository instead.
#[test]
#[ignore = "slow tier"]
fn embeds_console_and_manual() {
    if !is_packaged() {
        return;
    }

    let dir = TestDir::new("embedded-files");
    let member = Member::plain(&dir).started();
    let url = member.console_url();
    let get = |path: &str, headers: &[&str]| {
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        let stream = TcpStream::connect(address).expect("the console listens");
        let response =
            http::request(stream, &format!("GET {path}"), headers, "").expect("a response");
        assert_eq!(response.status, 200, "{path}");
        response
    };

    assert!(
        get("/", &[]).text.contains("/boot-"),
        "the console is missing"
    );
    let manual = get("/manual/install", &["Accept-Encoding: br"]).head;
    assert!(
        manual.to_lowercase().contains("content-encoding: br"),
        "{manual}"
    );
}

/// Returns `false`, after reporting a skip, if the binary under test is the development build.
fn is_packaged() -> bool {
    let is_packaged = std::env::var_os("KVORUM_TEST_BIN").is_some();
    if !is_packaged {
        skip("packaged binary", "`cargo xtask test --slow` builds it");
    }
    is_packaged
}

/// Returns `false`, after reporting a skip, if no cluster can run in another root directory here.
fn can_run() -> bool {
    // Only root can change the root directory and serve DNS.
    is_root_or_skip() && is_packaged() && program_or_skip("strace").is_some()
}

/// Returns a directory with the C library and the NSS modules of a Debian release. Returns `None` after a skip.
fn debian_root(release: &str) -> Option<PathBuf> {
    let mut mmdebstrap = Command::new(program_or_skip("mmdebstrap")?);
    let (dir, _lock) = lock_tool_dir(&format!("debian-{release}"));
    let root = dir.join("root");
    if root.exists() {
        return Some(root);
    }

    let staging = TestDir::new("debian-download");
    let unpacked = staging.path().join("root");
    mmdebstrap
        .args(["--variant=extract", release])
        // The security archive drops the packages of a release when its support ends.
        .arg(format!("--aptopt=APT::Default-Release {release}"))
        .arg("--include=libc6,libnss-myhostname,libnss-mdns,libnss-resolve")
        .arg(&unpacked);

    let output = allow_downloads(&mut mmdebstrap)
        .output()
        .expect("mmdebstrap starts");
    if !output.status.success() {
        println!("{}", String::from_utf8_lossy(&output.stderr));
        skip(
            &format!("Debian {release}"),
            "failed to download its packages",
        );
        return None;
    }

    fs::rename(unpacked, &root).expect("both are below target/");
    Some(root)
}

/// Runs three members in `root`, whose peer URLs resolve in three ways, and moves one to another address.
async fn assert_forms_cluster(root: &Path) {
    let dns = NameServer::start(OtherFamily::Fails);
    dns.set("b", Ipv4Addr::new(127, 0, 0, 3).into());
    dns.set("c", Ipv6Addr::LOCALHOST.into());

    let resolv_conf = format!("nameserver {}\nsearch {SEARCH_DOMAIN}\n", dns.address);
    fs::create_dir_all(root.join("etc")).expect("writable");
    fs::write(root.join("etc/resolv.conf"), resolv_conf).expect("writable");
    fs::write(root.join("etc/hosts"), "127.0.0.2 a\n").expect("writable");
    fs::create_dir_all(root.join("usr/bin")).expect("writable");
    fs::copy(kvorum_bin(), root.join("usr/bin/kvorum")).expect("writable");

    let peer_port = free_port();
    let hosts = [("a", "127.0.0.2"), ("b", "127.0.0.3"), ("c", "[::1]")];
    let dir = TestDir::new("packaged-members");
    let [mut a, mut b, mut c] =
        hosts.map(|(name, ip)| spawn_in_root(&dir, root, name, ip, peer_port));
    for member in [&a, &b, &c] {
        write_through(member).await;
    }

    // Without a, a quorum needs c to find b at its new address, although c has resolved the old one before.
    a.kill();
    b.kill();
    dns.set("b", Ipv4Addr::new(127, 0, 0, 4).into());

    b.spawn_with([format!("--listen-peer-urls=http://127.0.0.4:{peer_port}")]);
    write_through(&c).await;

    b.kill();
    c.kill();
    for name in ["a", "b", "c"] {
        assert_no_shared_object(&trace_path(root, name));
    }
}

async fn write_through(member: &Member) {
    member.wait_ready();
    let rpc = member.rpc().await;
    until_async(async || rpc.call(put("key", "value")).await).await;
}

fn assert_no_shared_object(trace: &Path) {
    let trace = fs::read_to_string(trace).expect("strace wrote it");

    // `chroot` runs first, and loads its own libraries.
    let (_, own) = trace
        .split_once("execve(\"/usr/bin/kvorum\"")
        .expect("the binary was started");
    assert!(
        own.contains("/etc/hosts"),
        "the trace shows no name lookup:\n{own}"
    );

    let libraries: Vec<_> = own
        .lines()
        .filter(|line| line.contains(".so.") || line.contains(".so\""))
        .collect();
    assert!(libraries.is_empty(), "{}", libraries.join("\n"));
}

fn trace_path(root: &Path, name: &str) -> PathBuf {
    root.join(format!("{name}.trace"))
}

/// Starts one of the members `a`, `b` and `c` under strace, with `root` as its root directory.
fn spawn_in_root(dir: &TestDir, root: &Path, name: &str, ip: &str, peer_port: u16) -> Member {
    let peer_url = |host: &str| format!("http://{host}:{peer_port}");
    let members = ["a", "b", "c"].map(|name| format!("{name}={}", peer_url(name)));
    let trace = format!("--output={}", trace_path(root, name).display());

    let mut member = Member::etcd(Path::new("/usr/bin/kvorum"), dir)
        .named(name)
        .in_dir(format!("/{name}"))
        .under([
            "strace",
            "-f",
            "--seccomp-bpf",
            "--trace=%file",
            &trace,
            "chroot",
            &root.to_string_lossy(),
        ])
        .flags(["--listen-peer-urls", &peer_url(ip)])
        .flags(["--initial-advertise-peer-urls", &peer_url(name)])
        .flags(["--initial-cluster", &members.join(",")]);
    member.program.push("etcd".to_owned());
    member.spawn();
    member
}
