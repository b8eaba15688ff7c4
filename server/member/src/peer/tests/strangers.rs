//! Hostile connections: they get nothing, keep nothing for long, and keep no member out.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use kvorum_core::replica::PeerChannel;

use super::super::PeerEvent;
use super::number_of;
use super::rig::{FaultyProxy, SOON, TestMemberConfig, eventually};

fn connect(to: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(to).expect("listening");
    socket.set_read_timeout(Some(SOON)).expect("valid");
    socket
}

/// Sends this and reads until the member closes the connection. Returns what it sent, and the time.
fn closed_after(to: SocketAddr, bytes: &[u8]) -> (Vec<u8>, Duration) {
    let begin = Instant::now();
    let mut socket = connect(to);

    // It may be closed before everything was written.
    let _ = socket.write_all(bytes);
    let mut response = Vec::new();
    match socket.read_to_end(&mut response) {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        Err(error) => panic!("the connection stays open: {error}"),
    }

    (response, begin.elapsed())
}

/// Returns what member 1 sends to member 2 on an append stream with five messages.
fn recorded() -> Vec<u8> {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    let proxy = FaultyProxy::before(two.address);
    one.knows(&[(2, proxy.url())]);

    let mut next = 0;
    one.send_until_heard(&two, PeerChannel::Append, &mut next);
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
fn anything_but_http_2_is_cut_off_at_once() {
    let one = TestMemberConfig::of(1).live();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    for bytes in [
        b"GET /members HTTP/1.1\r\n\r\n".as_slice(),
        b"PUT /members HTTP/1.1\r\n\r\n",
        &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01],
        &[preface.as_slice(), &[0xff; 100]].concat(),
        &[preface.as_slice(), b"\0\0\x04\x08\0\0\0\0\0\0\0\0\0"].concat(),
    ] {
        // A stall of the host may delay one attempt, but a member that waits for the deadline delays all of them.
        let limit = one.peers.state.handshake_limit();
        eventually("it is closed before the deadline", || {
            closed_after(one.address, bytes).1 < limit
        });
    }

    assert!(one.told().is_empty());
}

#[test]
fn damaged_streams_end_and_bring_nothing_that_was_not_sent() {
    let valid = recorded();
    let two = TestMemberConfig::of(2).live();
    let mut random = 1_u64;
    let mut below = |limit: usize| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(random >> 33).expect("31 bits") % limit
    };

    let mut sockets = Vec::new();
    for round in 0..200 {
        let mut bytes = valid.clone();
        match round % 4 {
            0 => bytes.truncate(below(valid.len())),
            1 => bytes[below(valid.len())] ^= 1 << below(8),
            2 => drop(bytes.drain(below(valid.len())..).take(below(20)).count()),
            _ => bytes.extend_from_within(below(valid.len())..),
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

    for event in two.told() {
        // Without TLS, a flipped bit may also change the id of the sender.
        if let PeerEvent::Message { message, .. } = event {
            let number = number_of(&message);
            assert!(number < 105, "{number}");
        }
    }

    let one = TestMemberConfig::of(1).live();
    one.knows(&[(2, two.url())]);
    one.send_until_heard(&two, PeerChannel::Append, &mut 1000);
}

#[test]
fn silence_and_dripping_end_with_the_deadline() {
    let one = TestMemberConfig::of(1).live();
    let deadline = one.peers.state.handshake_limit();
    let (_, took) = closed_after(one.address, b"");
    assert!(took >= deadline / 2, "{took:?}");

    let mut socket = connect(one.address);
    let begin = Instant::now();
    for byte in b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" {
        if socket.write_all(&[*byte]).is_err() {
            break;
        }
        std::thread::sleep(deadline / 20);
    }

    let _ = socket.read_to_end(&mut Vec::new());
    assert!(begin.elapsed() >= deadline / 2);
}

#[test]
fn a_crowd_without_calls_keeps_no_member_out() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    let crowd: Vec<_> = (0..300).map(|_| connect(one.address)).collect();
    two.knows(&[(1, one.url())]);
    two.wait_connected(1);
    let mut next = 0;
    two.send_until_heard(&one, PeerChannel::Append, &mut next);
    drop(crowd);
}

#[test]
fn half_a_message_costs_what_came_of_it() {
    let valid = recorded();
    let two = TestMemberConfig::of(2).live();

    // A data frame with the beginning of a message of 70 MiB.
    let frame = b"\0\0\x05\0\0\0\0\0\x01\0\x04\x60\0\0";
    let address = two.address;
    std::thread::scope(|scope| {
        let half = scope.spawn(|| closed_after(address, &[&valid[..], frame].concat()));
        // Each takes about twice as long, however busy the machine is.
        closed_after(address, b"");
        closed_after(address, b"");
        assert!(half.is_finished(), "the rest is waited for");
    });
    eventually("its messages have arrived", || two.wait_number() == 104);
}
