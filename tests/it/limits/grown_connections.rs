//! What a connection keeps after large headers or a burst of calls counts toward the memory limit.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{WAIT_TIMEOUT, until};

use super::memory_usage::{FIXED_THREADS, has_peak_or_skip, peak_bytes};

const LIMIT_MIB: u64 = 64;
/// More than the limit has room for, and fewer than the usual limit on open files.
const CONNECTIONS: usize = 500;
const BURST_CALLS: u32 = 300;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("small").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn http2(frames: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let start = [preface, frame(SETTINGS, 0, 0, &[])];
    start.into_iter().chain(frames).flatten().collect()
}

/// Returns the frames of a linearizable read of one key.
fn get(stream: u32) -> Vec<u8> {
    let head = b"\x83\x86\x04\x16/etcdserverpb.KV/Range\x01\x01x\x0f\x10\x10application/grpc";
    let head = frame(HEADERS, END_HEADERS, stream, head);
    [
        head,
        frame(DATA, END_STREAM, stream, b"\0\0\0\0\x03\n\x01k"),
    ]
    .concat()
}

/// Reads until `calls` have ended, or the member ends the connection. Returns how many have ended.
fn read_responses(socket: &mut TcpStream, calls: u32) -> io::Result<u32> {
    let mut ended = 0;
    while ended < calls {
        let mut head = [0; 9];
        socket.read_exact(&mut head)?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        socket.read_exact(&mut vec![0; length as usize])?;

        match head[3] {
            HEADERS if head[4] & END_STREAM != 0 => ended += 1,
            RESET | GOAWAY => break,
            _ => {}
        }
    }
    Ok(ended)
}

/// Opens many connections, sends `request` on each, and keeps those for which `finish` succeeds.
fn stays_within_the_limit(request: &[u8], finish: impl Fn(&mut TcpStream) -> io::Result<()>) {
    let dir = TestDir::new("grown-connections");
    let limit = format!("--memory-limit={LIMIT_MIB}MiB");
    let member = Member::plain(&dir).flags([&limit, FIXED_THREADS]).started();

    let open = |_| -> io::Result<TcpStream> {
        let mut socket = TcpStream::connect(member.address())?;
        socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
        socket.write_all(request)?;
        finish(&mut socket).map(|()| socket)
    };
    let flood = Vec::from_iter((0..CONNECTIONS).flat_map(open));
    assert!(flood.len() > 30, "{} connections", flood.len());

    // The member reads its connections in turn, so it has then seen what the others have sent.
    drop(until(|| {
        let mut socket = TcpStream::connect(member.address())?;
        socket.write_all(b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n")?;
        socket.read_exact(&mut [0]).map(|()| socket)
    }));
    if has_peak_or_skip() {
        let mib = peak_bytes(&member) >> 20;
        assert!(mib < LIMIT_MIB, "{mib} MiB");
    }
}

#[test]
#[ignore = "slow tier: long"]
fn unfinished_headers_stay_within_the_limit() {
    let http1 = format!("POST /v3/kv/range HTTP/1.1\r\nx: {}", "a".repeat(60_000));

    // A header whose value has 61,566 bytes.
    let long_value = http2([
        frame(HEADERS, 0, 1, b"\x00\x01x\x7f\xff\xdf\x03"),
        frame(CONTINUATION, 0, 1, &[b'a'; 16_000]).repeat(3),
    ]);

    // One header enters the table, and each further byte repeats it.
    let repeated = [b"\x40\x01x\x01y".as_slice(), &[0xbe; 1800]].concat();
    let many_values = http2([frame(HEADERS, 0, 1, &repeated)]);

    for request in [http1.into_bytes(), long_value, many_values] {
        stays_within_the_limit(&request, |_| Ok(()));
    }
}

#[test]
#[ignore = "slow tier"]
fn idle_connections_stay_within_the_limit_after_bursts() {
    let request = http2((0..BURST_CALLS).map(|call| get(1 + 2 * call)));

    stays_within_the_limit(&request, |socket| {
        let is_served = read_responses(socket, BURST_CALLS)? == BURST_CALLS;
        is_served.then_some(()).ok_or(io::ErrorKind::Other.into())
    });
}
