//! Confirmation of changes that cannot be undone or affect others.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use leptos::ev::SubmitEvent;
use leptos::html::Dialog;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::hooks::use_location;

use crate::api::ApiError;
use crate::components::{CommandLine, Field, FormError};

/// Change in progress.
pub(crate) type ChangeFuture = Pin<Box<dyn Future<Output = Result<(), ApiError>>>>;

/// Change to confirm.
#[derive(Clone)]
pub(crate) struct Confirmation {
    pub(crate) title: String,
    pub(crate) text: String,
    /// Label of the button that makes the change.
    pub(crate) yes: &'static str,
    /// Command that makes the same change; empty if there is none.
    pub(crate) command: String,
    /// Text that must be typed, with a hint.
    pub(crate) typed: Option<(String, String)>,
    /// The change takes nothing away, so its button is not red.
    is_harmless: bool,
    run: Arc<dyn Fn() -> ChangeFuture + Send + Sync>,
}

impl Confirmation {
    /// Creates the question for a change. `run` makes it.
    pub(crate) fn new<F>(
        title: String,
        text: String,
        (yes, command): (&'static str, String),
        run: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), ApiError>> + 'static,
    {
        Self {
            title,
            text,
            yes,
            command,
            typed: None,
            is_harmless: false,
            run: Arc::new(move || Box::pin(run())),
        }
    }

    /// Returns the question for a change that takes nothing away.
    pub(crate) fn harmless(self) -> Self {
        Self {
            is_harmless: true,
            ..self
        }
    }
}

/// Change that waits for confirmation, shared by context.
#[derive(Clone, Copy)]
pub(crate) struct ConfirmContext(RwSignal<Option<Confirmation>>);

impl ConfirmContext {
    /// Makes the context available to the components of a page.
    pub(crate) fn provide() -> Self {
        let context = Self(RwSignal::new(None));
        provide_context(context);
        context
    }

    /// Opens the dialog.
    pub(crate) fn ask(self, change: impl Into<Confirmation>) {
        self.0.set(Some(change.into()));
    }
}

/// Confirmation dialog. It keeps the focus and closes on Esc. `again` is incremented after a change.
#[component]
pub(crate) fn ConfirmDialog(asking: ConfirmContext, again: RwSignal<u32>) -> impl IntoView {
    let dialog = NodeRef::<Dialog>::new();
    let ConfirmContext(change) = asking;
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        match change.with(Option::is_some) {
            true if !dialog.open() => {
                // Fails only for a dialog outside of the document.
                let _ = dialog.show_modal();
            }
            false if dialog.open() => dialog.close(),
            _ => {}
        }
    });

    // The question belongs to the page that asked it.
    let location = use_location();
    Effect::new(move |before: Option<(String, String)>| {
        let now = (location.pathname.get(), location.search.get());
        if before.is_some_and(|before| before != now) {
            change.set(None);
        }
        now
    });

    let question = move || {
        change
            .get()
            .map(|asked| view! { <Question asked change again/> })
    };

    view! {
        <dialog
            class="help ask"
            node_ref=dialog
            aria-labelledby="ask-title"
            on:cancel=move |_: leptos::ev::Event| change.set(None)
            on:close=move |_| change.set(None)
        >
            {question}
        </dialog>
    }
}

#[component]
fn Question(
    asked: Confirmation,
    change: RwSignal<Option<Confirmation>>,
    again: RwSignal<u32>,
) -> impl IntoView {
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let typed = RwSignal::new(String::new());
    let wanted = asked.typed.as_ref().map(|(word, _)| word.clone());
    let unsure = Memo::new(move |_| {
        let differs = wanted
            .as_ref()
            .is_some_and(|word| typed.with(|typed| typed.trim() != word));
        differs || busy.get()
    });

    let run = asked.run;
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if unsure.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let running = run();
        spawn_local(async move {
            let answer = running.await;
            let _ = busy.try_set(false);
            match answer {
                Ok(()) => {
                    change.set(None);
                    let _ = again.try_update(|again| *again += 1);
                }
                Err(refused) => {
                    let _ = failure.try_set(Some(refused));
                }
            }
        });
    };

    let command = if asked.command.is_empty() {
        view! { <p class="quiet small ask-same">"No command of etcdctl does the same."</p> }
            .into_any()
    } else {
        view! {
            <p class="quiet small ask-same">"The same in a shell:"</p>
            <CommandLine text=asked.command/>
        }
        .into_any()
    };

    let field = asked.typed.map(|(_, hint)| {
        view! {
            <p class="quiet small">{hint}</p>
            <Field id="ask-word" label="Type it to confirm" value=typed fills="off" focus=true/>
        }
    });

    view! {
        <h2 id="ask-title">{asked.title}</h2>
        <p class="ask-text">{asked.text}</p>
        <form class="form" on:submit=submit>
            {field}
            <FormError failure/>
            <div class="ask-buttons">
                <button type="button" on:click=move |_| change.set(None)>"Cancel"</button>
                <button class="primary" class:danger=!asked.is_harmless type="submit" disabled=unsure>{asked.yes}</button>
            </div>
        </form>
        {command}
    }
}
