//! Connections without credentials must neither exhaust a member's memory nor lock anyone out.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_ports};
use kvorum_tests::until::{POLL_INTERVAL, until, within};

/// Much shorter than the timeouts after which a member closes an idle connection anyway.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

fn is_open(mut socket: &TcpStream) -> bool {
    socket.set_nonblocking(true).expect("valid");
    let read = socket.read(&mut [0]);
    read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Sends a request on a new connection, and returns the connection with the start of the response.
fn get(address: SocketAddr, path: &str) -> (TcpStream, String) {
    let mut socket = TcpStream::connect(address).expect("listening");
    socket
        .set_read_timeout(Some(RESPONSE_TIMEOUT))
        .expect("valid");
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n");
    socket.write_all(request.as_bytes()).expect("open");

    let mut status = [0; 12];
    socket.read_exact(&mut status).expect("a response");
    (socket, String::from_utf8_lossy(&status).into_owned())
}

#[tokio::test]
async fn unfinished_handshakes_are_limited_and_spare_clients() {
    let dir = TestDir::new("handshakes");
    // With 1,024 open files and many threads, the flood would reach the limit per address first.
    let member = Member::with_ca(&dir, "a").flag("--io-threads=2");
    // A quarter of the pool holds 598 handshakes.
    let member = member.flag("--memory-limit=288MiB").started();
    member.wait_for_ca();
    let files = member.admin_files();
    let status = kvorum_proto::etcdserverpb::StatusRequest {};
    let earlier = files.connect(member.address()).await.expect("connects");
    earlier.call(status).await.expect("served");

    let begin_handshake = |_| {
        let mut socket = TcpStream::connect(member.address()).expect("listening");
        socket.write_all(b"\x16\x03\x01\x3a\x98\x01").expect("open");
        socket
    };
    let started = Instant::now();
    let flood: Vec<TcpStream> = (0..700).map(begin_handshake).collect();

    // Connections are accepted in order, so the member has seen the entire flood once it has served this one.
    let later = files.connect(member.address()).await.expect("connects");
    later.call(status).await.expect("served");
    let open = flood.iter().filter(|socket| is_open(socket)).count();
    assert!(open <= 598, "{open} unfinished handshakes");
    let may_have_timed_out = started.elapsed() > RESPONSE_TIMEOUT;
    assert!(open > 580 || may_have_timed_out, "only {open} are left");
    earlier.call(status).await.expect("served");
}

#[test]
fn idle_connections_block_neither_probes_nor_the_console() {
    let dir = TestDir::new("idle-connections");
    let [metrics, console] = free_ports().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let _member = Member::with_ca(&dir, "a")
        .flag(format!("--listen-metrics-urls=http://{metrics}"))
        .flag(format!("--listen-console-url=http://{console}"))
        .flag("--console-allow-plaintext=true")
        .started();

    for (address, path) in [(metrics, "/livez"), (console, "/admin/v1/session")] {
        until(|| TcpStream::connect(address));
        let idle: Vec<(TcpStream, String)> = (0..200).map(|_| get(address, path)).collect();
        for (_, status) in &idle {
            assert_eq!(status, "HTTP/1.1 200", "{path}");
        }
    }
}

/// 64 I/O threads are the default on a host with 128 CPUs.
#[test]
fn connections_leave_file_descriptors_to_a_member_with_many_threads() {
    let dir = TestDir::new("open-files");
    let member = Member::plain(&dir)
        .flag("--io-threads=64")
        .under(["prlimit", "--nofile=512"])
        .started();

    let connect = |_| TcpStream::connect(member.address()).expect("listening");
    let flood: Vec<TcpStream> = (0..400).map(connect).collect();

    // A member that has run out of file descriptors cannot accept a connection, so it closes none either.
    let closed = within(RESPONSE_TIMEOUT, POLL_INTERVAL, || {
        flood.iter().find(|socket| !is_open(socket)).ok_or(())
    });
    assert!(closed.is_ok(), "the connection limit was not reached");
    assert_eq!(member.admin("GET /admin/v1/overview", None).status, 200);
}
