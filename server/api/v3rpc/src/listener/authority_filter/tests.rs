//! Tests of the filter with valid, fragmented and malformed input.

use bytes::Bytes;
use kvorum_test_support::{scaled, seeded_rng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::listener::coalescing_io::CoalescingIo;

const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0";
const DATA: &[u8] = b"\0\0\x05\0\x01\0\0\0\x01\0\0\0\0\0";
/// "http://127.0.0.1:54779" as grpc-go sends it: Huffman-coded, for the dynamic table.
const URL_CODED: &[u8] = b"\x41\x90\x9d\x29\xae\xe3\x0c\x04\x4e\xae\x05\xc0\xb8n6\xd3\xae\xbf";
const REPLACED_BY: &[u8] = b"\x41\x01x";
/// END_HEADERS flag.
const END: u8 = 0x04;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let [.., a, b, c] = payload.len().to_be_bytes();
    let mut frame = vec![a, b, c, kind, flags, 0, 0, 0, 1];
    frame.extend_from_slice(payload);
    frame
}

/// Header block with the given `:authority` field.
fn block(authority: &[u8]) -> Vec<u8> {
    [b"\x83\x86\x44\x02/x", authority, b"\x40\x01q\x01v"].concat()
}

fn literal(value: &[u8]) -> Vec<u8> {
    let length = u8::try_from(value.len()).expect("short");
    [&[0x41, length], value].concat()
}

fn prelude(authority: &[u8]) -> Vec<u8> {
    [SETTINGS, &frame(HEADERS, END, &block(authority)), DATA].concat()
}

/// Feeds `bytes` in chunks of `size`. Returns the filtered bytes, and `true` if the filter has finished.
fn filter_all(bytes: &[u8], size: usize) -> (Vec<u8>, bool) {
    let mut filter = AuthorityFilter::default();
    for chunk in bytes.chunks(size) {
        filter.feed(chunk);
        assert!(
            filter.buffered.len() <= FRAME_HEAD_BYTES + FRAME_BYTES_MAX,
            "bounded"
        );
    }

    let finished = filter.is_finished;
    filter.finish();
    (filter.out, finished)
}

#[test]
fn replaces_url() {
    for size in [1, 2, 7, 4096] {
        let (out, finished) = filter_all(&prelude(URL_CODED), size);
        assert_eq!(out, prelude(REPLACED_BY));
        assert!(!finished, "the client may send the literal again");
    }

    // Later frames of that client contain an index, or the literal again.
    let index = frame(HEADERS, END, &block(b"\xbf"));
    let (out, _) = filter_all(
        &[prelude(URL_CODED), index.clone(), prelude(URL_CODED)].concat(),
        5,
    );
    assert_eq!(
        out,
        [prelude(REPLACED_BY), index, prelude(REPLACED_BY)].concat()
    );
}

#[test]
fn preserves_padding_and_priority() {
    let priority = [1, 2, 3, 4, 5];
    for (flags, before, after) in [
        (PADDED, &[3][..], &[0; 3][..]),
        (PRIORITY, &priority[..], &[][..]),
        (PADDED | PRIORITY, &[2, 1, 2, 3, 4, 5][..], &[0; 2][..]),
    ] {
        let headers_with = |authority| {
            let payload = [before, &block(authority), after].concat();
            frame(HEADERS, flags | END, &payload)
        };
        assert_eq!(
            filter_all(&headers_with(URL_CODED), 3).0,
            headers_with(REPLACED_BY),
            "{flags:#x}"
        );
    }
}

#[test]
fn valid_authority_disables_filter() {
    for value in [
        "localhost",
        "127.0.0.1:2379",
        "[::1]:2379",
        "etcd-0.etcd:2379",
        "http:3000",
        "a",
        "",
    ] {
        let bytes = [prelude(&literal(value.as_bytes())), prelude(URL_CODED)].concat();
        for size in [1, 4096] {
            // All bytes pass unchanged, also the later ones.
            assert_eq!(filter_all(&bytes, size), (bytes.clone(), true), "{value}");
        }
    }
}

