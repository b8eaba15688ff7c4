//! A page's dialog, which shows a confirmation, a form or the result of a form.

mod form_view;

use kvorum_ui_logic::charts::chart_span::replace_parameters;
use kvorum_ui_logic::components::dialogs::confirm::{Action, Body, Confirmation, ResultView};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};

use self::form_view::{draft_key, form_view};
use crate::components::{CommandLine, Dialog, Field, FormError};
use crate::loader::{Edits, use_edits};
use crate::query::use_query;
use crate::submit::use_submit;
use crate::tab_storage;

/// State of the page's dialog, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct ConfirmContext {
    /// Contents, and the URL at which they were opened.
    pending: RwSignal<Option<(Confirmation, String)>>,
    is_open: RwSignal<bool>,
    url: Memo<String>,
    edits: Edits,
}

impl ConfirmContext {
    /// Provides the context to the current page.
    pub(crate) fn provide() -> Self {
        let location = use_location();
        let context = Self {
            edits: use_edits(),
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
    pub(crate) fn show_result(self, title: String, view: ResultView) {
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

/// Modal dialog for the confirmations and forms of a page. Notifies the [`Edits`] after an action succeeds.
#[component]
pub(crate) fn ConfirmDialog(confirm: ConfirmContext) -> impl IntoView {
    let ConfirmContext {
        pending,
        is_open,
        url,
        ..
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
        Body::Buttons(run) => question(contents, run, confirm),
        Body::Form(form) => form_view(form, confirm),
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

/// Wraps a view for `FormOutcome::view` or `Confirmation::notice`.
pub(crate) fn result_view(view: impl Into<ViewFn>) -> ResultView {
    let view: ViewFn = view.into();
    ResultView::new(view)
}

fn result(view: &ResultView, confirm: ConfirmContext) -> AnyView {
    let view: &ViewFn = view.downcast().expect("`result_view` wrapped it");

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

fn question(confirmation: Confirmation, run: Action, confirm: ConfirmContext) -> AnyView {
    let request = use_submit();
    let input = RwSignal::new(String::new());
    let expected = confirmation
        .challenge
        .as_ref()
        .map(|(word, _)| word.clone());
    let is_blocked = Memo::new(move |_| {
        let differs = expected
            .as_ref()
            .is_some_and(|word| input.with(|input| input.trim() != word));
        differs || request.is_busy.get()
    });

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if is_blocked.get_untracked() {
            return;
        }

        let change = run();
        request.send(async move {
            change.await?;
            if request.is_mounted() {
                confirm.close();
            }
            confirm.edits.notify();
            Ok(())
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
            <FormError failure=request.failure/>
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
