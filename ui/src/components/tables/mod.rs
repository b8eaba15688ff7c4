//! Declarative tables with sorting and filtering.

mod data_tables;

pub(crate) use data_tables::{DataTables, table_card};