#[test]
fn replaces_invalid_authorities_and_passes_malformed_frames() {
    for value in [
        "https://etcd-0.etcd:2379/",
        "#initially=[a:1;b:1]",
        "127.0.0.1:2379,127.0.0.2:2379",
        "a b",
        "/",
    ] {
        assert_eq!(
            filter_all(&prelude(&literal(value.as_bytes())), 4096),
            (prelude(REPLACED_BY), false),
            "{value}"
        );
    }

    let named = |value: &[u8]| [b"\x40\x0a:authority", value].concat();
    let several = named(b"\x07a:1,b:2");
    let replaced = named(REPLACEMENT);
    assert_eq!(filter_all(&prelude(&several), 4096).0, prelude(&replaced));

    let malformed = [
        // Too much padding, a missing priority, an empty frame, a frame that is too large.
        frame(HEADERS, PADDED | END, &[200, 1, 2]),
        frame(HEADERS, PRIORITY | END, &[0; 4]),
        frame(HEADERS, PADDED, &[]),
        frame(HEADERS, END, &vec![0; FRAME_BYTES_MAX + 1]),
    ];
    for bytes in malformed {
        assert_eq!(filter_all(&bytes, 4096), (bytes.clone(), true));
    }
}

#[test]
fn passes_authority_split_by_continuation() {
    let block = block(URL_CODED);
    let unsplit = filter_all(&frame(HEADERS, END, &block), 4096).0;
    for cut in 0..block.len() {
        let (first, second) = block.split_at(cut);
        let continuation = frame(9, END, second);
        let bytes = [frame(HEADERS, 0, first), continuation.clone()].concat();
        let (out, finished) = filter_all(&bytes, 4096);
        if finished {
            assert_eq!(out, bytes, "cut at {cut}");
        } else {
            // The value was in the first part, so the result is the same.
            assert!(out.ends_with(&continuation));
            let head = out.len() - continuation.len();
            let joined = [&out[FRAME_HEAD_BYTES..head], second].concat();
            assert_eq!(joined, unsplit[FRAME_HEAD_BYTES..], "cut at {cut}");
        }
    }
}

#[test]
fn passes_truncated_input() {
    let bytes = prelude(URL_CODED);
    let headers = SETTINGS.len() + FRAME_HEAD_BYTES + block(URL_CODED).len();
    for cut in 0..bytes.len() {
        let (out, _) = filter_all(&bytes[..cut], 1);
        if cut < headers {
            assert_eq!(out, bytes[..cut]);
        } else {
            assert!(prelude(REPLACED_BY).starts_with(&out));
        }
    }
}

#[test]
fn random_input_does_not_panic() {
    let mut rng = seeded_rng();
    for round in 0..scaled(20_000) {
        let mut payload: Vec<u8> = (0..rng.usize(..64)).map(|_| rng.u8(..)).collect();
        if round % 2 == 0 {
            // Mutations of valid frames.
            payload = block(URL_CODED);
            for _ in 0..=rng.usize(..3) {
                let at = rng.usize(..payload.len());
                payload[at] = rng.u8(..);
            }
        }

        let bytes = [frame(HEADERS, rng.u8(..), &payload), DATA.to_vec()].concat();
        let size = 1 + rng.usize(..20);
        let (out, finished) = filter_all(&bytes, size);
        if finished {
            assert_eq!(out, bytes);
        }

        assert!(out.ends_with(DATA));
        let noise: Vec<u8> = (0..rng.usize(..64)).map(|_| rng.u8(..)).collect();
        filter_all(&noise, size);
    }
}

#[tokio::test]
async fn filters_across_small_reads() {
    for (sent, expected, keeps_filtering) in [
        (prelude(URL_CODED), prelude(REPLACED_BY), true),
        (prelude(REPLACED_BY), prelude(REPLACED_BY), false),
    ] {
        let (mut client, server) = tokio::io::duplex(3);
        let mut socket = CoalescingIo::new(
            server,
            Bytes::new(),
            &kvorum_core::buffers::BufferAccount::unlimited(),
        );
        let mut seen = Vec::new();
        let (read, ()) = tokio::join!(
            async {
                let mut small = [0; 2];
                loop {
                    match socket.read(&mut small).await {
                        Ok(0) => break Ok(socket.is_filtering()),
                        Ok(count) => seen.extend_from_slice(&small[..count]),
                        Err(error) => break Err(error),
                    }
                    if !keeps_filtering && seen.len() == expected.len() {
                        assert!(!socket.is_filtering(), "the filter is removed before EOF");
                    }
                }
            },
            async {
                client.write_all(&sent).await.expect("open");
                drop(client);
            }
        );
        assert!(!read.expect("clean EOF"), "nothing left to filter");
        assert_eq!(seen, expected);
    }
}
