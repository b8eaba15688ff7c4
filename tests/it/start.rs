//! Starts that must fail, and restarts that must find all data.

use std::{
    fs,
    os::unix::{fs::DirBuilderExt as _, net::UnixDatagram},
    path::{Path, PathBuf},
    time::Instant,
};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::{ServerOptions, TestDir};
use kvorum_tests::until::PATIENCE;

use crate::support::compare::{get, put, range};
use crate::support::rpc::Rpc;

async fn connect(url: &str) -> Rpc {
    Rpc::connect(url)
        .await
        .expect("a ready server accepts connections")
}

#[test]
fn a_second_process_on_one_directory_is_refused_with_the_pid_of_the_first() {
    let dir = TestDir::new("two-processes");
    let options = ServerOptions::new(&dir);
    let first = options.start();
    let (status, log) = options.start_refused();
    assert!(!status.success(), "{log}");
    assert!(log.contains(&first.pid().to_string()), "{log}");
}

#[tokio::test]
async fn a_restart_finds_keys_history_leases_and_identity() {
    let dir = TestDir::new("restart");
    let options = ServerOptions::new(&dir);
    let mut server = options.start();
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
    assert!(server.terminate().success(), "{}", server.log());

    let server = options.start();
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

/// Files below `dir` that hold these bytes.
fn files_with(dir: &Path, wanted: &[u8]) -> Vec<(PathBuf, usize)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("the data directory can be listed") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files_with(&path, wanted));
        } else if let Ok(bytes) = fs::read(&path) {
            let place = memchr::memmem::find(&bytes, wanted);
            found.extend(place.map(|place| (path, place)));
        }
    }

    found
}

#[tokio::test]
async fn a_damaged_byte_in_the_middle_of_the_log_is_refused_with_file_and_offset() {
    let dir = TestDir::new("damaged-log");
    let options = ServerOptions::new(&dir);
    let mut server = options.start();
    let rpc = connect(&server.url()).await;
    for number in 0..200 {
        rpc.call(put(&format!("damaged/{number:03}"), "value"))
            .await
            .expect("put");
    }

    server.kill();
    let holders = files_with(&options.data_dir, b"damaged/190");
    let log = holders
        .iter()
        .find(|(path, _)| path.extension().is_none_or(|end| end != "redb"));
    let (path, place) = log.expect("the log holds the last writes");
    let mut bytes = fs::read(path).expect("the log can be read");
    bytes[*place] ^= 1;
    fs::write(path, &bytes).expect("the log can be written");

    let (status, log) = options.start_refused();
    assert!(!status.success(), "{log}");
    let name = path
        .file_name()
        .expect("a file")
        .to_string_lossy()
        .into_owned();
    assert!(log.contains(&name), "names {name}: {log}");
    assert!(log.contains("at byte "), "names the offset: {log}");

    // With the byte mended everything is there: the refusal changed nothing.
    bytes[*place] ^= 1;
    fs::write(path, &bytes).expect("the log can be written");
    let server = options.start();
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
fn a_service_without_a_member_says_what_to_type_and_makes_nothing() {
    let dir = TestDir::new("no-member");
    let options = ServerOptions::new(&dir).flag("--existing");
    let (status, log) = options.start_refused();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(log.contains("run `kvorum init`"), "{log}");
    assert!(!options.data_dir.exists());

    // As `kvorum init` leaves it.
    fs::create_dir_all(&options.data_dir).expect("is writable");
    let pki = fs::DirBuilder::new()
        .mode(0o700)
        .create(options.data_dir.join("pki"));
    pki.expect("is writable");
    let mut server = options.start();
    assert!(server.terminate().success(), "{}", server.log());
}

#[test]
fn systemd_hears_that_the_member_serves_and_lives_and_reloads() {
    let dir = TestDir::new("systemd");
    let [path, config] = ["notify", "kvorum.toml"].map(|name| dir.path().join(name));
    let socket = UnixDatagram::bind(&path).expect("a short path");
    let timeout = socket.set_read_timeout(Some(PATIENCE));
    timeout.expect("is no zero");

    // In any order.
    let wait_for = |wanted: &[&str]| {
        let begin = Instant::now();
        let mut seen = String::new();
        while !wanted.iter().all(|wanted| seen.contains(wanted)) {
            assert!(begin.elapsed() < PATIENCE, "{wanted:?} after {seen}");
            let mut text = [0; 1024];
            let length = socket.recv(&mut text).expect("a message");
            seen.push_str(&String::from_utf8_lossy(&text[..length]));
        }
    };
    fs::write(&config, "log-level = \"info\"").expect("is writable");

    let mut options = ServerOptions::new(&dir).flag(format!("--config={}", config.display()));
    let variables = [
        format!("NOTIFY_SOCKET={}", path.display()),
        "WATCHDOG_USEC=2000000".into(),
    ];
    options.wrapper = ["env".to_owned()].into_iter().chain(variables).collect();

    let mut server = options.start();
    wait_for(&[
        "READY=1",
        "STATUS=leader, 1 of 1 voters connected",
        "WATCHDOG=1",
    ]);
    fs::write(&config, "log-level = \"warn\"").expect("is writable");
    server.signal("HUP");
    wait_for(&["RELOADING=1", "READY=1"]);
    assert!(server.terminate().success(), "{}", server.log());

    wait_for(&["STOPPING=1"]);
    let log = server.log();
    assert!(
        log.contains("starting") && !log.contains("stopping"),
        "{log}"
    );
}
