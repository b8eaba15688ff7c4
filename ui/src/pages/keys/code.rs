//! Highlighted JSON and YAML, for display and for editing.

use kvorum_ui_logic::text::highlight;
use leptos::prelude::*;

/// Number of lines above which the editor has no line numbers, because each costs an element.
const NUMBERED_LINES_MAX: usize = 5000;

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
    // A third, invisible copy has one element per line, so each number stays beside its line however it wraps.
    let numbers = move || {
        let lines = text.with(|text| text.split('\n').map(str::to_owned).collect::<Vec<_>>());
        (lines.len() <= NUMBERED_LINES_MAX).then(|| {
            lines
                .into_iter()
                .map(|line| view! { <span>{line}</span> })
                .collect_view()
        })
    };

    // Without the extra newline, an empty last line would have no height.
    view! {
        <div class="code-editor">
            <div>
                <pre aria-hidden="true">{move || text.with(|text| highlighted(text))}"\n"</pre>
                <div class="line-numbers" aria-hidden="true">{numbers}</div>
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
