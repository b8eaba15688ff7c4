//! Key search on a running member.

use kvorum_keys::inspect::Inspector;
use kvorum_keys::inspect::key_search::KeySearchRequest;
use kvorum_member::AuthInfo;

use super::Running;

/// Returns the matches of all pages, and the number of searched keys.
async fn search(running: &Running, mut request: KeySearchRequest) -> (Vec<Vec<u8>>, u64) {
    let mut keys = Vec::new();
    let mut searched = 0;
    loop {
        let page = Inspector::new(&running.handle)
            .search_keys(&AuthInfo::internal(), &request)
            .expect("the revision is readable");
        assert!(page.matches.len() <= request.limit);

        keys.extend(page.matches.iter().map(|found| found.pair.key.to_vec()));
        searched += page.searched;
        let Some(next) = page.next else {
            return (keys, searched);
        };

        assert!(next > request.from, "each page advances");
        (request.from, request.revision) = (next, page.revision);

        // Later pages are read at the first page's revision.
        let late = format!("app/late{searched:05}/NEEDLE").into_bytes();
        running.put(vec![(late, b"needle".to_vec())]).await;
    }
}

#[tokio::test]
async fn paged_search_finds_each_match_once() {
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

    for chunk in pairs.chunks(100) {
        running.put(chunk.to_vec()).await;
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
        let expected: Vec<_> = pairs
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

        // Exclude the keys that were written during the first round.
        let request = KeySearchRequest {
            revision: 19,
            ..request
        };
        let (found, searched) = search(&running, request).await;
        assert_eq!(found, expected);
        assert_eq!(searched, pairs.len() as u64);
    }
}

#[tokio::test]
async fn match_in_long_value_includes_context() {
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
    let found = Inspector::new(&running.handle)
        .search_keys(&AuthInfo::internal(), &request)
        .expect("the revision is readable")
        .matches;
    let excerpt = String::from_utf8(found[0].pair.value.to_vec()).expect("no character is cut");
    assert_eq!(
        excerpt,
        ["ä".repeat(15), "needle".to_owned(), ".".repeat(24)].concat()
    );
    assert_eq!(found[0].value_bytes, value.len());
}
