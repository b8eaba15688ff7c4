//! Timestamp in the selected time zone, with UTC as a tooltip.

use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::settings::Settings;

/// Shows the time of day, preceded by the date unless it is today and in local time.
#[component]
pub(crate) fn Timestamp(unix_ms: u64) -> impl IntoView {
    let date = js_sys::Date::new(&(unix_ms as f64).into());
    let is_today = date.to_date_string() == js_sys::Date::new_0().to_date_string();
    let time = format!(
        "{:02}:{:02}:{:02}",
        date.get_hours(),
        date.get_minutes(),
        date.get_seconds()
    );

    let day = if is_today {
        String::new()
    } else {
        format!("{} ", date.to_date_string())
    };
    let utc = format::moment(unix_ms as i64);
    let in_utc = utc.replace('T', " ").replace('Z', " UTC");
    let settings = use_context::<Settings>();
    let text = move || {
        if settings.is_some_and(|settings| settings.is_utc.get()) {
            in_utc.clone()
        } else {
            format!("{day}{time}")
        }
    };
    view! { <time datetime=utc.clone() title=utc>{text}</time> }
}
