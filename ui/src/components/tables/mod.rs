//! Declarative tables with sorting and filtering.

mod data_tables;

pub(crate) use data_tables::{DataTables, TablesFuture, table_card};
