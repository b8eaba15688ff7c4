//! `kvorum keys`: operations on many keys.

mod transfer;

use anyhow::Result;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Print keys and values in a format that can be edited and imported
    Export(transfer::ExportArgs),
    /// Write the keys of an exported file
    Import(transfer::ImportArgs),
}

impl KeysCommand {
    pub(super) fn run(self) -> Result<String> {
        match self {
            Self::Export(args) => args.run(),
            Self::Import(args) => args.run(),
        }
    }
}
