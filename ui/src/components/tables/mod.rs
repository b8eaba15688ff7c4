//! Declarative tables with sorting and filtering.

mod data_tables;

pub(crate) use data_tables::{Cell, DataTable, DataTables, TableRow, TablesFuture, table_card};
