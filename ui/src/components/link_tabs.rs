//! Tabs implemented as links, so that the selection is stored in the URL.

use leptos::prelude::*;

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
