//! Contents and row order of declarative tables.

pub mod data_tables;
