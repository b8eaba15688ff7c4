//! Reactive query parameters of the current URL.

use kvorum_ui_logic::query::Query;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

/// Returns the current URL's query string.
pub(crate) fn use_query() -> Memo<Query> {
    let search = use_location().search;
    Memo::new(move |_| Query::new(search.get()))
}
