//! Search for a text in keys and values, in pieces of limited time, and outlines of listings. Both for the console.

use std::time::{Duration, Instant};

use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::mvcc::key_scan::{KeyScan, ScanStep};
use kvorum_core::mvcc::listing_outline::{ListingOutline, OutlineScan};
use kvorum_core::{Error, Revision};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_proto::prefix_range_end;
use memchr::memmem::Finder;

use crate::handle::MemberHandle;
use crate::inspect::prefix_listing::{PAIRS, cut_pair};

/// Time after which a piece of a search ends.
const PIECE_TIME: Duration = Duration::from_millis(100);
/// Bytes shown before a match in a value.
const BYTES_BEFORE: usize = 30;

/// Piece of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySearchRequest {
    /// Text to find. The case of ASCII letters is ignored.
    pub text: Vec<u8>,
    /// Searches values, too.
    pub in_values: bool,
    /// Prefix of the searched keys.
    pub prefix: Vec<u8>,
    /// Start of the piece: empty, or `next` of the previous piece.
    pub from: Vec<u8>,
    /// Maximum number of matches; at least one.
    pub limit: usize,
    /// Revision to read at; 0 or less for the newest.
    pub revision: i64,
    /// Bytes of a value in a match.
    pub value_bytes: usize,
}

/// Key that matches, or whose value does.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyMatch {
    /// Key-value pair with a part of its value: the start, or what surrounds a match in it.
    pub pair: KeyValue,
    /// Size of the complete value, bytes.
    pub value_bytes: usize,
}

/// Result of one piece of a search.
#[derive(Clone, Debug, PartialEq)]
pub struct KeySearchResult {
    /// Revision of the search.
    pub revision: i64,
    /// Matches in key order.
    pub matches: Vec<KeyMatch>,
    /// Number of live keys that this piece has searched.
    pub searched: u64,
    /// Start of the next piece; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

impl MemberHandle {
    /// Searches keys, and values on request, as applied by this member. Ends after a tenth of a second or with enough
    /// matches. Blocks the thread, as values are read from disk; writers wait for one page of keys at most.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the whole prefix, the revision is compacted or in the future, or
    /// the state store has failed.
    pub fn search_keys(
        &self,
        caller: &AuthInfo,
        request: &KeySearchRequest,
    ) -> Result<KeySearchResult, Error> {
        let end = prefix_range_end(&request.prefix);
        let needs = || required_permissions::prefix_listing(&request.prefix, end.as_deref());
        let pass = self.begin_read(caller, needs)?;
        let result = self.search_piece(request)?;
        self.finish_read(caller, pass, needs)?;
        Ok(result)
    }

    fn search_piece(&self, request: &KeySearchRequest) -> Result<KeySearchResult, Error> {
        let deadline = Instant::now() + PIECE_TIME;
        let KeySearchRequest { prefix, from, .. } = request;
        let mut scan = KeyScan::new(&self.shared.store.read(), prefix, from, request.revision)?;
        let mut finder = TextFinder::new(&request.text);
        let mut result = KeySearchResult {
            revision: scan.revision(),
            matches: Vec::new(),
            searched: 0,
            next: None,
        };
        loop {
            let before = result.searched;
            let mut candidates = Vec::new();
            let more = scan.page(&self.shared.store.read(), |live| {
                if request.in_values || finder.find(live.key).is_some() {
                    candidates.push((result.searched, live.key.to_vec(), live.revision));
                }
                result.searched += 1;
                ScanStep::NextKey
            })?;

            for some in candidates.chunks(PAIRS) {
                let full = result.matches.len() >= request.limit.max(1);
                // The first candidates are read in any case, so that every piece advances.
                let late =
                    Instant::now() > deadline && some.first().is_some_and(|it| it.0 > before);
                if let Some((searched, key, _)) = some.first()
                    && (full || late)
                {
                    (result.searched, result.next) = (*searched, Some(key.clone()));
                    return Ok(result);
                }

                self.add_matches(request, &mut finder, some, &mut result)?;
                if result.next.is_some() {
                    return Ok(result);
                }
            }

            if !more {
                return Ok(result);
            }
            if Instant::now() > deadline {
                result.next = scan.next_key().map(<[u8]>::to_vec);
                return Ok(result);
            }
        }
    }

    /// Adds those candidates that match. Sets `next` if there are more than the limit.
    fn add_matches(
        &self,
        request: &KeySearchRequest,
        finder: &mut TextFinder,
        candidates: &[(u64, Vec<u8>, Revision)],
        result: &mut KeySearchResult,
    ) -> Result<(), Error> {
        let revisions: Vec<Revision> = candidates.iter().map(|(.., revision)| *revision).collect();
        let pairs = self.pairs_at(result.revision, &revisions)?;
        for ((searched, key, _), pair) in candidates.iter().zip(pairs) {
            let pair = self.decode_pair(pair)?;
            let in_value = if request.in_values {
                finder.find(&pair.value)
            } else {
                None
            };
            if in_value.is_none() && request.in_values && finder.find(key).is_none() {
                continue;
            }
            if result.matches.len() >= request.limit.max(1) {
                (result.searched, result.next) = (*searched, Some(key.clone()));
                return Ok(());
            }

            let start = in_value.map_or(0, |at| excerpt_start(&pair.value, at));
            let value_bytes = pair.value.len();
            let pair = cut_pair(pair, start, request.value_bytes);
            result.matches.push(KeyMatch { pair, value_bytes });
        }

        Ok(())
    }

    /// Returns the outline of a listing, as applied by this member. Visits every key, a page at a time.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the whole prefix, or the revision is compacted or in the future.
    pub async fn outline_prefix(
        &self,
        caller: &AuthInfo,
        (prefix, delimiter): (&[u8], &[u8]),
        revision: i64,
    ) -> Result<ListingOutline, Error> {
        let end = prefix_range_end(prefix);
        let needs = || required_permissions::prefix_listing(prefix, end.as_deref());
        let pass = self.begin_read(caller, needs)?;
        let mut outline = OutlineScan::new(&self.shared.store.read(), prefix, delimiter, revision)?;
        while outline.page(&self.shared.store.read())? {
            tokio::task::yield_now().await;
        }
        self.finish_read(caller, pass, needs)?;
        Ok(outline.finish())
    }
}

/// Returns where the shown part of a value begins, if the match is at `at`: shortly before it, with a whole character.
fn excerpt_start(value: &[u8], at: usize) -> usize {
    let is_inside_character = |byte: &u8| byte & 0b1100_0000 == 0b1000_0000;
    let start = at.saturating_sub(BYTES_BEFORE);
    let rest = value.get(start..at).unwrap_or_default();
    start
        + rest
            .iter()
            .take_while(|byte| is_inside_character(byte))
            .count()
}

/// Finds a text without regard to the case of ASCII letters.
struct TextFinder {
    finder: Finder<'static>,
    lowercase: Vec<u8>,
}

impl TextFinder {
    fn new(text: &[u8]) -> Self {
        Self {
            finder: Finder::new(&text.to_ascii_lowercase()).into_owned(),
            lowercase: Vec::new(),
        }
    }

    fn find(&mut self, bytes: &[u8]) -> Option<usize> {
        self.lowercase.clear();
        self.lowercase.extend_from_slice(bytes);
        self.lowercase.make_ascii_lowercase();
        self.finder.find(&self.lowercase)
    }
}
