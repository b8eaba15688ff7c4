//! `kvorum keys`: operations on keys that etcdctl does not have.

mod history;
mod revision_at;
mod transfer;

use anyhow::Result;
use clap::Subcommand;

use crate::backup::RestoreKeysArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Print keys and values in a format that can be edited and imported
    Export(transfer::ExportArgs),
    /// Show who changed a key, and when
    History(history::HistoryArgs),
    /// Write the keys of an exported file
    Import(transfer::ImportArgs),
    /// Restore a key or a prefix from the history or the backups
    Restore(RestoreKeysArgs),
    /// Print the revision that the store had at a time, for use with `get --rev`
    RevisionAt(revision_at::RevisionAtArgs),
}

impl KeysCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Export(args) => args.run(),
            Self::History(args) => args.run(),
            Self::Import(args) => args.run(),
            Self::Restore(args) => args.run(),
            Self::RevisionAt(args) => args.run(),
        }
    }
}
