//! Pages of folders and keys, and parts of searches, for the console.

use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::key_search::KeySearchRequest;
use kvorum_member::prefix_listing::{KeyListing, KeyListingEntry};
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_proto::mvccpb;

use crate::keys::json_views::PREVIEW_BYTES;
use crate::store::access::{
    KeyValue, ListRequest, ListingEntry, ListingPage, SearchPage, SearchRequest, StoreError,
    key_value, refusal,
};

/// Maximum number of matches in one part of a search.
const MATCHES_MAX: usize = 100;

/// Reads the page for `request`.
pub(crate) async fn page(
    handle: &MemberHandle,
    by: AuthInfo,
    request: ListRequest,
) -> Result<ListingPage, StoreError> {
    let request = PrefixListingRequest {
        prefix: request.prefix,
        delimiter: request.delimiter,
        from: request.from,
        skip: request.skip,
        limit: request.limit,
        revision: request.revision,
    };
    let listing = handle.list_prefix(&by, request, PREVIEW_BYTES).await;
    listing.map(page_of).map_err(refusal)
}

/// Searches one piece. Blocks the thread.
pub(crate) fn search(
    handle: &MemberHandle,
    by: &AuthInfo,
    request: SearchRequest,
) -> Result<SearchPage, StoreError> {
    let request = KeySearchRequest {
        text: request.text,
        in_values: request.in_values,
        prefix: request.prefix,
        from: request.from,
        limit: MATCHES_MAX,
        revision: request.revision,
        value_bytes: PREVIEW_BYTES,
    };
    let found = handle.search_keys(by, &request).map_err(refusal)?;
    let matches = found.matches.into_iter();

    Ok(SearchPage {
        revision: found.revision,
        matches: matches
            .map(|it| with_size(it.pair, it.value_bytes))
            .collect(),
        searched: found.searched,
        next: found.next,
    })
}

/// Converts a pair whose value was cut.
fn with_size(pair: mvccpb::KeyValue, value_bytes: usize) -> KeyValue {
    KeyValue {
        value_bytes: value_bytes as u64,
        ..key_value(pair)
    }
}

fn page_of(listing: KeyListing) -> ListingPage {
    ListingPage {
        revision: listing.revision,
        current_revision: listing.current_revision,
        count: listing.count,
        count_capped: listing.count_capped,
        entries: listing.lines.into_iter().map(entry).collect(),
        next: listing.next,
    }
}

fn entry(line: KeyListingEntry) -> ListingEntry {
    match line {
        KeyListingEntry::CommonPrefix {
            prefix,
            count,
            count_capped,
        } => ListingEntry::Folder {
            prefix,
            count,
            count_capped,
        },
        KeyListingEntry::Key { pair, value_bytes } => {
            ListingEntry::Key(with_size(pair, value_bytes))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_value_keeps_the_size_of_the_whole() {
        let pair = mvccpb::KeyValue {
            key: "k".into(),
            value: "begin".into(),
            mod_revision: 7,
            ..Default::default()
        };
        let ListingEntry::Key(kv) = entry(KeyListingEntry::Key {
            pair,
            value_bytes: 900,
        }) else {
            panic!("a key became a folder");
        };

        assert_eq!(
            (kv.value.as_slice(), kv.value_bytes),
            (b"begin".as_slice(), 900)
        );
        assert_eq!(kv.mod_revision, 7);
    }
}
