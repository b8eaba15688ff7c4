//! Declarative tables with sorting and filtering.

mod data_tables;
mod row_order;

pub(crate) use data_tables::{Cell, DataTable, DataTables, TableRow, TablesFuture, table_card};
