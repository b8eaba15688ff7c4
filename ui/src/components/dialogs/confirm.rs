//! A page's dialog, which shows a confirmation, a form or the result of a form.

pub(super) mod form;
mod form_view;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};

use self::form_view::{draft_key, form_view};
use crate::api::ApiError;
use crate::charts::chart_span::replace_parameters;
use crate::components::{CommandLine, Dialog, Field, Form, FormError};
use crate::query::use_query;
use crate::tab_storage;

/// Pending request that modifies the cluster.
pub(crate) type ChangeFuture = Pin<Box<dyn Future<Output = Result<(), ApiError>>>>;

type Action = Arc<dyn Fn() -> ChangeFuture + Send + Sync>;

/// What the dialog shows below its title.
#[derive(Clone)]
enum Body {
    /// Buttons that run or cancel an action.
    Buttons(Action),
    Form(Arc<Form>),
    Result(ViewFn),
}

/// Contents of a dialog that precedes an action: a question, or a `Form` converted with `into`.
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
    /// Whether the action resolves what its row reports, and so stays in sight even if it is destructive.
    is_remedy: bool,
    body: Body,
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
            is_remedy: false,
            body: Body::Buttons(Arc::new(move || Box::pin(run()))),
        }
    }

    /// Creates a dialog that only shows a view and a "Done" button.
    pub(crate) fn notice(title: String, view: ViewFn) -> Self {
        Self::with_body(title, Body::Result(view))
    }

    fn with_body(title: String, body: Body) -> Self {
        Self {
            title,
            text: String::new(),
            confirm_label: "",
            command: String::new(),
            challenge: None,
            is_destructive: false,
            is_remedy: false,
            body,
        }
    }

    /// Marks the action as the remedy of its table row.
    pub(crate) fn remedy(self) -> Self {
        Self {
            is_remedy: true,
            ..self
        }
    }

    /// Returns `true` if a table offers the action only in a row's menu, in red.
    pub(crate) fn belongs_in_menu(&self) -> bool {
        self.is_destructive && !self.is_remedy
    }

    /// Marks the action as non-destructive.
    pub(crate) fn non_destructive(self) -> Self {
        Self {
            is_destructive: false,
            ..self
        }
    }
}

impl From<Form> for Confirmation {
    fn from(form: Form) -> Self {
        Self::with_body(form.title.clone(), Body::Form(Arc::new(form)))
    }
}

/// State of the page's dialog, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct ConfirmContext {
    /// Contents, and the URL at which they were opened.
    pending: RwSignal<Option<(Confirmation, String)>>,
    is_open: RwSignal<bool>,
    url: Memo<String>,
}

impl ConfirmContext {
    /// Provides the context to the current page.
    pub(crate) fn provide() -> Self {
        let location = use_location();
        let context = Self {
            pending: RwSignal::new(None),
            is_open: RwSignal::new(false),
            url: Memo::new(move |_| {
                format!("{}?{}", location.pathname.get(), location.search.get())
            }),
        };
        provide_context(context);
        context
    }

    /// Opens the dialog with a `Confirmation` or a `Form`.
    pub(crate) fn open(self, pending: impl Into<Confirmation>) {
        self.show(pending.into());
    }

    /// Opens the dialog with a view and a "Done" button.
    pub(crate) fn show_result(self, title: String, view: ViewFn) {
        self.show(Confirmation::notice(title, view));
    }

    fn show(self, contents: Confirmation) {
        // `None` if the page has been unmounted.
        if let Some(url) = self.url.try_get_untracked() {
            self.discard_draft();
            self.pending.set(Some((contents, url)));
            self.is_open.set(true);
        }
    }

    /// Closes the dialog.
    pub(crate) fn close(self) {
        self.is_open.set(false);
    }

    fn discard_draft(self) {
        self.pending.with_untracked(|pending| {
            if let Some((contents, _)) = pending {
                tab_storage::remove(&draft_key(&contents.title));
            }
        });
    }

    /// Opens a dialog when the URL has the query parameter `name`, and removes the parameter when the dialog closes.
    /// `contents` is reactive, and can return `None` until the data that it needs has loaded.
    pub(crate) fn open_on_query(
        self,
        name: &'static str,
        contents: impl Fn() -> Option<Confirmation> + 'static,
    ) {
        self.follow_query(name, Box::new(contents));
    }

