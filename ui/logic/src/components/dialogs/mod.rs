//! Contents of modal dialogs.

pub mod confirm;
