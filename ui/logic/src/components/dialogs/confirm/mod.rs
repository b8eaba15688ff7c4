//! Contents of a page's dialog: a confirmation, a form or the result of a form.

pub mod form;

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use kvorum_admin_api::ByteString;

use crate::api::ApiError;
use crate::components::dialogs::confirm::form::Form;

/// Pending request that modifies the cluster.
pub type ChangeFuture = Pin<Box<dyn Future<Output = Result<(), ApiError>>>>;

/// Function that sends a change to the server. The console passes it in, because the HTTP client needs a browser.
pub type SendChange<T> = fn(T) -> ChangeFuture;

/// What the confirm button runs.
pub type Action = Arc<dyn Fn() -> ChangeFuture + Send + Sync>;

/// View that a dialog shows as a result. Its type is erased, because this crate does not know Leptos.
#[derive(Clone)]
pub struct ResultView(Arc<dyn Any + Send + Sync>);

impl ResultView {
    /// Wraps a view. Pages call the console's `result_view`, which chooses the type that the dialog expects.
    pub fn new(view: impl Any + Send + Sync) -> Self {
        Self(Arc::new(view))
    }

    /// Returns the view if it has the type `V`.
    pub fn downcast<V: Any>(&self) -> Option<&V> {
        self.0.downcast_ref()
    }
}

/// What the dialog shows below its title.
#[derive(Clone)]
pub enum Body {
    /// Buttons that run or cancel an action.
    Buttons(Action),
    Form(Arc<Form>),
    Result(ResultView),
}

/// Contents of a dialog that precedes an action: a question, or a `Form` converted with `into`.
#[derive(Clone)]
pub struct Confirmation {
    pub title: String,
    pub text: String,
    /// Label of the confirm button.
    pub confirm_label: &'static str,
    /// Equivalent CLI command, or empty if there is none.
    pub command: String,
    /// Text that the user must type to confirm, and a hint about it.
    pub challenge: Option<(String, String)>,
    /// Whether the confirm button is red.
    pub is_destructive: bool,
    /// Whether the action resolves what its row reports, and so stays in sight even if it is destructive.
    is_remedy: bool,
    /// Keys that the user must be allowed to write. With an empty list, any key will do; `None` if the action is not about keys.
    pub written_keys: Option<Vec<Vec<u8>>>,
    pub body: Body,
}

impl Confirmation {
    /// Creates a confirmation for a destructive action, which `run` performs.
    pub fn new<F>(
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
            written_keys: None,
            body: Body::Buttons(Arc::new(move || Box::pin(run()))),
        }
    }

    /// Creates a dialog that only shows a view and a "Done" button.
    pub fn notice(title: String, view: ResultView) -> Self {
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
            written_keys: None,
            body,
        }
    }

    /// Marks the action as the remedy of its table row.
    pub fn remedy(self) -> Self {
        Self {
            is_remedy: true,
            ..self
        }
    }

    /// Marks the action as a change of these keys, so that a table offers it only to users who may write them.
    pub fn writing(self, keys: &[ByteString]) -> Self {
        Self {
            written_keys: Some(keys.iter().map(ByteString::bytes).collect()),
            ..self
        }
    }

    /// Returns `true` if a table offers the action only in a row's menu, in red.
    pub fn belongs_in_menu(&self) -> bool {
        self.is_destructive && !self.is_remedy
    }

    /// Marks the action as non-destructive.
    pub fn non_destructive(self) -> Self {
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

/// `SendChange` for tests, which never confirm a dialog.
#[cfg(test)]
pub(crate) fn never_send<T>(_: T) -> ChangeFuture {
    unreachable!("tests send no requests")
}
