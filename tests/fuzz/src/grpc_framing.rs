//! gRPC framing: the result must not depend on how the bytes are split.

use kvorum_v3rpc::fuzz::{filter_authority, messages, metadata};

use crate::input::{Input, put_piece};

const MESSAGE_BYTES_MAX: usize = 1 << 10;
const FRAMES: u8 = 0;
const METADATA: u8 = 1;
const KINDS: u8 = 3;

pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    match input.u8() % KINDS {
        FRAMES => frames(input),
        METADATA => {
            let mut pairs = Vec::new();
            while !input.is_empty() {
                pairs.push((input.piece(), input.piece()));
            }
            // Any result is acceptable, as long as it does not panic.
            let _ = metadata(&pairs);
        }
        _ => authority(input),
    }
}

fn frames(mut input: Input<'_>) {
    let split = SplitInput::of(&mut input);
    let (decoded, error) = messages(&[split.bytes], MESSAGE_BYTES_MAX);
    assert_eq!(
        messages(&split.parts, MESSAGE_BYTES_MAX),
        (decoded.clone(), error),
        "split into {:?}",
        split.parts
    );

    let consumed: usize = decoded.iter().map(|message| message.len() + 5).sum();
    assert!(consumed <= split.bytes.len(), "output exceeds input");
}

fn authority(mut input: Input<'_>) {
    let split = SplitInput::of(&mut input);
    let filtered = filter_authority(&[split.bytes]);
    assert_eq!(
        filter_authority(&split.parts),
        filtered,
        "split into {:?}",
        split.parts
    );
    assert!(filtered.len() <= split.bytes.len(), "output exceeds input");
}

/// The remaining input, both in one piece and split at positions that the input selects.
struct SplitInput<'a> {
    bytes: &'a [u8],
    parts: Vec<&'a [u8]>,
}

impl<'a> SplitInput<'a> {
    fn of(input: &mut Input<'a>) -> Self {
        let lengths = [input.u8(), input.u8(), input.u8()];
        let bytes = input.rest();
        let mut rest = Input::new(bytes);
        let mut parts: Vec<&[u8]> = lengths
            .iter()
            .map(|length| rest.bytes(usize::from(*length)))
            .collect();
        parts.push(rest.rest());
        parts.retain(|piece| !piece.is_empty());
        Self { bytes, parts }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![
        // Two messages, an empty one, a compressed one, one that is too large.
        b"\0\x03\x01\x07\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c".to_vec(),
        b"\0\x01\x01\x01\x01\0\0\0\0".to_vec(),
        b"\0\x01\x02\x03\0\xff\xff\xff\xff".to_vec(),
    ];

    let mut call = vec![METADATA];
    for piece in [
        "grpc-timeout",
        "10S",
        "hasleader",
        "true",
        "client-api-version",
        "3.6.1",
    ] {
        put_piece(&mut call, piece.as_bytes());
    }

    seeds.push(call);
    // Settings, then headers with an authority that is a URL: by index, by name, padded and with priority.
    let block = b"\x83\x86\x41\x15http://127.0.0.1:2379\x44\x02/x";
    let named = b"\x83\x40\x0a:authority\x15http://127.0.0.1:2379";
    let padded = [b"\x02".as_slice(), block, b"\0\0"].concat();
    let with_priority = [b"\0\0\0\0\x10".as_slice(), block].concat();
    for (flags, payload) in [
        (4, &block[..]),
        (4, named),
        (12, &padded),
        (36, &with_priority),
    ] {
        let mut wire = b"\x02\x05\x20\x03\0\0\0\x04\0\0\0\0\0".to_vec();
        wire.extend([0, 0, payload.len() as u8, 1, flags, 0, 0, 0, 1]);
        wire.extend(payload);
        seeds.push(wire);
    }

    seeds
}
