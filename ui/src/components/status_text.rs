//! A text behind a marker for its level.

use kvorum_ui_logic::components::status::Status;
use leptos::prelude::*;

/// `help` is the tooltip; empty for none.
pub(crate) fn status_text(Status { level, text }: Status, help: &'static str) -> AnyView {
    let title = (!help.is_empty()).then_some(help);
    view! { <span class="status-text" data-level=level title=title><i class="dot"></i><span>{text}</span></span> }.into_any()
}
