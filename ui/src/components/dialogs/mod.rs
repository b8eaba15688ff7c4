//! Modal dialogs: confirmations, declarative forms, and a frame for custom content.
//!
//! A page calls `ConfirmContext::provide` and renders one `ConfirmDialog`, which shows whichever `Confirmation` or
//! `Form` is opened through the context. `kvorum_ui_logic::components::dialogs::confirm::form` has an example.

mod confirm;
mod dialog;

pub(crate) use confirm::{ConfirmContext, ConfirmDialog, result_view};
pub(crate) use dialog::Dialog;
