//! Names of the state store's files, which both the store and the layout of the data directory need.

/// State store.
pub const STATE: &str = "state.redb";
/// Name prefix of files that will replace the state store, followed by a number. Leftovers of a crash are removed.
pub(crate) const INCOMING_FILE: &str = "state.redb.incoming-";

/// Returns `true` for names of files that will replace the state store.
pub(crate) fn is_incoming(name: &str) -> bool {
    let number = name.strip_prefix(INCOMING_FILE);
    number.is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
}
