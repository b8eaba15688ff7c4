//! Tests of the checksums in message streams.

use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full};
use kvorum_proto::kvorumpb::PeerMessage;
use tonic::codec::{Codec as _, EncodeBody, Streaming};

use super::super::codec::ChecksumCodec;
use super::{message, number_of};

type PeerCodec = ChecksumCodec<PeerMessage, PeerMessage>;

/// Encodes the messages of a stream.
async fn encoded(numbers: &[u64]) -> Vec<u8> {
    let messages: Vec<_> = numbers.iter().map(|n| Ok(message(*n, 3))).collect();
    let encoder = PeerCodec::default().encoder();
    let body = EncodeBody::new_client(encoder, stream::iter(messages), None, None);
    body.collect().await.expect("encoded").to_bytes().to_vec()
}

/// Returns the numbers of the messages before the first error, and `true` if there was none.
async fn decoded(bytes: Vec<u8>) -> (Vec<u64>, bool) {
    let body = Full::new(bytes::Bytes::from(bytes));
    let decoder = PeerCodec::default().decoder();
    let mut messages = Streaming::new_request(decoder, body, None, Some(1000));
    let mut numbers = Vec::new();
    while let Some(message) = messages.next().await {
        match message {
            Ok(message) => numbers.push(number_of(&message)),
            Err(_) => return (numbers, false),
        }
    }

    (numbers, true)
}

#[tokio::test]
async fn detects_every_bit_flip() {
    let bytes = encoded(&[1, 200, 70_000]).await;
    assert_eq!(decoded(bytes.clone()).await, (vec![1, 200, 70_000], true));
    for bit in 0..bytes.len() * 8 {
        let mut corrupt = bytes.clone();
        corrupt[bit / 8] ^= 1 << (bit % 8);
        let (numbers, is_complete) = decoded(corrupt).await;
        assert!(!is_complete, "bit {bit}");
        assert!([1, 200, 70_000].starts_with(&numbers), "bit {bit}");
    }
}

#[tokio::test]
async fn detects_lost_duplicated_and_reordered_messages() {
    let one = encoded(&[1]).await;
    let both = encoded(&[1, 2]).await;
    let second = &both[one.len()..];
    for (bytes, before) in [
        (second.to_vec(), 0),
        ([&one[..], &one[..]].concat(), 1),
        ([second, &one[..]].concat(), 0),
    ] {
        let (numbers, is_complete) = decoded(bytes).await;
        assert!(!is_complete && numbers.len() == before, "{numbers:?}");
    }
}
