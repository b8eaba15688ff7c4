//! A [`load`] that records its calls, and the [checks](history_check) of that history.
#![allow(clippy::print_stdout, reason = "tests print what they have measured")]

pub mod history_check;
pub mod load;
