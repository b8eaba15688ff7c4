//! A text behind a marker for its verdict.

use kvorum_admin_api::Finding;
use leptos::prelude::*;

/// `help` is the tooltip; empty for none.
pub(crate) fn status_text(Finding { verdict, text }: Finding, help: &'static str) -> AnyView {
    let title = (!help.is_empty()).then_some(help);
    view! { <span class="status-text" data-level=verdict.word() title=title><i class="dot"></i><span>{text}</span></span> }.into_any()
}
