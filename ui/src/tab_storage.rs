//! Drafts and form input in session storage. They belong to the signed-in user and are deleted when that user signs out
//! or another user signs in.
//!
//! Session storage can be full or disabled, and browsers write it to disk. The edits of keys are therefore also held in
//! memory, and secret ones only there.

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use leptos::ev;
use leptos::prelude::*;

/// Prefix of all storage keys.
const KEY_PREFIX: &str = "kvorum.draft.";
/// Name of the value that says which user owns the drafts.
const OWNER: &str = "owner";
/// Start of the names of edited keys. Losing one of these needs a confirmation.
pub(crate) const EDIT_PREFIX: &str = "edit.";

thread_local! {
    static MEMORY: RefCell<BTreeMap<String, Box<dyn Any>>> = const { RefCell::new(BTreeMap::new()) };
}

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

/// Keeps a value in memory, until the page is reloaded.
pub(crate) fn hold(name: &str, value: impl Any) {
    MEMORY.with_borrow_mut(|memory| memory.insert(name.to_owned(), Box::new(value)));
}

/// Returns the value that [`hold`] has kept.
pub(crate) fn held<T: Any + Clone>(name: &str) -> Option<T> {
    MEMORY.with_borrow(|memory| memory.get(name)?.downcast_ref().cloned())
}

/// Returns the names of all values, in storage or in memory.
fn names() -> BTreeSet<String> {
    let mut names: BTreeSet<String> = MEMORY.with_borrow(|memory| memory.keys().cloned().collect());
    if let Some(storage) = storage() {
        let keys = (0..storage.length().unwrap_or_default())
            .filter_map(|index| storage.key(index).ok()?);
        names.extend(keys.filter_map(|key| Some(key.strip_prefix(KEY_PREFIX)?.to_owned())));
    }
    names
}

/// Returns the names of the unsaved edits, without [`EDIT_PREFIX`].
pub(crate) fn edits() -> Vec<String> {
    let names = names().into_iter();
    names
        .filter_map(|name| Some(name.strip_prefix(EDIT_PREFIX)?.to_owned()))
        .collect()
}

/// Makes the browser ask before it closes or reloads a tab that has unsaved edits.
pub(crate) fn warn_before_closing() {
    // The listener lasts as long as the page.
    let _ = window_event_listener(ev::beforeunload, |event| {
        if !edits().is_empty() {
            event.prevent_default();
        }
    });
}

pub(crate) fn remove(name: &str) {
    MEMORY.with_borrow_mut(|memory| memory.remove(name));
    if let Some(storage) = storage() {
        let _ = storage.remove_item(&format!("{KEY_PREFIX}{name}"));
    }
}

/// Sets the owner of the drafts, deleting those of any previous owner.
pub(crate) fn set_owner(account: &str) {
    if held(OWNER).or_else(|| load(OWNER)).as_deref() != Some(account) {
        clear();
        hold(OWNER, account.to_owned());
        save(OWNER, account);
    }
}

/// Deletes all drafts.
pub(crate) fn clear() {
    names().iter().for_each(|name| remove(name));
}
