//! A client's files: private key, certificate chain and trusted roots.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kvorum_pki::secret_files::{self, PUBLIC_MODE, SECRET_MODE};
use kvorum_pki::{
    CertificateChain, KeyPair, KeyPairChain, Serial, certificates_from_pem, certificates_to_pem,
    safe_path,
};
use rustls::pki_types::CertificateDer;

/// File that lists the members' client URLs, one per line, for renewals.
const ENDPOINTS: &str = "endpoints";
/// The trusted roots are stored in `ca.crt`.
const CA_FILE_STEM: &str = "ca";

/// Absolute paths of one user's files.
#[derive(Clone, Debug)]
pub(super) struct OutputFiles {
    pub(super) user: String,
    pub(super) dir: PathBuf,
    pub(super) key: PathBuf,
    pub(super) cert: PathBuf,
    pub(super) ca: PathBuf,
}

/// Checks that a user name can be used as a file name.
pub(super) fn check_file_name(user: &str) -> Result<()> {
    if user.is_empty() || user.starts_with(['.', '-']) || user.contains(['/', '\0']) {
        bail!(
            "{user:?} is not a valid file name: it must not be empty, start with a dot or hyphen, or contain a slash"
        );
    }
    if user == CA_FILE_STEM {
        bail!("{user:?} would overwrite the trusted roots in {user}.crt; use another name");
    }

    Ok(())
}

/// Returns the canonical path of a directory, provided that root may follow the links in `dir`.
pub(crate) fn absolute(dir: &Path) -> std::io::Result<PathBuf> {
    let canonical = dir.canonicalize()?;
    let identity = |path| safe_path::metadata(path).map(|found| (found.dev(), found.ino()));
    if identity(dir)? == identity(&canonical)? {
        Ok(canonical)
    } else {
        Err(std::io::Error::other("the directory was replaced"))
    }
}

/// Directories that did not exist before. Those that are still empty are deleted on drop.
pub(super) struct CreatedDirs(Vec<PathBuf>);

impl CreatedDirs {
    /// Records the missing directories before `dir` is created.
    pub(super) fn before(dir: &Path) -> Self {
        let missing = dir
            .ancestors()
            .take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists());
        Self(missing.map(Path::to_owned).collect())
    }
}

impl Drop for CreatedDirs {
    fn drop(&mut self) {
        for dir in &self.0 {
            // Fails for directories that are not empty.
            let _ = fs::remove_dir(dir);
        }
    }
}

impl OutputFiles {
    /// Returns the paths for a user in a directory, which is created if it does not exist.
    pub(super) fn new(dir: &Path, user: &str) -> Result<Self> {
        check_file_name(user)?;
        let context = || format!("failed to create {}", dir.display());
        safe_path::create_dir_all(dir).with_context(context)?;
        let dir = absolute(dir).with_context(context)?;

        Ok(Self {
            key: dir.join(format!("{user}.key")),
            cert: dir.join(format!("{user}.crt")),
            ca: dir.join(format!("{CA_FILE_STEM}.crt")),
            user: user.to_owned(),
            dir,
        })
    }

    pub(super) fn key_exists(&self) -> bool {
        self.key.symlink_metadata().is_ok()
    }

    /// Reads the key with its certificate, and the trusted roots.
    pub(super) fn read(&self) -> Result<(KeyPairChain, Vec<CertificateDer<'static>>)> {
        let read = |path: &Path| {
            let context = || format!("failed to read {}", path.display());
            let pem = safe_path::read(path).with_context(context)?;
            certificates_from_pem(&pem).with_context(context)
        };

        let chain = CertificateChain::new(read(&self.cert)?)?;
        Ok((
            KeyPairChain::new(read_key(&self.key)?, chain)?,
            read(&self.ca)?,
        ))
    }

    /// Returns the serial number of the existing certificate, or an empty vector if it is missing or invalid.
    pub(super) fn serial(&self) -> Option<Serial> {
        let chain = safe_path::read(&self.cert)
            .ok()
            .and_then(|text| CertificateChain::from_pem(&text).ok());
        chain.map(|chain| chain.serial)
    }

    /// Returns `true` if the existing certificate comes with that of an issuing CA.
    pub(super) fn has_issued_certificate(&self) -> bool {
        let pem = safe_path::read(&self.cert).unwrap_or_default();
        let certificates = certificates_from_pem(&pem).unwrap_or_default();
        certificates.len() > 1
    }

