//! Relative timestamp, such as "5 min ago".

use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::live_context::use_live;

/// Elapsed time, with the exact time as a tooltip.
#[component]
pub(crate) fn RelativeTime(unix_ms: i64) -> impl IntoView {
    let context = use_live();
    let text = Memo::new(move |_| {
        describe_age(
            context
                .clock_ms
                .get()
                .saturating_sub(unix_ms.unsigned_abs()),
        )
    });
    view! { <time title=format::moment(unix_ms) datetime=format::moment(unix_ms)>{text}</time> }
}

/// Formats an age in one unit. Seconds count in tens, so that an idle page is not redrawn every second.
fn describe_age(elapsed_ms: u64) -> String {
    match elapsed_ms / 1000 {
        0..10 => "just now".to_owned(),
        seconds @ 10..60 => format!("{} s ago", seconds / 10 * 10),
        seconds @ 60..3600 => format!("{} min ago", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h ago", seconds / 3600),
        seconds => format!("{} d ago", seconds / 86_400),
    }
}
