//! Search and jumps among the keys of a running member.

use kvorum_member::AuthInfo;
use kvorum_member::key_search::KeySearchRequest;
use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request;

use super::Running;

impl Running {
    async fn put(&self, pairs: Vec<(Vec<u8>, Vec<u8>)>) {
        let put = |(key, value): (Vec<u8>, Vec<u8>)| pb::RequestOp {
            request: Some(Request::RequestPut(pb::PutRequest {
                key: key.into(),
                value: value.into(),
                ..Default::default()
            })),
        };
        let request = pb::TxnRequest {
            success: pairs.into_iter().map(put).collect(),
            ..Default::default()
        };
        let written = self.handle.txn(&AuthInfo::internal(), request).await;
        written.expect("there is room");
    }
}

/// Returns the matches of all pieces, and the number of searched keys.
async fn search(running: &Running, mut request: KeySearchRequest) -> (Vec<Vec<u8>>, u64) {
    let mut keys = Vec::new();
    let mut searched = 0;
    loop {
        let piece = running.handle.search_keys(&AuthInfo::internal(), &request);
        let piece = piece.expect("the revision is readable");
        assert!(piece.matches.len() <= request.limit);

        keys.extend(piece.matches.iter().map(|it| it.pair.key.to_vec()));
        searched += piece.searched;
        let Some(next) = piece.next else {
            return (keys, searched);
        };

        assert!(next > request.from, "a piece advances");
        (request.from, request.revision) = (next, piece.revision);

        // Later pieces see the state of the first one.
        let late = format!("app/late{searched:05}/NEEDLE").into_bytes();
        running.put(vec![(late, b"needle".to_vec())]).await;
    }
}

#[tokio::test]
async fn a_search_in_pieces_finds_every_part_of_keys_and_values_once() {
    let running = Running::start().await;
    let words: [&[u8]; 6] = [
        b"NeedLe",
        b"needl",
        b"/",
        b"\xff\0needle",
        "nädle".as_bytes(),
        b"",
    ];

    let mut pairs = Vec::new();
    for number in 0..1800_usize {
        let word = |at: usize| words[number / at % words.len()];
        let prefix = if number % 9 == 0 { "other" } else { "app/" };
        let key = [prefix.as_bytes(), number.to_string().as_bytes(), word(1)].concat();
        pairs.push((key, [b"value ", word(5), &vec![b'.'; number % 50]].concat()));
    }

    for some in pairs.chunks(100) {
        running.put(some.to_vec()).await;
    }

    pairs.sort();
    pairs.retain(|(key, _)| key.starts_with(b"app/"));
    for in_values in [false, true] {
        let contains = |bytes: &[u8]| {
            let lower = bytes.to_ascii_lowercase();
            lower.windows(6).any(|part| part == b"needle")
        };
        let matches =
            |(key, value): &&(Vec<u8>, Vec<u8>)| contains(key) || in_values && contains(value);
        let wanted: Vec<_> = pairs
            .iter()
            .filter(matches)
            .map(|(key, _)| key.clone())
            .collect();

        let request = KeySearchRequest {
            text: b"nEEdle".to_vec(),
            in_values,
            prefix: b"app/".to_vec(),
            limit: 7,
            value_bytes: 100,
            ..KeySearchRequest::default()
        };

        // Keys that were written during the first round are no part of the second.
        let request = KeySearchRequest {
            revision: 19,
            ..request
        };
        let (found, searched) = search(&running, request).await;
        assert_eq!(found, wanted);
        assert_eq!(searched, pairs.len() as u64);
    }
}

#[tokio::test]
async fn a_match_in_a_long_value_is_shown_with_what_surrounds_it() {
    let running = Running::start().await;
    let value = ["ä".repeat(5000), "needle".to_owned(), ".".repeat(5000)].concat();
    running
        .put(vec![(b"k".to_vec(), value.clone().into_bytes())])
        .await;

    let request = KeySearchRequest {
        text: b"needle".to_vec(),
        in_values: true,
        limit: 1,
        value_bytes: 60,
        ..KeySearchRequest::default()
    };
    let found = running.handle.search_keys(&AuthInfo::internal(), &request);
    let found = found.expect("the revision is readable").matches;
    let shown = String::from_utf8(found[0].pair.value.to_vec()).expect("no character is cut");
    assert_eq!(
        shown,
        ["ä".repeat(15), "needle".to_owned(), ".".repeat(24)].concat()
    );
    assert_eq!(found[0].value_bytes, value.len());
}
