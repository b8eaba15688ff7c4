//! Highlighted JSON and YAML, for display and for editing.

use leptos::prelude::*;

use crate::text::highlight;

/// Renders a text as highlighted spans.
pub(super) fn highlighted(text: &str) -> AnyView {
    let tokens = highlight::tokens(text).into_iter();
    let spans =
        tokens.map(|(kind, token)| view! { <span class=kind.class()>{token.to_owned()}</span> });
    spans.collect_view().into_any()
}

/// Text area with highlighting. Its own text is transparent, and a highlighted copy beneath it determines its height.
#[component]
pub(super) fn CodeEditor(id: &'static str, text: RwSignal<String>) -> impl IntoView {
    // Without the extra newline, an empty last line would have no height.
    view! {
        <div class="code-editor">
            <div>
                <pre aria-hidden="true">{move || text.with(|text| highlighted(text))}"\n"</pre>
                <textarea
                    id=id
                    data-first=""
                    spellcheck="false"
                    autocapitalize="none"
                    prop:value=move || text.get()
                    on:input=move |event| text.set(event_target_value(&event))
                ></textarea>
            </div>
        </div>
    }
    .into_any()
}
