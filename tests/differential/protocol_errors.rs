//! Requests that no etcd client sends: unknown paths, invalid headers, broken frames.

use bytes::Bytes;
use kvorum_oracle::generate::SeededRandom;
use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use crate::{
    messages::Rpc,
    step::Step,
    wire::{Head, framed},
};

/// Returns a read-only request, which is harmless whether or not it is executed.
fn harmless(rng: &mut SeededRandom) -> (Rpc, Bytes) {
    let range = pb::RangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    rng.pick(&[
        (Rpc::Range, range.encode_to_vec().into()),
        (Rpc::LeaseLeases, Bytes::new()),
        (Rpc::MemberList, Bytes::new()),
    ])
}

/// Returns a request with an invalid path, header, method or frame.
pub(crate) fn protocol_error(rng: &mut SeededRandom) -> Step {
    let (rpc, message) = harmless(rng);
    let mut head = Head::grpc(rpc.path());
    let mut body = framed(&message);
    match rng.below(12) {
        0..3 => head.path = path(rng),
        3..5 => broken_frame(rng, &mut body),
        5 => head.headers.push(("grpc-timeout", timeout(rng))),
        6 => head
            .headers
            .push(("hasleader", text(rng, &["true", "false", "TRUE", "1", ""]))),
        7 => head.headers.push((
            "client-api-version",
            rng.pick(&[
                Bytes::from_static(b"3.6.14"),
                Bytes::new(),
                Bytes::from_static(b"caf\xc3\xa9"),
                Bytes::from_static(b"\xff\xfe"),
            ]),
        )),
        8 => head.headers.push((
            rng.pick(&["token", "authorization"]),
            rng.pick(&[
                Bytes::new(),
                Bytes::from_static(b"Bearer"),
                Bytes::from_static(b"Bearer of.another"),
                Bytes::from_static(b"YKNNxyvZMpKuVcXl.1"),
                vec![b'x'; 100_000].into(),
            ]),
        )),
        9 => head.headers[0].1 = content_type(rng),
        10 => head.headers.push((
            "grpc-encoding",
            text(rng, &["identity", "gzip", "none", ""]),
        )),
        _ => head.method = rng.pick(&["GET", "PUT", "OPTIONS"]),
    }

    Step::Raw { head, body }
}

fn text(rng: &mut SeededRandom, texts: &[&'static str]) -> Bytes {
    Bytes::from_static(rng.pick(texts).as_bytes())
}

fn path(rng: &mut SeededRandom) -> String {
    let paths = [
        "/etcdserverpb.KV/Steal",
        "/etcdserverpb.KV/range",
        "/etcdserverpb.KV/",
        "/etcdserverpb.Nothing/Range",
        "/etcdserverpb.KV/Range/More",
        "/KV/Range",
        "/x/y",
        "/x",
        "//",
        "/etcdserverpb.KV/Ra%20nge",
    ];
    rng.pick(&paths).to_owned()
}

fn timeout(rng: &mut SeededRandom) -> Bytes {
    text(
        rng,
        &[
            "30S",
            "1H",
            "99999999H",
            "20000m",
            "30000000u",
            "S",
            "",
            "1",
            "-1S",
            "+1S",
            "1.5S",
            "123456789S",
            "1 S",
            "1x",
            "1s",
        ],
    )
}

fn content_type(rng: &mut SeededRandom) -> Bytes {
    text(
        rng,
        &[
            "application/grpc+proto",
            "application/grpc;charset=utf-8",
            "application/grpc+json",
            "application/grpc-web",
            "application/grpcx",
            "application/json",
            "text/plain",
            "",
        ],
    )
}

/// Corrupts the five-byte message prefix or the number of messages.
fn broken_frame(rng: &mut SeededRandom, body: &mut Bytes) {
    let frame = body.clone();
    let with = |before: &[u8], after: &[u8]| Bytes::from([before, after].concat());
    *body = match rng.below(8) {
        0 => Bytes::new(),
        1 => frame.slice(..rng.index(5)),
        2 => frame.slice(..frame.len() - usize::from(frame.len() > 5)),
        3 => with(&frame, &frame),
        4 => with(&frame, b"\0"),
        5 => with(&[1], &frame[1..]),
        6 => with(&[rng.pick(&[2, 0x80, 0xff])], &frame[1..]),
        _ => with(&[0, 0xff, 0xff, 0xff, 0xff], &frame[5..]),
    };
}
