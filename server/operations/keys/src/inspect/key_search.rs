//! Time-limited text search in keys and values, and listing summaries.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_admin_api::KeyMask;
use kvorum_admin_api::display::fold_case;
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::key_scan::{KeyScan, PAGE_KEY_BYTES, ScanStep, cursor_between};
use kvorum_core::mvcc::listing_summary::{ListingSummary, SummaryScan};
use kvorum_core::{Error, Revision};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_proto::prefix_range_end;
use memchr::memmem::Finder;

use super::Inspector;
use super::prefix_listing::truncate_pair;

/// Time budget for one page of a search.
const PAGE_TIME_LIMIT: Duration = Duration::from_millis(100);
/// Bytes shown before a match in a value.
const BYTES_BEFORE: usize = 30;

/// Request for one page of search results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySearchRequest {
    /// Text to find. Case is ignored.
    pub text: Vec<u8>,
    /// Whether to search values as well.
    pub in_values: bool,
    /// Prefix of the searched keys.
    pub prefix: Vec<u8>,
    /// Start of the page: empty, or `next` from the previous page.
    pub from: Vec<u8>,
    /// Maximum number of matches; at least one.
    pub limit: usize,
    /// Revision to read at; 0 or less for the latest.
    pub revision: i64,
    /// Value size limit per match, in bytes.
    pub value_bytes: usize,
    /// Size limit of [`KeyMatch::head`], in bytes.
    pub head_bytes: usize,
    /// Keys whose values are not searched, because a match would disclose them.
    pub mask: KeyMask,
}

/// Search match in a key or its value.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyMatch {
    /// Key-value pair with an excerpt of its value: the start, or the part around the match.
    pub pair: KeyValue,
    /// Start of the value.
    pub head: Bytes,
    /// Size of the full value, in bytes.
    pub value_bytes: usize,
}

/// One page of search results.
#[derive(Clone, Debug, PartialEq)]
pub struct KeySearchResult {
    /// Revision of the search.
    pub revision: i64,
    /// Matches in key order.
    pub matches: Vec<KeyMatch>,
    /// Number of live keys searched for this page.
    pub searched: u64,
    /// Start of the next page; `None` on the last one.
    pub next: Option<Vec<u8>>,
}

