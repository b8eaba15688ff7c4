//! Timestamp in the selected time zone, with UTC as a tooltip.

use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::time_zone;

/// Shows the time of day, preceded by the date unless it is today.
#[component]
pub(crate) fn Timestamp(unix_ms: u64) -> impl IntoView {
    let utc = format::moment(unix_ms.cast_signed());
    let text = move || time_zone::short(unix_ms);
    view! { <time datetime=utc.clone() title=utc>{text}</time> }
}
