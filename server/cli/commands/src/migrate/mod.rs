//! `kvorum migrate`: moves data from and to etcd.

mod convert;
mod import;

use anyhow::Result;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum MigrateCommand {
    /// Create a cluster from etcd's data, preserving revisions
    Import(import::ImportArgs),
    /// Convert the data directory of a stopped member for etcd 3.5 or later
    ConvertToEtcd(convert::ConvertArgs),
}

impl MigrateCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Import(args) => args.run(),
            Self::ConvertToEtcd(args) => args.run(),
        }
    }
}
