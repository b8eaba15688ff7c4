//! Drafts and form input in session storage. They belong to the signed-in user and are deleted when that user signs out
//! or another user signs in.

use leptos::prelude::*;

/// Prefix of all storage keys.
const KEY_PREFIX: &str = "kvorum.draft.";
/// Storage key for the name of the user who owns the drafts.
const OWNER: &str = "kvorum.drafts-of";

fn storage() -> Option<web_sys::Storage> {
    window().session_storage().ok()?
}

pub(crate) fn load(name: &str) -> Option<String> {
    storage()?.get_item(&format!("{KEY_PREFIX}{name}")).ok()?
}

/// Saves a value. Does nothing if storage is unavailable, as in private browsing.
pub(crate) fn save(name: &str, text: &str) {
    if let Some(storage) = storage() {
        let _ = storage.set_item(&format!("{KEY_PREFIX}{name}"), text);
    }
}

pub(crate) fn remove(name: &str) {
    if let Some(storage) = storage() {
        let _ = storage.remove_item(&format!("{KEY_PREFIX}{name}"));
    }
}

/// Sets the owner of the drafts, deleting those of any previous owner.
pub(crate) fn set_owner(account: &str) {
    let Some(storage) = storage() else { return };
    if storage.get_item(OWNER).ok().flatten().as_deref() != Some(account) {
        clear();
        let _ = storage.set_item(OWNER, account);
    }
}

/// Deletes all drafts.
pub(crate) fn clear() {
    let Some(storage) = storage() else { return };
    let names = (0..storage.length().unwrap_or_default()).filter_map(|n| storage.key(n).ok()?);
    // Collect first, because removing an item shifts the indices.
    let names: Vec<String> = names.filter(|name| name.starts_with(KEY_PREFIX)).collect();
    for name in names {
        let _ = storage.remove_item(&name);
    }
}