    fn follow_query(self, name: &'static str, contents: Box<dyn Fn() -> Option<Confirmation>>) {
        let location = use_location();
        let query = use_query();
        let navigate = use_navigate();
        let page = location.pathname.get_untracked();

        // The effect's value is whether the dialog has been opened for the parameter.
        Effect::new(move |was_opened: Option<bool>| {
            if location.pathname.get() != page || query.with(|query| query.get(name).is_none()) {
                return false;
            }

            if was_opened != Some(true) {
                let Some(contents) = contents() else {
                    return false;
                };
                self.show(contents);
            }

            if !self.is_open.get() {
                let url =
                    replace_parameters(&page, &location.search.get_untracked(), &[(name, None)]);
                let options = NavigateOptions {
                    replace: true,
                    scroll: false,
                    ..NavigateOptions::default()
                };
                navigate(&url, options);
            }
            true
        });
    }
}

/// Modal dialog for the confirmations and forms of a page. Increments `refresh` after an action succeeds.
#[component]
pub(crate) fn ConfirmDialog(confirm: ConfirmContext, refresh: RwSignal<u32>) -> impl IntoView {
    let ConfirmContext {
        pending,
        is_open,
        url,
    } = confirm;

    // Close the dialog on navigation, and drop its contents once it is closed.
    Effect::new(move || {
        let url = url.get();
        let has_moved = pending
            .with_untracked(|pending| pending.as_ref().map(|(_, opened_at)| *opened_at != url));
        match (is_open.get(), has_moved) {
            (true, Some(false)) | (_, None) => {}
            _ => {
                confirm.discard_draft();
                pending.set(None);
                is_open.set(false);
            }
        }
    });

    let contents = move || pending.get().map(|(contents, _)| contents);
    let title = Signal::derive(move || {
        contents()
            .map(|contents| contents.title)
            .unwrap_or_default()
    });
    let wide = Signal::derive(move || {
        contents().is_some_and(|contents| matches!(contents.body, Body::Result(_)))
    });
    let body = move |contents: Confirmation| match contents.body.clone() {
        Body::Buttons(run) => question(contents, run, confirm, refresh),
        Body::Form(form) => form_view(form, confirm, refresh),
        Body::Result(view) => result(&view, confirm),
    };

    // Keyed, so that the elements of one form are not reused for the next.
    let serial = Memo::new(move |previous: Option<&u32>| {
        pending.track();
        previous.map_or(0, |serial| serial + 1)
    });
    view! {
        <Dialog open=is_open title wide>
            <For each=move || [serial.get()] key=|serial| *serial children=move |_| untrack(|| contents().map(body))/>
        </Dialog>
    }
    .into_any()
}

fn result(view: &ViewFn, confirm: ConfirmContext) -> AnyView {
    // The submit button that had the focus is gone.
    let element = NodeRef::<leptos::html::Div>::new();
    Effect::new(move || {
        if let Some(element) = element.get() {
            let _ = element.focus();
        }
    });

    view! {
        <div class="form dialog-result" tabindex="-1" node_ref=element>
            {view.run()}
            <div class="form-buttons">
                <button class="primary" on:click=move |_| confirm.close()>"Done"</button>
            </div>
        </div>
    }
    .into_any()
}

fn question(
    confirmation: Confirmation,
    run: Action,
    confirm: ConfirmContext,
    refresh: RwSignal<u32>,
) -> AnyView {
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
            let is_open = busy.try_set(false).is_none();
            match result {
                Ok(()) => {
                    if is_open {
                        confirm.close();
                    }
                    let _ = refresh.try_update(|count| *count += 1);
                }
                Err(error) => {
                    let _ = failure.try_set(Some(error));
                }
            }
        });
    };

    let command = (!confirmation.command.is_empty()).then(|| {
        view! {
            <p class="muted small command-label">"Equivalent command:"</p>
            <CommandLine text=confirmation.command/>
        }
    });

    let field = confirmation.challenge.map(|(_, hint)| {
        view! {
            <p class="muted small">{hint}</p>
            <Field id="confirm-input" label="Confirmation" value=input autocomplete="off" focus=true/>
        }
    });

    view! {
        <p class="confirm-text">{confirmation.text}</p>
        <form class="form" on:submit=submit>
            {field}
            <FormError failure/>
            <div class="form-buttons">
                <button type="button" on:click=move |_| confirm.close()>"Cancel"</button>
                <button class="primary" class:danger=confirmation.is_destructive type="submit" disabled=is_blocked>
                    {confirmation.confirm_label}
                </button>
            </div>
        </form>
        {command}
    }
    .into_any()
}
