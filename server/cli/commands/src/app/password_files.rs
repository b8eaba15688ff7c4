//! Directory that receives an application's password and examples.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kvorum_admin_api::applications::ApplicationCredentials;
use kvorum_daemon::host::sudo;
use kvorum_pki::safe_path;
use kvorum_pki::secret_files::{self, PUBLIC_MODE, SECRET_MODE};
use rustix::fs::Access;

use crate::client::split_list;
use crate::credentials::{absolute, client_config};

/// Output directory. If it was created for this command and stays empty, it is removed on drop.
pub(super) struct OutputDir {
    pub(super) path: PathBuf,
    /// Name of the application.
    user: String,
    is_new: bool,
    /// User who gets the files instead of root.
    owner: Option<(u32, u32)>,
}

impl OutputDir {
    /// Creates the directory and checks it, before the cluster is changed. It must be empty, or hold the
    /// earlier password of `name`.
    pub(super) fn prepare(dir: PathBuf, name: &str) -> Result<Self> {
        let context = || format!("failed to write to {}", dir.display());
        let is_new = !dir.exists();
        let has_password = password_file(&dir, name).exists();
        // Replaced files keep their owner.
        let owner = sudo::owner_of(&dir).filter(|_| !has_password);
        if is_new {
            safe_path::create_dir(&dir).with_context(context)?;
        }
        let output = Self {
            path: absolute(&dir).with_context(context)?,
            user: name.to_owned(),
            is_new,
            owner,
        };
        rustix::fs::access(&dir, Access::WRITE_OK).with_context(context)?;

        let is_empty = fs::read_dir(&dir).with_context(context)?.next().is_none();
        if !(is_empty || has_password) {
            bail!("{} is not empty; specify another --out-dir", dir.display());
        }

        Ok(output)
    }

    /// Writes each file atomically, and returns a note on how to use `client.toml`.
    pub(super) fn write(&self, credentials: &ApplicationCredentials) -> Result<String> {
        let files = credentials.files.iter();
        let modes: Result<Vec<u32>> = files.map(|file| mode_of(&file.name, &self.user)).collect();

        for (file, mode) in credentials.files.iter().zip(modes?) {
            let content = [(file.name.as_str(), file.content.0.as_bytes())];
            secret_files::write_files(&self.path, &content, mode).with_context(|| {
                format!(
                    "failed to save the credentials (get new ones with `kvorum app renew {}`)",
                    self.user
                )
            })?;
            self.set_owner(&self.path.join(&file.name))?;
        }

        let note = self.write_profile(credentials)?;
        self.set_owner(&self.path)?;
        Ok(note)
    }

    /// The file names that of the password, so it has no secret, and stays valid after a renewal.
    fn write_profile(&self, credentials: &ApplicationCredentials) -> Result<String> {
        let find = |name: &str| credentials.files.iter().find(|file| file.name == name);
        let urls = find("endpoints").map(|file| split_list(&file.content.0, '\n'));

        let password = format!("{}.password", self.user);
        let mut values = vec![("user", self.user.as_str()), ("password-file", &password)];
        values.extend(find("ca.crt").map(|file| ("cacert", file.name.as_str())));
        client_config::write(&self.path, &urls.unwrap_or_default(), &values)
    }

    fn set_owner(&self, path: &Path) -> Result<()> {
        let Some((uid, gid)) = self.owner else {
            return Ok(());
        };

        safe_path::chown(path, uid, Some(gid))
            .with_context(|| format!("failed to change the owner of {}", path.display()))
    }
}

pub(super) fn password_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.password"))
}

/// Returns the mode of one of an application's files. The member may have fewer privileges than this command, so it
/// chooses neither names nor modes.
fn mode_of(file: &str, user: &str) -> Result<u32> {
    match (file, file.strip_prefix(user)) {
        (_, Some(".password")) => Ok(SECRET_MODE),
        ("ca.crt" | "endpoints" | "README.md", _) => Ok(PUBLIC_MODE),
        _ => bail!("the member sent the unexpected file {file:?}; nothing was written"),
    }
}

impl Drop for OutputDir {
    fn drop(&mut self) {
        if self.is_new {
            // Fails if the directory is not empty.
            let _ = fs::remove_dir(&self.path);
        }
    }
}
