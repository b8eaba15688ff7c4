//! Logic of the layout around the pages: the command palette.

pub mod commands;
