//! `kvorum keys`: operations on keys that etcdctl does not have.

mod changes;
mod copy;
mod delete_prefix;
mod directory;
mod export;
mod history;
mod import;
mod import_file;
mod list;
mod past;
mod plan;
mod revision_at;
mod rollback;
mod unified_diff;

use anyhow::Result;
use clap::Subcommand;
use kvorum_admin_api::plan::KeySource;
use kvorum_daemon::exit::ProcessExit;

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Show who changed what under a prefix, newest first
    Changes(changes::ChangesArgs),
    /// Duplicate a key or a prefix
    Copy(copy::CopyArgs),
    /// Delete all keys with a prefix in batches, however many there are
    DeletePrefix(delete_prefix::DeletePrefixArgs),
    /// Print keys and values as YAML, or write them to a directory
    Export(export::ExportArgs),
    /// Show who changed a key, and when
    History(history::HistoryArgs),
    /// Write the keys of a directory or a file
    Import(import::ImportArgs),
    /// Show the subfolders and keys of a folder
    List(list::ListArgs),
    /// Rename a key or a prefix
    Rename(copy::CopyArgs),
    /// Print the revision that the store had at a time, for use with `get --rev`
    RevisionAt(revision_at::RevisionAtArgs),
    /// Roll back a key or a prefix, from the history or the backups
    Rollback(rollback::RollbackArgs),
}

impl KeysCommand {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        let output = match self {
            Self::Changes(args) => args.run(),
            Self::Copy(args) => args.run(KeySource::Copy),
            Self::DeletePrefix(args) => args.run(),
            Self::Export(args) => args.run(),
            Self::History(args) => args.run(),
            Self::Import(args) => return args.run(),
            Self::List(args) => args.run(),
            Self::Rename(args) => args.run(KeySource::Rename),
            Self::Rollback(args) => args.run(),
            Self::RevisionAt(args) => args.run(),
        };
        Ok(crate::print_output(&output?))
    }
}
