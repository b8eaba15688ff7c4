//! Hostile connections must gain nothing, hold no resources for long, and not lock members out.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use kvorum_core::replica::PeerChannel;
use kvorum_test_support::seeded_rng;

use super::super::PeerEvent;
use super::harness::{FaultyProxy, TIMEOUT, TestMemberConfig, eventually};
use super::number_of;

fn connect(to: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(to).expect("listening");
    socket.set_read_timeout(Some(TIMEOUT)).expect("valid");
    socket
}

/// Sends `bytes` and reads until the member closes the connection. Returns the response and the elapsed time.
fn closed_after(to: SocketAddr, bytes: &[u8]) -> (Vec<u8>, Duration) {
    let start = Instant::now();
    let mut socket = connect(to);

    // It may be closed before everything was written.
    let _ = socket.write_all(bytes);
    let mut response = Vec::new();
    match socket.read_to_end(&mut response) {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        Err(error) => panic!("the connection stays open: {error}"),
    }

    (response, start.elapsed())
}

/// Returns what member 1 sends to member 2 on an append stream with five messages.
fn recorded() -> Vec<u8> {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let proxy = FaultyProxy::new(two.address);
    one.set_members(&[(2, proxy.url())]);

    let mut next = 0;
    one.send_until_received(&two, PeerChannel::Append, &mut next);
    for number in 100..105 {
        one.send(2, PeerChannel::Append, number, 50);
    }

    while two.wait_number() != 104 {}
    let is_append = |bytes: &Vec<u8>| bytes.windows(50).any(|part| part == [7; 50]);
    proxy
        .passed()
        .into_iter()
        .find(is_append)
        .expect("recorded")
}

#[test]
fn closes_non_http2_connections_immediately() {
    let one = TestMemberConfig::new(1).start();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    for bytes in [
        b"GET /members HTTP/1.1\r\n\r\n".as_slice(),
        b"PUT /members HTTP/1.1\r\n\r\n",
        &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01],
        &[preface.as_slice(), &[0xff; 100]].concat(),
        &[preface.as_slice(), b"\0\0\x04\x08\0\0\0\0\0\0\0\0\0"].concat(),
    ] {
        // A stall of the host may delay one attempt, but a member that waits for the deadline delays all of them.
        let limit = one.peers.state.handshake_timeout();
        eventually("it is closed before the deadline", || {
            closed_after(one.address, bytes).1 < limit
        });
    }

    assert!(one.take_events().is_empty());
}

#[test]
fn corrupt_streams_close_without_bogus_messages() {
    let valid = recorded();
    let two = TestMemberConfig::new(2).start();
    let mut rng = seeded_rng();

    let mut sockets = Vec::new();
    for round in 0..200 {
        let mut bytes = valid.clone();
        match round % 4 {
            0 => bytes.truncate(rng.usize(..valid.len())),
            1 => bytes[rng.usize(..valid.len())] ^= 1 << rng.usize(..8),
            2 => drop(
                bytes
                    .drain(rng.usize(..valid.len())..)
                    .take(rng.usize(..20))
                    .count(),
            ),
            _ => bytes.extend_from_within(rng.usize(..valid.len())..),
        }

        let mut socket = connect(two.address);
        // It may be closed before everything was written.
        let _ = socket.write_all(&bytes);
        sockets.push(socket);
    }

    for mut socket in sockets {
        let read = socket.read_to_end(&mut Vec::new());
        let is_open = read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
        assert!(!is_open, "the connection stays open");
    }

    for event in two.take_events() {
        // Without TLS, a flipped bit may also change the ID of the sender.
        if let PeerEvent::Message { message, .. } = event {
            let number = number_of(&message);
            assert!(number < 105, "{number}");
        }
    }

    let one = TestMemberConfig::new(1).start();
    one.set_members(&[(2, two.url())]);
    one.send_until_received(&two, PeerChannel::Append, &mut 1000);
}

#[test]
fn idle_and_slow_handshakes_time_out() {
    let one = TestMemberConfig::new(1).start();
    let deadline = one.peers.state.handshake_timeout();
    let (_, elapsed) = closed_after(one.address, b"");
    assert!(elapsed >= deadline / 2, "{elapsed:?}");

    let mut socket = connect(one.address);
    let start = Instant::now();
    for byte in b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" {
        if socket.write_all(&[*byte]).is_err() {
            break;
        }
        std::thread::sleep(deadline / 20);
    }

    let _ = socket.read_to_end(&mut Vec::new());
    assert!(start.elapsed() >= deadline / 2);
}

#[test]
fn connection_flood_does_not_block_members() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let flood: Vec<_> = (0..300).map(|_| connect(one.address)).collect();
    two.set_members(&[(1, one.url())]);
    two.wait_connected(1);
    let mut next = 0;
    two.send_until_received(&one, PeerChannel::Append, &mut next);
    drop(flood);
}

#[test]
fn partial_message_times_out() {
    let valid = recorded();
    let two = TestMemberConfig::new(2).start();

    // A data frame with the beginning of a message of 70 MiB.
    let frame = b"\0\0\x05\0\0\0\0\0\x01\0\x04\x60\0\0";
    let address = two.address;
    std::thread::scope(|scope| {
        let partial = scope.spawn(|| closed_after(address, &[&valid[..], frame].concat()));
        // Each call takes about twice the idle timeout, regardless of the load on the host.
        closed_after(address, b"");
        closed_after(address, b"");
        assert!(partial.is_finished(), "the connection is still open");
    });
    eventually("its messages have arrived", || two.wait_number() == 104);
}
