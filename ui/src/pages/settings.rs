//! Settings page: the members' effective settings and their logs.

mod effective;
mod log;
mod log_lines;

use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::charts::chart_span::replace_parameters;
use crate::components::{ConfirmContext, DataTables, FilterBox, LinkTab, LinkTabs};
use crate::query::use_query;
use log::MemberLogs;

const HREF: &str = "/settings";
/// Polling interval for settings, which rarely change.
const REFRESH_MS: u32 = 30_000;

#[component]
pub(crate) fn SettingsPage() -> impl IntoView {
    let query = use_query();
    let is_log = Memo::new(move |_| query.with(|query| query.get("tab")).is_some());
    let tabs = choices("tab", fixed(&[("", "Effective"), ("log", "Logs")]));
    view! {
        <div class="page settings">
            <header class="head">
                <h1 tabindex="-1">"Settings"</h1>
                <span class="spacer"></span>
                <LinkTabs label="View" choices=tabs/>
            </header>
            {move || if is_log.get() {
                view! { <MemberLogs/> }.into_any()
            } else {
                view! { <EffectiveSettings/> }.into_any()
            }}
        </div>
    }
    .into_any()
}

#[component]
fn EffectiveSettings() -> impl IntoView {
    let query = use_query();
    let params = Memo::new(move |_| {
        let get = |name: &str| query.with(|query| query.get(name)).unwrap_or_default();
        format!("{}\n{}", get("only"), get("find"))
    });
    let options = [
        ("", "All"),
        (effective::SET, "Configured"),
        (effective::DIFFERENT, "Mismatched"),
    ];
    let only = choices("only", fixed(&options));
    let filter = RwSignal::new(String::new());

    let refresh = RwSignal::new(0);
    let confirm = ConfirmContext::provide();
    view! {
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="name, description or value"/>
            <LinkTabs label="Settings" choices=only/>
        </div>
        <DataTables params fetch=effective::fetch refresh_ms=REFRESH_MS refresh confirm/>
    }
    .into_any()
}

/// Values of a query parameter, with their labels.
type Options = Vec<(String, String)>;

fn fixed(options: &[(&str, &str)]) -> Signal<Options> {
    let owned = |(value, label): &(&str, &str)| ((*value).to_owned(), (*label).to_owned());
    Signal::stored(options.iter().map(owned).collect())
}

/// Returns tabs that set a query parameter. An empty value removes the parameter.
fn choices(parameter: &'static str, options: Signal<Options>) -> Memo<Vec<LinkTab<String>>> {
    let search = use_location().search;
    let query = use_query();
    Memo::new(move |_| {
        let selected = query.with(|query| query.get(parameter)).unwrap_or_default();
        let link = |(value, label): (String, String)| {
            let set = Some(&*value).filter(|value| !value.is_empty());
            LinkTab {
                label,
                href: search.with(|search| replace_parameters(HREF, search, &[(parameter, set)])),
                selected: value == selected,
            }
        };
        options.get().into_iter().map(link).collect()
    })
}
