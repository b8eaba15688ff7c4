//! Relative timestamp, such as "5 min ago".

use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::live_context::use_live;

/// Elapsed time, with the exact time as a tooltip.
#[component]
pub(crate) fn RelativeTime(unix_ms: i64) -> impl IntoView {
    let context = use_live();
    let text = move || {
        let elapsed_ms = context
            .clock_ms
            .get()
            .saturating_sub(unix_ms.unsigned_abs());
        match elapsed_ms / 60_000 {
            0 => "just now".to_owned(),
            minutes @ 1..60 => format!("{minutes} min ago"),
            _ => format!("{} ago", format::duration(elapsed_ms)),
        }
    };
    view! { <time title=format::moment(unix_ms) datetime=format::moment(unix_ms)>{text}</time> }
}
