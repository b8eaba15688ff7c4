//! Badge with the author of a change to a key.

use kvorum_admin_api::ChangeAuthor;
use leptos::prelude::*;

/// Renders the user's name, or what happened instead. The tooltip has the full description.
pub(crate) fn author_badge(author: &ChangeAuthor) -> AnyView {
    let name = author.name();
    let title = format!("Changed by {author}");
    view! { <span class="badge author" data-level="neutral" title=title>{name.to_owned()}</span> }
        .into_any()
}
