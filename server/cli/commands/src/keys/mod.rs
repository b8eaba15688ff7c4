//! `kvorum keys`: operations on keys that etcdctl does not have.

mod changes;
mod copy;
mod history;
mod plan;
mod restore;
mod revision_at;
mod transfer;

use anyhow::Result;
use clap::Subcommand;
use kvorum_admin_api::plan::KeySource;

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Show who changed what under a prefix, newest first
    Changes(changes::ChangesArgs),
    /// Duplicate a key or a prefix
    Copy(copy::CopyArgs),
    /// Print keys and values in a format that can be edited and imported
    Export(transfer::ExportArgs),
    /// Show who changed a key, and when
    History(history::HistoryArgs),
    /// Write the keys of an exported file
    Import(transfer::ImportArgs),
    /// Rename a key or a prefix
    Rename(copy::CopyArgs),
    /// Restore or roll back a key or a prefix, from the history or the backups
    Restore(restore::RestoreArgs),
    /// Print the revision that the store had at a time, for use with `get --rev`
    RevisionAt(revision_at::RevisionAtArgs),
}

impl KeysCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Changes(args) => args.run(),
            Self::Copy(args) => args.run(KeySource::Copy),
            Self::Export(args) => args.run(),
            Self::History(args) => args.run(),
            Self::Import(args) => args.run(),
            Self::Rename(args) => args.run(KeySource::Rename),
            Self::Restore(args) => args.run(),
            Self::RevisionAt(args) => args.run(),
        }
    }
}
