//! Startup: starts that must fail, restarts that must recover all data, and systemd notifications.

use std::{
    fs,
    net::TcpListener,
    os::fd::AsRawFd as _,
    os::unix::{
        fs::{DirBuilderExt as _, MetadataExt as _},
        net::UnixDatagram,
    },
    path::{Path, PathBuf},
    time::Instant,
};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::text;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::network::{Network, address};
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::skip::is_root_or_skip;
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use rustix::process::Signal;

use crate::support::compare::{get, put, range};

async fn connect(url: &str) -> Rpc {
    Rpc::connect(url)
        .await
        .expect("a ready server accepts connections")
}

#[test]
fn rejects_locked_data_dir_with_owner_pid() {
    let dir = TestDir::new("two-processes");
    let first = Member::plain(&dir).started();
    let (status, log) = Member::plain(&dir).start_failing();
    assert!(!status.success(), "{log}");
    assert!(log.contains(&first.process().pid().to_string()), "{log}");
}

#[tokio::test]
async fn restart_preserves_state() {
    let dir = TestDir::new("restart");
    let mut server = Member::plain(&dir).started();
    let rpc = connect(&server.url()).await;
    let before = rpc
        .call(put("k", "old"))
        .await
        .expect("put")
        .header
        .expect("header");

    let lease = rpc
        .call(pb::LeaseGrantRequest { ttl: 1000, id: 77 })
        .await
        .expect("grant");
    let leased = pb::PutRequest {
        lease: lease.id,
        ..put("k", "new")
    };
    rpc.call(leased).await.expect("put");
    server.stop();

    server.start();
    let rpc = connect(&server.url()).await;
    let now = rpc.call(get("k")).await.expect("range");
    let header = now.header.expect("header");
    assert_eq!(
        (header.cluster_id, header.member_id),
        (before.cluster_id, before.member_id)
    );
    assert_eq!(header.revision, before.revision + 1);
    assert_eq!(
        (now.kvs[0].value.as_ref(), now.kvs[0].lease),
        (&b"new"[..], 77)
    );

    let old = pb::RangeRequest {
        revision: before.revision,
        ..get("k")
    };
    assert_eq!(rpc.call(old).await.expect("history").kvs[0].value, "old");

    let left = rpc
        .call(pb::LeaseTimeToLiveRequest { id: 77, keys: true })
        .await
        .expect("lease");
    assert_eq!((left.granted_ttl, left.keys.len()), (1000, 1));
    assert!((900..=1001).contains(&left.ttl), "{}", left.ttl);
}

/// Returns the files below `dir` that contain `needle`, with the offsets.
fn files_with(dir: &Path, needle: &[u8]) -> Vec<(PathBuf, usize)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("the data directory can be listed") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files_with(&path, needle));
        } else if let Ok(bytes) = fs::read(&path) {
            let offset = memchr::memmem::find(&bytes, needle);
            found.extend(offset.map(|offset| (path, offset)));
        }
    }

    found
}

#[tokio::test]
async fn reports_log_corruption_with_file_and_offset() {
    let dir = TestDir::new("damaged-log");
    let mut server = Member::plain(&dir).started();
    let rpc = connect(&server.url()).await;
    for number in 0..200 {
        rpc.call(put(&format!("damaged/{number:03}"), "value"))
            .await
            .expect("put");
    }

    server.kill();
    let matches = files_with(&server.data_dir, b"damaged/190");
    let log = matches
        .iter()
        .find(|(path, _)| path.extension().is_none_or(|extension| extension != "redb"));
    let (path, offset) = log.expect("the log holds the last writes");
    let mut bytes = fs::read(path).expect("the log can be read");
    bytes[*offset] ^= 1;
    fs::write(path, &bytes).expect("the log can be written");

    let (status, log) = server.start_failing();
    assert!(!status.success(), "{log}");
    let name = path
        .file_name()
        .expect("a file")
        .to_string_lossy()
        .into_owned();
    assert!(log.contains(&name), "file name {name} is missing: {log}");
    assert!(log.contains("at byte "), "the offset is missing: {log}");

    // After the byte is repaired, all data is there: the failed start changed nothing.
    bytes[*offset] ^= 1;
    fs::write(path, &bytes).expect("the log can be written");
    server.start();
    let rpc = connect(&server.url()).await;
    assert_eq!(
        rpc.call(range("damaged/", "damaged0"))
            .await
            .expect("range")
            .count,
        200
    );
}

