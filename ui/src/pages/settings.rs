//! Settings page: what is in force at all members and where they differ, and their logs.

mod in_force;
mod log;
mod log_lines;

use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::charts::chart_span::replace_parameters;
use crate::components::{ConfirmContext, DataTables, FilterBox, LinkTab, LinkTabs};
use crate::query::use_query;
use log::MemberLogs;

const HREF: &str = "/settings";
/// Interval between questions for the settings, which change only when a member starts.
const REFRESH_MS: u32 = 30_000;

#[component]
pub(crate) fn SettingsPage() -> impl IntoView {
    let query = use_query();
    let is_log = Memo::new(move |_| query.with(|query| query.get("tab")).is_some());
    let tabs = choices("tab", fixed(&[("", "In force"), ("log", "Log")]));
    view! {
        <div class="page settings">
            <header class="head">
                <h1 tabindex="-1">"Settings"</h1>
                <span class="spring"></span>
                <LinkTabs label="View" choices=tabs/>
            </header>
            {move || match is_log.get() {
                true => view! { <MemberLogs/> }.into_any(),
                false => view! { <SettingsInForce/> }.into_any(),
            }}
        </div>
    }
    .into_any()
}

#[component]
fn SettingsInForce() -> impl IntoView {
    let query = use_query();
    let question = Memo::new(move |_| {
        let get = |name: &str| query.with(|query| query.get(name)).unwrap_or_default();
        format!("{}\n{}", get("only"), get("find"))
    });
    let options = [
        ("", "All"),
        (in_force::SET, "Set"),
        (in_force::DIFFERENT, "Different"),
    ];
    let only = choices("only", fixed(&options));
    let filter = RwSignal::new(String::new());

    let again = RwSignal::new(0);
    let asking = ConfirmContext::provide();
    view! {
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="text in names, meanings or values"/>
            <LinkTabs label="Settings" choices=only/>
        </div>
        <DataTables question ask=in_force::ask refresh_ms=REFRESH_MS again asking/>
    }
    .into_any()
}

/// Values of a parameter with their labels.
type Options = Vec<(String, String)>;

fn fixed(options: &[(&str, &str)]) -> Signal<Options> {
    let owned = |(value, label): &(&str, &str)| ((*value).to_owned(), (*label).to_owned());
    Signal::stored(options.iter().map(owned).collect())
}

/// Returns links that set a parameter of the address. An empty value removes it.
fn choices(parameter: &'static str, options: Signal<Options>) -> Memo<Vec<LinkTab<String>>> {
    let search = use_location().search;
    let query = use_query();
    Memo::new(move |_| {
        let chosen = query.with(|query| query.get(parameter)).unwrap_or_default();
        let link = |(value, label): (String, String)| {
            let set = Some(&*value).filter(|value| !value.is_empty());
            LinkTab {
                label,
                href: search.with(|search| replace_parameters(HREF, search, &[(parameter, set)])),
                chosen: value == chosen,
            }
        };
        options.get().into_iter().map(link).collect()
    })
}
