//! Modal dialogs: confirmations, declarative forms, and a frame for custom content.
//!
//! A page calls `ConfirmContext::provide` and renders one `ConfirmDialog`, which shows whichever `Confirmation` or
//! `Form` is opened through the context. `confirm::form` has an example.

mod confirm;
mod dialog;

pub(crate) use confirm::form::{Form, FormField, FormOutcome, FormValues};
pub(crate) use confirm::{ChangeFuture, ConfirmContext, ConfirmDialog, Confirmation};
pub(crate) use dialog::Dialog;
