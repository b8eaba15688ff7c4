//! Connections to the peer port of a running member, from members and from attackers.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use kvorum_core::{ClusterId, MemberId};
use kvorum_peer::{
    LocalMember, PeerEvent, PeerIdentity, PeerListener, PeerOptions, Peers, SnapshotSink, Staged,
};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_proto::kvorumpb::{
    HandshakeRequest, PeerMembersRequest, PeerMessage, PeerRequest, RaftEntry, RaftMessage,
    SnapshotPart, peer_request,
};
use prost::Message;

use crate::input::{Input, put_piece};

const RAW: u8 = 0;
const CALL: u8 = 1;
const CALLS: [&str; 5] = ["Control", "Append", "Snapshot", "Request", "Join"];

/// Total bytes sent to the member, and total bytes of the messages that it decoded.
static BYTES_IN: AtomicUsize = AtomicUsize::new(0);
static BYTES_OUT: AtomicUsize = AtomicUsize::new(0);
static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// Snapshot receiver that discards its chunks.
struct Chunks(u64);

impl SnapshotSink for Chunks {
    fn next_chunk_number(&self) -> u64 {
        self.0
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0 += 1;
        (chunk.len() != 13).then_some(()).ok_or("corrupt".into())
    }

    fn finish(self: Box<Self>) -> Result<Staged, Box<dyn std::error::Error + Send + Sync>> {
        Ok(Box::new(()))
    }
}

/// Starts the member on first use.
fn address() -> SocketAddr {
    static MEMBER: OnceLock<(Peers, SocketAddr)> = OnceLock::new();

    let (_, address) = MEMBER.get_or_init(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let thread = std::thread::current();
            let is_member = thread
                .name()
                .is_some_and(|name| name.starts_with("replica") || name == "handshakes");
            HAS_PANICKED.fetch_or(is_member, Ordering::SeqCst);
            before(panic);
        }));

        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = socket.local_addr().expect("bound");
        let peers = Peers::start(PeerOptions {
            listeners: vec![PeerListener { socket, tls: false }],
            election_timeout: Duration::from_millis(100),
            ..PeerOptions::default()
        })
        .expect("starts");

        let identity = PeerIdentity {
            cluster_id: ClusterId(1),
            member_id: MemberId(1),
            run_id: 1,
        };
        let events = Arc::new(|event| {
            if let PeerEvent::Message { message, .. } = event {
                BYTES_OUT.fetch_add(message.encoded_len(), Ordering::SeqCst);
            }
        });
        peers.set_local_member(LocalMember {
            events,
            staging: Arc::new(|| Ok(Box::new(Chunks(0)))),
            ..LocalMember::request_only(identity)
        });

        let peer = pb::Member {
            id: 2,
            ..pb::Member::default()
        };
        peers.set_members(&[peer], &[MemberId(9)].into());
        (peers, address)
    });
    *address
}

pub(crate) fn run(bytes: &[u8]) {
    let address = address();
    let mut input = Input::new(bytes);
    let sent = match input.u8() % 2 {
        RAW => input.rest().to_vec(),
        _ => {
            let call = CALLS[usize::from(input.u8()) % CALLS.len()];
            let hello = HandshakeRequest {
                is_announcement: false,
                // The member would connect to them.
                peer_urls: Vec::new(),
                ..HandshakeRequest::decode(input.piece()).unwrap_or_default()
            };

            let mut messages = Vec::new();
            while !input.is_empty() {
                messages.push(input.piece());
            }

            connection(call, &hello, &messages)
        }
    };
    BYTES_IN.fetch_add(sent.len(), Ordering::SeqCst);

    let mut socket = TcpStream::connect(address).expect("connect");
    let timeout = Some(Duration::from_secs(20));
    socket.set_read_timeout(timeout).expect("valid");

    // The member may close the connection before it has read everything.
    let _ = socket.write_all(&sent);
    if !sent.is_empty() {
        // Wait for the first response byte. Closing earlier would only test the handling of a closed connection.
        let _ = socket.read(&mut [0]);
    }

    let _ = socket.shutdown(Shutdown::Write);
    if let Err(error) = socket.read_to_end(&mut Vec::new()) {
        let timed_out = error.kind() == std::io::ErrorKind::WouldBlock;
        assert!(!timed_out, "the connection stayed open");
    }

    assert!(!HAS_PANICKED.load(Ordering::SeqCst), "the member panicked");
    assert!(
        BYTES_OUT.load(Ordering::SeqCst) <= BYTES_IN.load(Ordering::SeqCst),
        "output exceeds input"
    );
}