    /// Returns the saved client URLs, or an empty list if the file cannot be read.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let text = safe_path::read_to_string(&self.dir.join(ENDPOINTS)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// Saves the client URLs of the members, if they have changed.
    pub(super) fn write_endpoints(&self, urls: &[String]) -> Result<()> {
        if urls.is_empty() || self.endpoints() == urls {
            Ok(())
        } else {
            write_public(
                &self.dir.join(ENDPOINTS),
                (urls.join("\n") + "\n").as_bytes(),
            )
        }
    }

    /// Writes the trusted roots, if they have changed.
    pub(super) fn write_roots(&self, roots: &[CertificateDer<'_>]) -> Result<()> {
        let pem = certificates_to_pem(roots);
        if safe_path::read(&self.ca).is_ok_and(|old| old == pem.as_bytes()) {
            Ok(())
        } else {
            write_public(&self.ca, pem.as_bytes())
        }
    }

    /// Writes the files that have changed, each atomically.
    pub(super) fn write(&self, bundle: &KeyPairChain, roots: &[CertificateDer<'_>]) -> Result<()> {
        self.write_roots(roots)?;
        let key = bundle.key.to_pem();
        if safe_path::read(&self.key).map_or(true, |existing| existing != key.as_bytes()) {
            replace(&self.key, key.as_bytes(), SECRET_MODE)?;
        }
        replace(&self.cert, bundle.chain.to_pem().as_bytes(), PUBLIC_MODE)
    }
}

pub(super) fn read_key(path: &Path) -> Result<KeyPair> {
    let context = || format!("failed to read {}", path.display());
    let pem = safe_path::read(path).with_context(context)?;
    KeyPair::from_pem(&pem).with_context(context)
}

/// Writes a public file atomically.
pub(crate) fn write_public(path: &Path, bytes: &[u8]) -> Result<()> {
    replace(path, bytes, PUBLIC_MODE)
}

/// Replaces a file atomically, without following links. A secret keeps the access rights that an administrator has set.
pub(super) fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let context = || format!("failed to write {}", path.display());
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = absolute(dir.unwrap_or(Path::new("."))).with_context(context)?;
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .context("invalid file name")
        .with_context(context)?;

    Ok(match mode {
        SECRET_MODE => secret_files::replace_secret(&dir, name, bytes),
        _ => secret_files::write_files(&dir, &[(name, bytes)], mode),
    }?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn key_is_private_and_replaces_symlink() {
        let temp = TempDir::new();
        let dir = temp.join("output");
        let output = OutputFiles::new(&dir, "apiserver").expect("create dir");
        assert!(!output.key_exists());

        let target = dir.join("elsewhere");
        fs::write(&target, "kept").expect("write");
        std::os::unix::fs::symlink(&target, &output.key).expect("links");
        assert!(output.key_exists());

        replace(&output.key, b"secret", SECRET_MODE).expect("write");
        assert_eq!(fs::read(&target).expect("file exists"), b"kept");
        let metadata = output.key.symlink_metadata().expect("file exists");
        assert!(metadata.is_file());
        assert_eq!(metadata.permissions().mode() & 0o777, SECRET_MODE);
    }

    #[test]
    fn removes_unused_directories() {
        let temp = TempDir::new();
        let dir = temp.join("made");
        let inner = dir.join("b");
        let created = CreatedDirs::before(&inner);
        OutputFiles::new(&inner, "app").expect("create dir");
        drop(created);
        assert!(!dir.exists());

        let created = CreatedDirs::before(&inner);
        let output = OutputFiles::new(&inner, "app").expect("create dir");
        replace(&output.ca, b"x", PUBLIC_MODE).expect("write");
        drop(created);
        assert!(output.ca.exists());
    }

    #[test]
    fn rejects_invalid_file_names() {
        for bad in ["", ".", "../x", "a/b"] {
            let error = OutputFiles::new(&std::env::temp_dir(), bad)
                .expect_err("invalid name")
                .to_string();
            assert!(error.contains("not a valid file name"));
        }
        let error = OutputFiles::new(&std::env::temp_dir(), "ca")
            .expect_err("invalid name")
            .to_string();
        assert!(error.contains("use another name"), "{error}");
    }
}
