//! `kvorum admin keygen`: the key of a declared user. It contacts no cluster.

use std::path::PathBuf;

use anyhow::{Result, anyhow, ensure};
use clap::{ArgGroup, Args, ValueEnum};
use kvorum_admin::declared_users::{self, UserAccess};
use kvorum_admin_api::applications::{KeyScope, Prefixes};
use kvorum_pki::secret_files::SECRET_MODE;
use kvorum_pki::{KeyPair, PublicKeyDigest, declared_certificate};
use serde_json::{Value, json};

use super::output_files::{OutputFiles, read_key, replace, write_public};
use crate::output::report::JsonFlag;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Access {
    Administrator,
    Observer,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("rights").args(["access", "prefix", "all_keys"]).required(true)))]
pub(crate) struct KeygenArgs {
    /// Name of the user
    name: String,
    /// Grant all rights, or access to the status, events, metrics and the list of backups
    #[arg(long)]
    access: Option<Access>,
    /// Grant access to the keys that start with this prefix; may be repeated
    #[arg(long)]
    prefix: Vec<String>,
    /// Grant access to all keys
    #[arg(long)]
    all_keys: bool,
    /// Deny writes
    #[arg(long, conflicts_with = "access")]
    read_only: bool,
    /// Output directory. A key that it has already is kept [default: NAME]
    #[arg(long, value_name = "DIR")]
    out_dir: Option<PathBuf>,
    #[command(flatten)]
    json: JsonFlag,
}

impl KeygenArgs {
    /// Writes the files, and returns the section.
    pub(crate) fn run(self) -> Result<String> {
        let (name, access) = (&self.name, self.access());
        let generated = KeyPair::generate()?;
        declared_users::section(name, PublicKeyDigest::of(&generated), &access)
            .map_err(|error| anyhow!("{error}"))?;

        let dir = self.out_dir.clone().unwrap_or_else(|| name.into());
        let files = OutputFiles::new(&dir, name)?;

        // A member does not accept a section for a key that has a certificate of its CA.
        ensure!(
            !files.has_issued_certificate(),
            "{} was issued by a CA, and stays unchanged: generate a new key with another --out-dir",
            files.cert.display()
        );

        let (key, action) = if files.key_exists() {
            (read_key(&files.key)?, "kept")
        } else {
            replace(&files.key, generated.to_pem().as_bytes(), SECRET_MODE)?;
            (generated, "generated")
        };
        write_public(&files.cert, declared_certificate(&key, name)?.as_bytes())?;

        eprintln!(
            "{action} {}, with the certificate {}\nAdd this section to kvorum.toml on every host, and run `systemctl reload \
             kvorum`:\n",
            files.key.display(),
            files.cert.display()
        );

        let digest = PublicKeyDigest::of(&key);
        let section = self.section(digest);
        let report = json!({ "name": name, "public_key": digest.to_string(), "section": section });
        self.json.render(&report, |_| section)
    }

    fn access(&self) -> UserAccess {
        let prefixes = || KeyScope::Prefix(Prefixes::Many(self.prefix.clone()));
        match self.access {
            Some(Access::Administrator) => UserAccess::Administrator,
            Some(Access::Observer) => UserAccess::Observer,
            None if self.all_keys => UserAccess::Keys(KeyScope::All, self.read_only),
            None => UserAccess::Keys(prefixes(), self.read_only),
        }
    }

    /// Without control characters, which no prefix has, a JSON string is also one of TOML.
    fn section(&self, key: PublicKeyDigest) -> String {
        let name = if self.name.contains('.') {
            Value::from(&*self.name).to_string()
        } else {
            self.name.clone()
        };
        let rights = match (self.access, &self.prefix[..]) {
            (Some(Access::Administrator), _) => "access = \"administrator\"".to_owned(),
            (Some(Access::Observer), _) => "access = \"observer\"".to_owned(),
            (None, []) => "all-keys = true".to_owned(),
            (None, [prefix]) => format!("prefix = {}", Value::from(&**prefix)),
            (None, prefixes) => format!("prefix = {}", Value::from(prefixes)),
        };
        let read_only = if self.read_only {
            "read-only = true\n"
        } else {
            ""
        };

        format!("[users.{name}]\npublic-key = \"{key}\"\n{rights}\n{read_only}")
    }
}