/// Returns the bytes of an HTTP/2 connection with one gRPC call.
fn connection(call: &str, hello: &HandshakeRequest, messages: &[&[u8]]) -> Vec<u8> {
    let path = format!("/kvorumpb.PeerTransport/{call}");
    let hello = STANDARD_NO_PAD.encode(hello.encode_to_vec());
    let mut headers = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "member"),
        (":path", &path),
        ("te", "trailers"),
        ("content-type", "application/grpc"),
        ("kvorum-handshake-bin", &hello),
    ] {
        // A literal without Huffman code; lengths from 127 on have a second byte.
        headers.extend([0, name.len() as u8]);
        headers.extend(name.as_bytes());
        match value.len() {
            short @ ..127 => headers.push(short as u8),
            long => headers.extend([127, (long - 127).min(127) as u8]),
        }
        headers.extend(value.bytes().take(127 + 127));
    }

    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    put_frame(&mut bytes, 4, 0, &[]);
    put_frame(&mut bytes, 1, 4, &headers);
    for (number, message) in (0_u64..).zip(messages) {
        let checksum = crc32c::crc32c(&[&number.to_be_bytes(), *message].concat());
        let length = u32::try_from(message.len() + 4).expect("a short message");
        let head = [&[0], &length.to_be_bytes()[..]].concat();
        let body = [&head, *message, &checksum.to_be_bytes()].concat();
        for part in body.chunks(16 << 10) {
            put_frame(&mut bytes, 0, 0, part);
        }
    }

    put_frame(&mut bytes, 0, 1, &[]);
    bytes
}

fn put_frame(bytes: &mut Vec<u8>, kind: u8, flags: u8, body: &[u8]) {
    let length = u32::try_from(body.len()).expect("a short frame");
    bytes.extend(&length.to_be_bytes()[1..]);
    // SETTINGS frames belong to the connection, all others to stream 1.
    bytes.extend([kind, flags, 0, 0, 0, u8::from(kind != 4)]);
    bytes.extend(body);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let hello = HandshakeRequest {
        is_announcement: false,
        // Any version, so that the seeds stay valid when the protocol changes.
        protocol: u32::MAX,
        protocol_min: 1,
        cluster_id: 1,
        from: 2,
        to: 1,
        run_id: 3,
        server_version: "3.6.0".into(),
        peer_urls: Vec::new(),
    };

    let raft = RaftMessage {
        kind: 3,
        to: 1,
        from: 2,
        term: 4,
        entries: vec![RaftEntry {
            term: 4,
            index: 9,
            data: "entry".into(),
            ..RaftEntry::default()
        }],
        ..RaftMessage::default()
    };
    let message = PeerMessage {
        body: Some(Body::Raft(raft.clone())),
    };

    let offer = SnapshotPart {
        transfer: 5,
        ..SnapshotPart::default()
    };
    let chunk = SnapshotPart {
        chunk: Some("chunk".into()),
        ..offer.clone()
    };

    let end = SnapshotPart {
        number: 1,
        raft: Some(raft),
        ..offer.clone()
    };
    let snapshot = [offer, chunk, end].map(|part| part.encode_to_vec());
    let request = PeerRequest {
        request: Some(peer_request::Request::Members(PeerMembersRequest {})),
    };
    let messages = [message.encode_to_vec(), Vec::new()];
    let calls: [&[Vec<u8>]; 5] = [
        &messages,
        &messages,
        &snapshot,
        &[request.encode_to_vec()],
        &[Vec::new()],
    ];

    let mut seeds = Vec::new();
    for (call, messages) in (0_u8..).zip(calls) {
        let mut seed = vec![CALL, call];
        put_piece(&mut seed, &hello.encode_to_vec());
        messages
            .iter()
            .for_each(|message| put_piece(&mut seed, message));
        seeds.push(seed);
        let messages: Vec<&[u8]> = messages.iter().map(Vec::as_slice).collect();
        let raw = connection(CALLS[usize::from(call)], &hello, &messages);
        seeds.push([&[RAW], &raw[..]].concat());
    }

    seeds
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the target would only test rejections.
    #[test]
    fn seed_message_is_delivered() {
        let before = BYTES_OUT.load(Ordering::SeqCst);
        kvorum_tests::until::until(|| {
            seeds().iter().for_each(|seed| run(seed));
            let has_arrived = BYTES_OUT.load(Ordering::SeqCst) > before;
            has_arrived.then_some(()).ok_or("every seed was rejected")
        });
    }
}
