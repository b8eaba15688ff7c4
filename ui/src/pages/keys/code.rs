//! Highlighted JSON and YAML, for display and for editing.

use kvorum_ui_logic::text::highlight::{self, Tokens};
use leptos::ev::KeyboardEvent;
use leptos::html::Textarea;
use leptos::prelude::*;
use wasm_bindgen::prelude::wasm_bindgen;
use web_sys::HtmlTextAreaElement;

/// Height of a line in the editor, as in the style sheet.
const LINE_PX: usize = 20;
/// Number of lines that are drawn. The style sheet keeps the editor lower than that.
const DRAWN_LINES: usize = 70;

#[wasm_bindgen]
extern "C" {
    /// The only way to change a text area that keeps its undo history.
    #[wasm_bindgen(js_namespace = document, js_name = execCommand)]
    fn exec_command(name: &str, show_dialog: bool, value: &str) -> bool;
}

/// Renders a text as highlighted spans.
pub(super) fn highlighted(text: &str) -> AnyView {
    spans(highlight::tokens(text))
}

fn spans(tokens: Tokens<'_>) -> AnyView {
    let spans = tokens
        .into_iter()
        .map(|(kind, token)| view! { <span class=kind.class()>{token.to_owned()}</span> });
    spans.collect_view().into_any()
}

/// Text area with highlighting. Its own text is transparent, over a highlighted copy of only the visible lines. Lines do not
/// wrap, so the scroll position says which those are.
#[component]
pub(super) fn CodeEditor(
    id: &'static str,
    text: RwSignal<String>,
    area: NodeRef<Textarea>,
    error_line: Signal<Option<usize>>,
) -> impl IntoView {
    let scroll = RwSignal::new((0, 0));
    let first = Memo::new(move |_| usize::try_from(scroll.get().1).unwrap_or(0) / LINE_PX);
    let visible = Memo::new(move |_| {
        text.with(|text| {
            String::from_iter(
                text.split_inclusive('\n')
                    .skip(first.get())
                    .take(DRAWN_LINES),
            )
        })
    });
    let code = move || {
        visible.with(|visible| {
            text.with_untracked(|text| spans(highlight::tokens_of_part(text, visible)))
        })
    };
    let numbers = move || {
        let count = visible.with(|visible| visible.split('\n').count());
        String::from_iter((1..=count).map(|line| format!("{}\n", first.get() + line)))
    };
    let top_of = move |index: usize| format!("calc({}px - {}px)", index * LINE_PX, scroll.get().1);

    // Only a text that was not typed is written to the element, because that moves the cursor to the end.
    let is_typed = StoredValue::new(false);
    Effect::new(move || {
        text.track();
        if let Some(area) = area.get().filter(|_| !is_typed.get_value()) {
            text.with(|text| area.set_value(text));
            let _ = area.set_selection_range(0, 0);
        }
        is_typed.set_value(false);
    });
    let on_input = move |event| {
        is_typed.set_value(true);
        text.set(event_target_value(&event));
    };
    let on_scroll = move |event| {
        let area: HtmlTextAreaElement = event_target(&event);
        scroll.set((area.scroll_left(), area.scroll_top()));
    };

    view! {
        <div class="code-editor">
            {move || error_line.get().map(|line| view! { <div class="error-line" style:top=move || top_of(line.saturating_sub(1))></div> })}
            <pre aria-hidden="true" style:top=move || top_of(first.get()) style:left=move || format!("{}px", -scroll.get().0)>{code}</pre>
            <pre class="line-numbers" aria-hidden="true" style:top=move || top_of(first.get())>{numbers}</pre>
            <textarea
                id=id
                node_ref=area
                data-first=""
                wrap="off"
                spellcheck="false"
                autocapitalize="none"
                on:input=on_input
                on:scroll=on_scroll
                on:keydown=keep_indentation
            ></textarea>
        </div>
    }
    .into_any()
}

/// Starts a new line with the indentation of the current one.
fn keep_indentation(event: KeyboardEvent) {
    if event.key() != "Enter" || event.ctrl_key() || event.meta_key() || event.is_composing() {
        return;
    }

    let area: HtmlTextAreaElement = event_target(&event);
    let cursor = area.selection_start().ok().flatten().unwrap_or(0);
    // The browser counts in UTF-16.
    let before = Vec::from_iter(area.value().encode_utf16().take(cursor as usize));
    let line = before
        .rsplit(|unit| *unit == u16::from(b'\n'))
        .next()
        .unwrap_or_default();
    let line = String::from_utf16_lossy(line);
    let indentation = &line[..line.len() - line.trim_start_matches([' ', '\t']).len()];

    if exec_command("insertText", false, &format!("\n{indentation}")) {
        event.prevent_default();
    }
}

/// Moves the cursor to the start of a line, counted from 1, and scrolls that to the middle.
pub(super) fn go_to_line(area: &HtmlTextAreaElement, line: usize) {
    let text = area.value();
    let before = text
        .split_inclusive('\n')
        .take(line.saturating_sub(1))
        .flat_map(str::encode_utf16);
    let cursor = before.count().try_into().unwrap_or(0);

    let _ = area.set_selection_range(cursor, cursor);
    let _ = area.focus();
    area.set_scroll_top(i32::try_from(line * LINE_PX).unwrap_or(0) - area.client_height() / 2);
}
