//! Modal dialogs: confirmations, declarative forms, and a frame for custom content.
//!
//! A page calls `ConfirmContext::provide` and renders one `ConfirmDialog`, which shows whichever `Confirmation` or
//! `Form` is opened through the context. `form` has an example.

mod confirm;
mod dialog;
mod form;
mod form_view;

pub(crate) use confirm::{ChangeFuture, ConfirmContext, ConfirmDialog, Confirmation};
pub(crate) use dialog::Dialog;
pub(crate) use form::{Form, FormField, FormOutcome, FormValues};
