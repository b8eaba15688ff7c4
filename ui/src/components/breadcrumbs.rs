//! Breadcrumb navigation for key prefixes.

use leptos::prelude::*;

/// Renders `links`, given as label and URL, outermost first. The last link is the current folder.
#[component]
pub(crate) fn Breadcrumbs(links: Memo<Vec<(String, String)>>) -> impl IntoView {
    let crumbs = move || {
        let links = links.get();
        let last = links.len().saturating_sub(1);
        let crumb = |(index, (name, href)): (usize, (String, String))| {
            let current = (index == last).then_some("page");
            view! { <li><a href=href data-noscroll="" aria-current=current>{name}</a></li> }
        };
        links.into_iter().enumerate().map(crumb).collect_view()
    };
    view! { <nav class="crumbs" aria-label="Breadcrumbs"><ol>{crumbs}</ol></nav> }
}