#[test]
fn existing_flag_requires_initialized_data_dir() {
    let dir = TestDir::new("no-member");
    let mut server = Member::plain(&dir).flag("--existing");
    let (status, log) = server.start_failing();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(log.contains("run `kvorum init`"), "{log}");
    assert!(!server.data_dir.exists());

    // Create the directories as `kvorum init` does.
    fs::create_dir_all(&server.data_dir).expect("writable");
    let pki = fs::DirBuilder::new()
        .mode(0o700)
        .create(server.data_dir.join("pki"));
    pki.expect("writable");
    server.start();
    server.stop();
}

/// Returns the path of a socket in `dir`, and a function that waits for all of the given notifications, in any order.
fn listen_as_systemd(dir: &TestDir) -> (PathBuf, impl Fn(&[&str])) {
    // The path of a socket is limited to 107 bytes, which the path of a checkout may exceed.
    let directory = fs::File::open(dir.path()).expect("the directory exists");
    let (pid, fd) = (std::process::id(), directory.as_raw_fd());
    let path = PathBuf::from(format!("/proc/{pid}/fd/{fd}/notify"));

    let socket = UnixDatagram::bind(&path).expect("a short path");
    let timeout = socket.set_read_timeout(Some(WAIT_TIMEOUT));
    timeout.expect("the timeout is nonzero");

    let wait_for = move |expected: &[&str]| {
        let _keeps_path_valid = &directory;
        let started = Instant::now();
        let mut seen = String::new();
        while !expected.iter().all(|expected| seen.contains(expected)) {
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "{expected:?} after {seen}"
            );
            let mut text = [0; 1024];
            let length = socket.recv(&mut text).expect("a message");
            seen.push_str(&String::from_utf8_lossy(&text[..length]));
        }
    };
    (path, wait_for)
}

#[test]
fn unit_becomes_ready_without_quorum() {
    let dir = TestDir::new("no-quorum");
    let (path, wait_for) = listen_as_systemd(&dir);

    let mut cluster = Cluster::fixed((0..3).map(|_| Member::plain(&dir)));
    let member = &mut cluster.members[0];
    member.wrapper = vec![
        "env".to_owned(),
        format!("NOTIFY_SOCKET={}", path.display()),
    ];
    member.spawn_with(["--heartbeat-interval=10ms", "--election-timeout=100ms"]);

    wait_for(&["READY=1", "STATUS=no leader until 2 voters are online"]);
    assert!(!member.log().contains("ready to serve"));
}

#[test]
fn unit_becomes_ready_with_the_files_of_its_applications() {
    if !is_root_or_skip() {
        return;
    }
    let dir = TestDir::new("ready-with-files");
    let (path, wait_for) = listen_as_systemd(&dir);

    // A group that does not exist is only a warning.
    let config = dir.path().join("kvorum.toml");
    let tables = [("till", "no-such-group"), ("shop", "4242")].map(|(name, group)| {
        let files = dir.path().join(name);
        format!(
            "[applications.{name}]\nprefix = '/'\ncertificate-dir = {files:?}\ngroup = {group:?}\n"
        )
    });
    fs::write(&config, tables.concat()).expect("writable");

    let mut member = Member::with_ca(&dir, "a")
        .flag(format!("--config={}", config.display()))
        .under(["env", &format!("NOTIFY_SOCKET={}", path.display())]);
    member.spawn();
    wait_for(&["READY=1"]);

    let metadata = |file: &str| fs::metadata(dir.path().join(file)).expect(file);
    for file in ["till/till.crt", "shop/shop.crt", "shop/ca.crt"] {
        assert!(metadata(file).len() > 0, "{file}");
    }
    let key = metadata("shop/shop.key");
    assert_eq!((key.gid(), key.mode() & 0o777), (4242, 0o640));
}

