//! Location of a backup target, and the restrictions on one that was set through the cluster settings.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use zeroize::Zeroizing;

use super::TargetError;

/// Everything needed to open a backup target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// Restriction on the directory; `None` if the host's own configuration names it.
    pub allowed: Option<AllowedPaths>,
    /// S3 connection from the cluster settings; `None` to use the `AWS_*` environment variables.
    pub s3: Option<S3Config>,
}

impl TargetConfig {
    /// Returns the configuration of a target that the host names.
    #[must_use]
    pub fn from_host(location: &str) -> Self {
        Self {
            location: location.to_owned(),
            allowed: None,
            s3: None,
        }
    }
}

/// S3 connection from the cluster settings.
#[derive(Clone, PartialEq, Eq)]
pub struct S3Config {
    pub(crate) region: Option<String>,
    /// Root certificates in PEM format; `None` for those of the host.
    pub(crate) ca: Option<String>,
    /// `None` for the role of the host, which is therefore only ever used with Amazon's endpoint.
    pub(crate) account: Option<S3Account>,
}

/// Access keys, and the only endpoint that they are used with.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct S3Account {
    /// `None` for Amazon's.
    pub(crate) endpoint: Option<String>,
    pub(crate) access_key: String,
    pub(crate) secret_key: Zeroizing<String>,
}

impl std::fmt::Debug for S3Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Config").finish_non_exhaustive()
    }
}

/// The part of the host's file system in which the cluster settings may place backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedPaths {
    /// Value of `backup-allowed-paths`.
    pub roots: Vec<PathBuf>,
    /// The member's data directory, which is never allowed.
    pub data_dir: PathBuf,
}

impl AllowedPaths {
    /// Returns the directory without symbolic links, if it lies under an allowed path. It need not exist yet.
    pub(crate) fn check(&self, dir: &Path) -> Result<PathBuf, TargetError> {
        let resolved = resolve(dir);
        let is_under = |root: &PathBuf| {
            let both = resolved.as_ref().zip(resolve(root));
            both.is_some_and(|(dir, root)| dir.starts_with(root))
        };

        if is_under(&self.data_dir) {
            return Err(TargetError::InDataDir(dir.to_owned()));
        }
        let is_allowed = self.roots.iter().any(is_under);
        resolved
            .filter(|_| is_allowed)
            .ok_or_else(|| TargetError::NotAllowed {
                dir: dir.to_owned(),
                roots: self.roots.clone(),
            })
    }
}

/// Resolves the symbolic links in the existing part of a path. Returns `None` if it is unknown where the path leads: it
/// has a dangling link, or `..` after a missing directory.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let is_present = |path: &&Path| {
        let error = path.symlink_metadata().err().map(|error| error.kind());
        !matches!(
            error,
            Some(ErrorKind::NotFound | ErrorKind::PermissionDenied)
        )
    };
    let existing = path.ancestors().find(is_present)?;
    let missing = path.strip_prefix(existing).ok()?;

    let mut resolved = existing.canonicalize().ok()?;
    for part in missing.components() {
        let Component::Normal(name) = part else {
            return None;
        };
        resolved.push(name);
    }
    Some(resolved)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn directory_cannot_escape_allowed_paths() {
        let temp = TempDir::new();
        let base = temp.join("allowed");
        for dir in ["srv/data", "etc"] {
            fs::create_dir_all(base.join(dir)).expect("writes");
        }
        symlink(base.join("etc"), base.join("srv/link")).expect("writes");
        symlink(base.join("etc/new"), base.join("srv/dangling")).expect("writes");
        let allowed = AllowedPaths {
            roots: vec![base.join("srv"), base.join("missing")],
            data_dir: base.join("srv/data"),
        };

        for (dir, expected) in [
            ("srv", true),
            ("srv/new/backups", true),
            ("missing/backups", true),
            ("srv-other", false),
            ("srv/../etc", false),
            ("srv/new/../../etc", false),
            ("srv/link", false),
            ("srv/link/new", false),
            ("srv/dangling", false),
            ("srv/data/backups", false),
        ] {
            assert_eq!(allowed.check(&base.join(dir)).is_ok(), expected, "{dir}");
        }
    }
}
