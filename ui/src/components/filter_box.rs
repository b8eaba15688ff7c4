//! Text filter input.

use kvorum_ui_logic::charts::chart_span::replace_parameters;
use kvorum_ui_logic::icons::IconName;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};

use crate::components::Icon;
use crate::query::use_query;

/// Text filter input. Updates `filter` on every keystroke, and the query parameter `parameter` on Enter or blur.
#[component]
pub(crate) fn FilterBox(
    filter: RwSignal<String>,
    parameter: &'static str,
    hint: &'static str,
) -> impl IntoView {
    let location = use_location();
    let query = use_query();
    let navigate = use_navigate();
    Effect::new(move || filter.set(query.with(|query| query.get(parameter)).unwrap_or_default()));

    let store = move |_| {
        let text = filter.get_untracked();
        let text = Some(&*text).filter(|text| !text.is_empty());
        let path = location.pathname.get_untracked();
        let search = location.search.get_untracked();
        let options = NavigateOptions {
            replace: true,
            scroll: false,
            ..NavigateOptions::default()
        };

        navigate(
            &replace_parameters(&path, &search, &[(parameter, text)]),
            options,
        );
    };

    view! {
        <div class="prefix">
            <label for="find"><Icon shape=IconName::Search/><span class="sr-only">"Filter"</span></label>
            <input
                id="find"
                type="text"
                prop:value=filter
                placeholder=format!("Filter by {hint}")
                autocomplete="off"
                spellcheck="false"
                on:input=move |event| filter.set(event_target_value(&event))
                on:change=store
            />
        </div>
    }
    .into_any()
}
