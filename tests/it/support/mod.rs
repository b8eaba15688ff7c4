//! Shared helpers: a gRPC client (`rpc`, start there), comparison with etcd, polling, random numbers and network
//! namespaces.

pub(crate) mod compare;
pub(crate) mod network;
pub(crate) mod rng;
pub(crate) mod rpc;
pub(crate) mod until;

/// Removes the padding from the lines of a table, so that cells are separated by one space.
pub(crate) fn single_spaced(table: &str) -> String {
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    table.lines().map(line).collect::<Vec<_>>().join("\n")
}
