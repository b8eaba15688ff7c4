//! Helpers that several features share. The harness itself is the library `kvorum_tests`.

pub(crate) mod background_client;
pub(crate) mod certificates;
pub(crate) mod compare;
pub(crate) mod encodings;
pub(crate) mod faketime;
pub(crate) mod files;
pub(crate) mod name_server;

/// Removes the padding from the lines of a table, so that cells are separated by one space.
pub(crate) fn single_spaced(table: &str) -> String {
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    table.lines().map(line).collect::<Vec<_>>().join("\n")
}