#[test]
fn notifies_systemd() {
    let dir = TestDir::new("systemd");
    let config = dir.path().join("kvorum.toml");
    let (path, wait_for) = listen_as_systemd(&dir);
    fs::write(&config, "log-level = \"info\"").expect("writable");

    let mut server = Member::plain(&dir).flag(format!("--config={}", config.display()));
    let variables = [
        format!("NOTIFY_SOCKET={}", path.display()),
        "WATCHDOG_USEC=2000000".into(),
    ];
    server.wrapper = ["env".to_owned()].into_iter().chain(variables).collect();

    server.start();
    wait_for(&[
        "READY=1",
        "STATUS=leader, 1 of 1 voters online",
        "WATCHDOG=1",
    ]);
    fs::write(&config, "log-level = \"warn\"").expect("writable");
    server.process().signal(Signal::HUP);
    wait_for(&["RELOADING=1", "READY=1"]);
    server.stop();

    wait_for(&["STOPPING=1"]);
    let log = server.log();
    assert!(
        log.contains("starting") && !log.contains("stopping"),
        "{log}"
    );
}

#[test]
fn service_waits_for_its_address() {
    let Some(network) = Network::with_hosts(1) else {
        return;
    };
    let dir = TestDir::new("no-address");

    for advertise in [address(1), "auto".to_owned()] {
        network.configure(1, "addr flush dev eth0");
        let mut member = Member::on_host(&dir, &advertise, network.host(1))
            .flags(["--advertise", &advertise])
            .under(["env", "NOTIFY_SOCKET=/dev/null"]);
        member.spawn();
        member.wait_log(|line| {
            line.contains("waiting for the network") || line.contains("failed to select an address")
        });

        network.set_address(1, &address(1));
        member.wait_ready();
    }
}

#[test]
fn invalid_settings_are_reported_and_forbid_a_restart() {
    let dir = TestDir::new("misspelled");
    let config = dir.path().join("kvorum.toml");
    let (path, wait_for) = listen_as_systemd(&dir);
    fs::write(&config, "").expect("writable");
    let member = Member::plain(&dir)
        .flag(format!("--config={}", config.display()))
        .under(["env", &format!("NOTIFY_SOCKET={}", path.display())])
        .started();
    let can_restart = ["member", "can-restart", "--allow-downtime"];
    member.run_ok(&can_restart);

    fs::write(&config, "\nlog-levl = 'warn'").expect("writable");
    let verdict = member.run_cli(&can_restart);
    assert_eq!(verdict.status.code(), Some(1));
    assert!(text(&verdict).contains("line 2"), "{verdict:?}");

    member.process().signal(Signal::HUP);
    wait_for(&["voters online; failing check "]);
}

#[test]
fn service_fails_once_for_invalid_settings_and_then_waits() {
    let dir = TestDir::new("corrected");
    let config = dir.path().join("kvorum.toml");
    let (path, wait_for) = listen_as_systemd(&dir);
    fs::write(&config, "log-levl = 'info'").expect("writable");
    let marker = dir.path().join("invalid");
    let mut member = Member::plain(&dir)
        .flag(format!("--config={}", config.display()))
        .under([
            "env",
            &format!("NOTIFY_SOCKET={}", path.display()),
            &format!("_KVORUM_INVALID_START_FILE={}", marker.display()),
        ]);

    let (status, log) = member.start_failing();
    assert_eq!(status.code(), Some(2), "{log}");

    member.spawn();
    wait_for(&["STATUS=the settings are invalid"]);
    fs::write(&config, "log-level = 'info'").expect("writable");
    member.wait_ready();
}

#[test]
fn member_serves_without_its_console_and_metrics() {
    let dir = TestDir::new("console-taken");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("is bound");

    // No host has an address of this network, which is reserved for documentation.
    let mut member = Member::with_ca(&dir, "a");
    member.set_flags([
        format!("--listen-console-url=https://{address}"),
        "--listen-metrics-urls=https://192.0.2.77:2381".to_owned(),
    ]);
    member.start();

    member.run_ok(&["put", "k", "v"]);
    until(|| {
        let status = text(&member.run_cli(&["status"]));
        status
            .contains("Port unavailable")
            .then_some(())
            .ok_or(status)
    });
}

#[test]
fn closed_stderr_keeps_the_exit_code() {
    let dir = TestDir::new("closed-stderr");
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);

    let status = Member::plain(&dir).cli(&["status"]).stderr(writer).status();
    assert_eq!(status.expect("the binary starts").code(), Some(7));
}
