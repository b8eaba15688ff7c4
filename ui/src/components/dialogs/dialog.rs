//! Frame of a modal dialog.

use kvorum_ui_logic::icons::IconName;
use leptos::ev::Event;
use leptos::html;
use leptos::prelude::*;

use crate::components::Icon;

/// Modal dialog with a title and a close button, for content that does not fit a `Form`. `children` is rendered each
/// time the dialog opens. Esc and the close button reset `open`.
#[component]
pub(crate) fn Dialog(
    open: RwSignal<bool>,
    #[prop(into)] title: Signal<String>,
    /// Whether the dialog is wide enough for tables and code.
    #[prop(optional, into)]
    wide: Signal<bool>,
    children: ChildrenFn,
) -> impl IntoView {
    let dialog = NodeRef::<html::Dialog>::new();
    let is_open = Memo::new(move |_| open.get());
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        if is_open.get() && !dialog.open() {
            // Fails only if the dialog is not in the DOM.
            let _ = dialog.show_modal();
        } else if !is_open.get() && dialog.open() {
            dialog.close();
        }
    });

    // The `close` event is delivered late, possibly after the dialog has been opened again.
    let on_close = move |_| {
        let element = dialog.try_get_untracked().flatten();
        if element.is_some_and(|dialog| !dialog.open()) {
            open.set(false);
        }
    };

    // A file input also fires `cancel`, which bubbles, when its picker is dismissed.
    let on_cancel = move |event: Event| {
        if !event.bubbles() {
            open.set(false);
        }
    };

    // The close button comes last, so that it does not take the initial focus.
    let content = move || {
        is_open.get().then(|| {
            view! {
                <h2>{title}</h2>
                {children()}
                <button class="ghost square dialog-close" aria-label="Close dialog" on:click=move |_| open.set(false)>
                    <Icon shape=IconName::Close/>
                </button>
            }
        })
    };

    view! {
        <dialog
            class="help confirm"
            class:roomy=move || wide.get()
            node_ref=dialog
            aria-label=move || is_open.get().then(|| title.get())
            on:cancel=on_cancel
            on:close=on_close
        >
            {content}
        </dialog>
    }
    .into_any()
}
