//! Confirmation dialog for irreversible or disruptive actions.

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

/// Pending request that modifies the cluster.
pub(crate) type ChangeFuture = Pin<Box<dyn Future<Output = Result<(), ApiError>>>>;

/// Contents of a confirmation dialog, and the action to run.
#[derive(Clone)]
pub(crate) struct Confirmation {
    pub(crate) title: String,
    pub(crate) text: String,
    /// Label of the confirm button.
    pub(crate) confirm_label: &'static str,
    /// Equivalent CLI command, or empty if there is none.
    pub(crate) command: String,
    /// Text that the user must type to confirm, and a hint about it.
    pub(crate) challenge: Option<(String, String)>,
    /// Whether the confirm button is red.
    is_destructive: bool,
    run: Arc<dyn Fn() -> ChangeFuture + Send + Sync>,
}

impl Confirmation {
    /// Creates a confirmation for a destructive action, which `run` performs.
    pub(crate) fn new<F>(
        title: String,
        text: String,
        confirm_label: &'static str,
        command: String,
        run: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), ApiError>> + 'static,
    {
        Self {
            title,
            text,
            confirm_label,
            command,
            challenge: None,
            is_destructive: true,
            run: Arc::new(move || Box::pin(run())),
        }
    }

    /// Marks the action as non-destructive.
    pub(crate) fn non_destructive(self) -> Self {
        Self {
            is_destructive: false,
            ..self
        }
    }
}

/// Pending confirmation, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct ConfirmContext(RwSignal<Option<Confirmation>>);

impl ConfirmContext {
    /// Provides the context to the current page.
    pub(crate) fn provide() -> Self {
        let context = Self(RwSignal::new(None));
        provide_context(context);
        context
    }

    /// Opens the dialog.
    pub(crate) fn open(self, pending: impl Into<Confirmation>) {
        self.0.set(Some(pending.into()));
    }
}

/// Modal confirmation dialog. Increments `refresh` after the action succeeds.
#[component]
pub(crate) fn ConfirmDialog(confirm: ConfirmContext, refresh: RwSignal<u32>) -> impl IntoView {
    let dialog = NodeRef::<Dialog>::new();
    let ConfirmContext(pending) = confirm;
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        let is_pending = pending.with(Option::is_some);
        if is_pending && !dialog.open() {
            // Fails only if the dialog is not in the DOM.
            let _ = dialog.show_modal();
        } else if !is_pending && dialog.open() {
            dialog.close();
        }
    });

    // Close the dialog on navigation.
    let location = use_location();
    Effect::new(move |previous: Option<(String, String)>| {
        let current = (location.pathname.get(), location.search.get());
        if previous.is_some_and(|previous| previous != current) {
            pending.set(None);
        }
        current
    });

    let content = move || {
        pending
            .get()
            .map(|confirmation| view! { <DialogContent confirmation pending refresh/> })
    };

    view! {
        <dialog
            class="help confirm"
            node_ref=dialog
            aria-labelledby="confirm-title"
            on:cancel=move |_: leptos::ev::Event| pending.set(None)
            on:close=move |_| pending.set(None)
        >
            {content}
        </dialog>
    }
}

#[component]
fn DialogContent(
    confirmation: Confirmation,
    pending: RwSignal<Option<Confirmation>>,
    refresh: RwSignal<u32>,
) -> impl IntoView {
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let input = RwSignal::new(String::new());
    let expected = confirmation
        .challenge
        .as_ref()
        .map(|(word, _)| word.clone());
    let is_blocked = Memo::new(move |_| {
        let differs = expected
            .as_ref()
            .is_some_and(|word| input.with(|input| input.trim() != word));
        differs || busy.get()
    });

    let run = confirmation.run;
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if is_blocked.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let request = run();
        spawn_local(async move {
            let result = request.await;
            let _ = busy.try_set(false);
            match result {
                Ok(()) => {
                    pending.set(None);
                    let _ = refresh.try_update(|count| *count += 1);
                }
                Err(error) => {
                    let _ = failure.try_set(Some(error));
                }
            }
        });
    };

    let command = if confirmation.command.is_empty() {
        view! { <p class="muted small command-label">"No equivalent etcdctl command."</p> }
            .into_any()
    } else {
        view! {
            <p class="muted small command-label">"Equivalent command:"</p>
            <CommandLine text=confirmation.command/>
        }
        .into_any()
    };

    let field = confirmation.challenge.map(|(_, hint)| {
        view! {
            <p class="muted small">{hint}</p>
            <Field id="confirm-input" label="Confirmation" value=input autocomplete="off" focus=true/>
        }
    });

    view! {
        <h2 id="confirm-title">{confirmation.title}</h2>
        <p class="confirm-text">{confirmation.text}</p>
        <form class="form" on:submit=submit>
            {field}
            <FormError failure/>
            <div class="form-buttons">
                <button type="button" on:click=move |_| pending.set(None)>"Cancel"</button>
                <button class="primary" class:danger=confirmation.is_destructive type="submit" disabled=is_blocked>
                    {confirmation.confirm_label}
                </button>
            </div>
        </form>
        {command}
    }
}
