//! `kvorum backup-key`: generates a key pair for backup encryption.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use kvorum_backup::PrivateKey;
use kvorum_pki::safe_path;

const AFTER_HELP: &str = "\
Configure the public key on all members with backup-public-keys. Only restores need the
private key. The key file is compatible with `age`.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct BackupKeyArgs {
    /// Output file for the private key; must not exist
    file: PathBuf,
}

impl BackupKeyArgs {
    pub(super) fn run(self) -> Result<String> {
        let key = PrivateKey::generate();
        let public = key.public_key();
        let private = key.to_text();

        let path = self.file.display();
        match write_new(
            &self.file,
            &format!("# public key: {public}\n{}\n", *private),
        ) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => bail!(
                "{path} already exists and may hold the only key for older backups; choose another file"
            ),
            result => result.with_context(|| format!("failed to write {path}"))?,
        }

        Ok(format!(
            "Wrote the private key to {path}. Store it separately from the members and the backups; without it, the \
             backups cannot be decrypted.\n\
             Set the public key on every member:\n  backup-public-keys = \"{public}\"\n"
        ))
    }
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut file = safe_path::create_new(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
