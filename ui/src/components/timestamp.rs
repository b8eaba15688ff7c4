//! Timestamp in the selected time zone, with UTC as a tooltip.

use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::{api, time_zone};

/// Shows the time of day, preceded by the date unless it is today.
#[component]
pub(crate) fn Timestamp(unix_ms: u64) -> impl IntoView {
    let utc = format::moment(unix_ms.cast_signed());
    let text = move || {
        let (day, time) = time_zone::day_and_time(unix_ms.cast_signed());
        let (today, _) = time_zone::day_and_time(api::now_ms().cast_signed());
        if day == today {
            time
        } else {
            format!("{day} {time}")
        }
    };
    view! { <time datetime=utc.clone() title=utc>{text}</time> }
}
