//! Switches between the options of a view. They are links, so that the selection is stored in the URL.

use kvorum_ui_logic::charts::chart_span::replace_parameters;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::query::use_query;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinkTab<L = &'static str> {
    pub(crate) label: L,
    pub(crate) href: String,
    pub(crate) selected: bool,
}

#[component]
pub(crate) fn LinkTabs<L>(label: &'static str, choices: Memo<Vec<LinkTab<L>>>) -> impl IntoView
where
    L: Clone + PartialEq + Into<String> + Send + Sync + 'static,
{
    let link = |choice: LinkTab<L>| {
        let label: String = choice.label.into();
        view! {
            <a
                href=choice.href
                prop:replace=true
                data-noscroll=""
                aria-current=choice.selected.then_some("true")
            >
                {label}
            </a>
        }
    };
    view! {
        <div class="switch" role="group" aria-label=label>
            {move || choices.get().into_iter().map(link).collect_view()}
        </div>
    }
}

/// Returns a constant list of values and labels for `QueryTabs`.
pub(crate) fn fixed_options(options: &[(&str, &str)]) -> Signal<Vec<(String, String)>> {
    let owned = |(value, label): &(&str, &str)| ((*value).to_owned(), (*label).to_owned());
    Signal::stored(options.iter().map(owned).collect())
}

/// Tabs that set one query parameter and keep the others. An empty value removes the parameter.
#[component]
pub(crate) fn QueryTabs(
    label: &'static str,
    parameter: &'static str,
    options: Signal<Vec<(String, String)>>,
) -> impl IntoView {
    let location = use_location();
    let query = use_query();
    let choices = Memo::new(move |_| {
        let selected = query.with(|query| query.get(parameter)).unwrap_or_default();
        let link = |(value, label): (String, String)| {
            let set = Some(&*value).filter(|value| !value.is_empty());
            LinkTab {
                label,
                href: replace_parameters(
                    &location.pathname.get(),
                    &location.search.get(),
                    &[(parameter, set)],
                ),
                selected: value == selected,
            }
        };
        options.get().into_iter().map(link).collect()
    });
    view! { <LinkTabs label choices/> }.into_any()
}
