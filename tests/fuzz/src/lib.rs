//! Fuzz targets for all parsers of external data, with seed inputs.
//!
//! A target accepts any bytes. It must not panic, must not use memory out of proportion to its input, and must uphold
//! the invariants that it asserts. [`TARGETS`] lists them all.
//!
//! `cargo xtask fuzz` runs the targets with cargo-fuzz, through the package in `libfuzzer/`. The tests in this crate
//! run each target on its seeds and on a fixed set of random inputs, so that a broken target fails every test run.
//!
//! The state store has no target: by design redb panics on corrupt pages, which libFuzzer finds within seconds. The
//! tests of the storage crate cover a corrupt state store.

mod disk_image;
mod gateway;
mod grpc_framing;
mod grpc_request;
mod input;
mod key_files;
mod keys;
mod log_file;
mod peer_listener;
mod pki;
mod replica;
mod snapshot_reader;
mod snapshot_sink;
#[cfg(test)]
mod tests;
mod watchers;

/// A fuzz target. Each one also needs a binary in `libfuzzer/`.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name on the command line.
    pub name: &'static str,
    /// Description of the tested code.
    pub about: &'static str,
    /// Runs one input.
    pub run: fn(&[u8]),
    /// Generates the seed corpus.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Maximum useful input length in bytes.
    pub input_bytes_max: usize,
}

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    Target {
        name: "replica",
        about: "Raft messages and forwarded requests from misbehaving peers, interleaved with ticks and disk writes",
        run: replica::run,
        seeds: replica::seeds,
        input_bytes_max: 1 << 10,
    },
    Target {
        name: "grpc_request",
        about: "requests of every RPC: decoded, checked, applied, watched, read back after a restart",
        run: grpc_request::run,
        seeds: grpc_request::seeds,
        input_bytes_max: 4 << 10,
    },
    Target {
        name: "grpc_framing",
        about: "length prefixes, metadata, and the authority in a connection's first header block",
        run: grpc_framing::run,
        seeds: grpc_framing::seeds,
        input_bytes_max: 2 << 10,
    },
    Target {
        name: "log_file",
        about: "truncated, spliced and overwritten log segments",
        run: log_file::run,
        seeds: log_file::seeds,
        input_bytes_max: 1 << 10,
    },
    Target {
        name: "snapshot_reader",
        about: "corrupt or forged etcd snapshots",
        run: snapshot_reader::run,
        seeds: snapshot_reader::seeds,
        input_bytes_max: 1 << 10,
    },
    Target {
        name: "snapshot_sink",
        about: "corrupt or forged snapshot chunks from a peer",
        run: snapshot_sink::run,
        seeds: snapshot_sink::seeds,
        input_bytes_max: 1 << 10,
    },
    Target {
        name: "gateway",
        about: "request bodies of the JSON gateway",
        run: gateway::run,
        seeds: gateway::seeds,
        input_bytes_max: 4 << 10,
    },
    Target {
        name: "peer_listener",
        about: "arbitrary bytes and messages on the peer port",
        run: peer_listener::run,
        seeds: peer_listener::seeds,
        input_bytes_max: 2 << 10,
    },
    Target {
        name: "keys",
        about: "base64 of addresses and bodies",
        run: keys::run,
        seeds: keys::seeds,
        input_bytes_max: 512,
    },
    Target {
        name: "key_files",
        about: "imports in YAML, JSON and JSON Lines, and the export of any key",
        run: key_files::run,
        seeds: key_files::seeds,
        input_bytes_max: 2 << 10,
    },
    Target {
        name: "pki",
        about: "corrupt or forged tokens, CSRs, chains, keys and sealed secrets",
        run: pki::run,
        seeds: pki::seeds,
        input_bytes_max: 4 << 10,
    },
];

/// Returns the target with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