impl Inspector {
    /// Searches keys, and optionally values, in this member's applied state. Returns after 100 ms, `limit` matches, or a
    /// page of long keys.
    ///
    /// Blocks the thread on disk reads. Writers wait for at most one page of keys.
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
        let required = || self.required(&request.prefix, end.as_deref());
        let permit = self.handle.begin_read(caller, required)?;
        let result = self.search_page(request)?;
        self.handle.finish_read(caller, permit, required)?;
        Ok(result)
    }

    fn search_page(&self, request: &KeySearchRequest) -> Result<KeySearchResult, Error> {
        let deadline = Instant::now() + PAGE_TIME_LIMIT;
        let KeySearchRequest { prefix, from, .. } = request;
        let mut scan = KeyScan::new(&*self.store().index()?, prefix, from, request.revision)?
            .within(self.scope.clone());
        let mut finder = TextFinder::new(&request.text);
        let mut result = KeySearchResult {
            revision: scan.revision(),
            matches: Vec::new(),
            searched: 0,
            next: None,
        };
        let mut key_bytes = 0;

        loop {
            let mut candidates = Vec::new();
            let more = scan.page(&*self.store().index()?, |live| {
                if request.in_values || finder.find(live.key).is_some() {
                    candidates.push((result.searched, live.key.to_vec(), live.revision));
                }
                result.searched += 1;
                ScanStep::NextKey
            })?;

            let revisions: Vec<Revision> =
                candidates.iter().map(|(.., revision)| *revision).collect();
            let pairs = self.store().pairs_at(result.revision, &revisions);
            for (position, ((searched, key, _), pair)) in candidates.iter().zip(pairs).enumerate() {
                // Always read the first candidate, so that every page makes progress.
                if position > 0 && Instant::now() > deadline {
                    result.searched = *searched;
                    result.next = Some(key.clone());
                    return Ok(result);
                }
                let Some(found) = find_match(request, &mut finder, pair?) else {
                    continue;
                };

                let is_full = result.matches.len() >= request.limit || key_bytes >= PAGE_KEY_BYTES;
                if let Some(last) = result.matches.last().filter(|_| is_full) {
                    result.searched = *searched;
                    result.next = Some(cursor_between(&last.pair.key, key));
                    return Ok(result);
                }
                key_bytes += key.len();
                result.matches.push(found);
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

    /// Returns the summary of a listing, as applied by this member. Visits every key, a page at a time.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the whole prefix, or the revision is compacted or in the future.
    pub async fn summarize_prefix(
        &self,
        caller: &AuthInfo,
        prefix: &[u8],
        delimiter: &[u8],
        revision: i64,
    ) -> Result<ListingSummary, Error> {
        let end = prefix_range_end(prefix);
        let required = || self.required(prefix, end.as_deref());
        let permit = self.handle.begin_read(caller, required)?;
        self.store().reserve_memory().await?;
        let mut summary = SummaryScan::new(&*self.store().index()?, prefix, delimiter, revision)?
            .within(self.scope.clone());
        while summary.page(&*self.store().index()?)? {
            tokio::task::yield_now().await;
        }
        self.handle.finish_read(caller, permit, required)?;
        Ok(summary.finish())
    }
}

/// Returns the match in a candidate, whose key has matched already unless values are searched too.
fn find_match(
    request: &KeySearchRequest,
    finder: &mut TextFinder,
    pair: KeyValue,
) -> Option<KeyMatch> {
    let in_value = if request.in_values && !request.mask.is_masked(&pair.key) {
        finder.find(&pair.value)
    } else {
        None
    };
    if in_value.is_none() && request.in_values && finder.find(&pair.key).is_none() {
        return None;
    }

    let start = in_value.map_or(0, |at| excerpt_start(&pair.value, at));
    let value_bytes = pair.value.len();
    Some(KeyMatch {
        head: Bytes::copy_from_slice(&pair.value[..value_bytes.min(request.head_bytes)]),
        pair: truncate_pair(pair, start, request.value_bytes),
        value_bytes,
    })
}

/// Returns the start of the excerpt for a match at offset `at`: shortly before it, on a character boundary.
fn excerpt_start(value: &[u8], at: usize) -> usize {
    let is_inside_character = |byte: &u8| byte & 0b1100_0000 == 0b1000_0000;
    let start = at.saturating_sub(BYTES_BEFORE);
    let rest = &value[start..at];
    start
        + rest
            .iter()
            .take_while(|byte| is_inside_character(byte))
            .count()
}

/// Case-insensitive substring search.
struct TextFinder {
    finder: Finder<'static>,
    lowercase: Vec<u8>,
}

impl TextFinder {
    fn new(text: &[u8]) -> Self {
        let mut lowercase = Vec::new();
        fold_into(&mut lowercase, text);
        Self {
            finder: Finder::new(&lowercase).into_owned(),
            lowercase,
        }
    }

    fn find(&mut self, bytes: &[u8]) -> Option<usize> {
        fold_into(&mut self.lowercase, bytes);
        self.finder.find(&self.lowercase)
    }
}

fn fold_into(lowercase: &mut Vec<u8>, bytes: &[u8]) {
    lowercase.clear();
    if bytes.is_ascii() {
        lowercase.extend_from_slice(bytes);
        lowercase.make_ascii_lowercase();
        return;
    }

    for chunk in bytes.utf8_chunks() {
        lowercase.extend_from_slice(fold_case(chunk.valid()).as_bytes());
        lowercase.extend_from_slice(chunk.invalid());
    }
}
