//! Files of a client: private key, certificate chain and trusted roots.

use std::fs;
use std::path::{Path, PathBuf};

use kvorum_pki::secret_files::{self, PUBLIC_MODE as PUBLIC, SECRET_MODE};
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, certificates_to_pem};
use rustls::pki_types::CertificateDer;

/// File with the client URLs of the members, one per line, for renewals.
const ENDPOINTS: &str = "endpoints";
/// Name of the file with the trusted roots, without `.crt`.
const TRUSTED: &str = "ca";

/// Absolute paths of the files.
#[derive(Clone, Debug)]
pub(super) struct OutputFiles {
    pub(super) user: String,
    pub(super) dir: PathBuf,
    pub(super) key: PathBuf,
    pub(super) cert: PathBuf,
    pub(super) ca: PathBuf,
}

/// Checks that the files of a user can have the user's name.
pub(in crate::commands) fn names_files(user: &str) -> Result<(), String> {
    if user.is_empty() || user.starts_with('.') || user.contains(['/', '\0']) {
        return Err(format!(
            "{user:?} cannot be the name of a file: use one that is not empty, does not begin with a dot and has no slash, such \
             as letters, digits, - and _"
        ));
    }
    if user == TRUSTED {
        return Err(format!(
            "{user:?} would overwrite {user}.crt, the roots that a client trusts: use another name"
        ));
    }

    Ok(())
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
    pub(super) fn of(dir: &Path, user: &str) -> Result<Self, String> {
        names_files(user)?;
        let told = |error| format!("{}: {error}", dir.display());
        fs::create_dir_all(dir).map_err(told)?;
        let dir = dir.canonicalize().map_err(told)?;
        Ok(Self {
            key: dir.join(format!("{user}.key")),
            cert: dir.join(format!("{user}.crt")),
            ca: dir.join(format!("{TRUSTED}.crt")),
            user: user.to_owned(),
            dir,
        })
    }

    /// Returns `true` if a key exists.
    pub(super) fn is_taken(&self) -> bool {
        self.key.symlink_metadata().is_ok()
    }

    /// Returns the serial number of the existing certificate; empty if there is no readable one.
    pub(super) fn serial(&self) -> Vec<u8> {
        let chain = fs::read(&self.cert).ok();
        let chain = chain.and_then(|text| CertificateChain::from_pem(&text).ok());
        chain.map_or_else(Vec::new, |chain| chain.serial.as_bytes().to_vec())
    }

    /// Returns the saved client URLs of the members; none if they are unreadable.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let text = fs::read_to_string(self.dir.join(ENDPOINTS)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// Saves the client URLs of the members, if they have changed.
    pub(super) fn write_endpoints(&self, urls: &[String]) -> Result<(), String> {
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
    pub(super) fn write_roots(&self, roots: &[CertificateDer<'_>]) -> Result<(), String> {
        let pem = certificates_to_pem(roots);
        if fs::read(&self.ca).is_ok_and(|old| old == pem.as_bytes()) {
            Ok(())
        } else {
            write_public(&self.ca, pem.as_bytes())
        }
    }

    /// Writes the files that have changed, each atomically.
    pub(super) fn write(
        &self,
        bundle: &KeyPairChain,
        roots: &[CertificateDer<'_>],
    ) -> Result<(), String> {
        self.write_roots(roots)?;
        let key = bundle.key.to_pem();
        if fs::read(&self.key).map_or(true, |there| there != key.as_bytes()) {
            replace(&self.key, key.as_bytes(), SECRET_MODE)?;
        }
        replace(&self.cert, bundle.chain.to_pem().as_bytes(), PUBLIC)
    }
}

/// Reads a private key.
pub(super) fn read_key(path: &Path) -> Result<KeyPair, String> {
    let told = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = fs::read(path).map_err(|error| told(&error))?;
    KeyPair::from_pem(&text).map_err(|error| told(&error))
}

/// Writes a public file atomically.
pub(in crate::commands) fn write_public(path: &Path, bytes: &[u8]) -> Result<(), String> {
    replace(path, bytes, PUBLIC)
}

/// Replaces a file atomically, without following links.
pub(super) fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), String> {
    let told = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new(".")).canonicalize();
    let dir = dir.map_err(|error| told(&error))?;
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(|| told(&"not the name of a file"))?;
    secret_files::write_files(&dir, &[(name, bytes)], mode).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_key_is_its_owners_alone_and_a_link_is_replaced_rather_than_followed() {
        let dir = std::env::temp_dir().join(format!("kvorum-output-{}", std::process::id()));
        let output = OutputFiles::of(&dir, "apiserver").expect("can be made");
        assert!(!output.is_taken());

        let elsewhere = dir.join("elsewhere");
        fs::write(&elsewhere, "kept").expect("writes");
        std::os::unix::fs::symlink(&elsewhere, &output.key).expect("links");
        assert!(output.is_taken());

        replace(&output.key, b"secret", SECRET_MODE).expect("writes");
        assert_eq!(fs::read(&elsewhere).expect("is there"), b"kept");
        let metadata = output.key.symlink_metadata().expect("is there");
        assert!(metadata.is_file());
        assert_eq!(metadata.permissions().mode() & 0o777, SECRET_MODE);
        let _ = fs::remove_dir_all(&dir);
    }

    #[test]
    fn a_directory_that_was_made_for_nothing_goes_again() {
        let dir = std::env::temp_dir().join(format!("kvorum-made-{}", std::process::id()));
        let inner = dir.join("b");
        let made = CreatedDirs::before(&inner);
        OutputFiles::of(&inner, "app").expect("can be made");
        drop(made);
        assert!(!dir.exists());

        let made = CreatedDirs::before(&inner);
        let output = OutputFiles::of(&inner, "app").expect("can be made");
        replace(&output.ca, b"x", PUBLIC).expect("writes");
        drop(made);
        assert!(output.ca.exists());
        let _ = fs::remove_dir_all(&dir);
    }

    #[test]
    fn a_user_that_is_no_file_name_is_refused() {
        for bad in ["", ".", "../x", "a/b"] {
            let refused = OutputFiles::of(&std::env::temp_dir(), bad).expect_err("refused");
            assert!(refused.contains("cannot be the name of a file"));
        }
        let refused = OutputFiles::of(&std::env::temp_dir(), "ca").expect_err("refused");
        assert!(refused.contains("use another name"), "{refused}");
    }
}
