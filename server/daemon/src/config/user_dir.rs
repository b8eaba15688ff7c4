//! Default data directory of an ordinary user: `kvorum` in the XDG state directory.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use kvorum_settings::DATA_DIR_DEFAULT;
use kvorum_storage::data_dir::IDENTITY;

use super::service;

/// Whether a user's data directory that does not exist yet may be selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// For commands such as `join`, where a forgotten `sudo` must not create a member outside the service.
    Existing,
    /// For the start of a member.
    ExistingOrNew,
}

/// Returns the data directory that commands use if none is specified.
pub fn default_data_dir() -> PathBuf {
    let environment: Vec<_> = std::env::vars_os().collect();
    find(&environment, Selection::Existing).unwrap_or_else(service::data_dir)
}

/// Returns the user's data directory, or `None` if the system's applies.
pub(super) fn find(environment: &[(OsString, OsString)], selection: Selection) -> Option<PathBuf> {
    let system_dir = Path::new(DATA_DIR_DEFAULT);
    if rustix::process::geteuid().is_root() || is_writable(system_dir) {
        return None;
    }

    select(&candidates(environment), system_dir, selection)
}

/// Returns `true` if this user can write to the directory, or create it.
pub(super) fn is_writable(path: &Path) -> bool {
    let writable = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    if path.exists() {
        writable(path)
    } else {
        path.parent().is_some_and(writable)
    }
}

/// Returns the possible directories, the preferred one first. The XDG specification ignores relative paths.
fn candidates(environment: &[(OsString, OsString)]) -> Vec<PathBuf> {
    let below = |(variable, path): (&str, &str)| {
        let (_, base) = environment.iter().find(|(name, _)| name == variable)?;
        Some(Path::new(base).join(path)).filter(|dir| dir.is_absolute())
    };
    [
        ("XDG_STATE_HOME", "kvorum"),
        ("HOME", ".local/state/kvorum"),
    ]
    .into_iter()
    .filter_map(below)
    .collect()
}

/// Prefers an existing member, and never selects a new directory on a host that has the system's: that would start a
/// second, empty cluster.
fn select(candidates: &[PathBuf], system_dir: &Path, selection: Selection) -> Option<PathBuf> {
    if let Some(used) = candidates.iter().find(|dir| dir.join(IDENTITY).exists()) {
        return Some(used.clone());
    }
    if system_dir.try_exists().unwrap_or(true) {
        return None;
    }

    let preferred = candidates.first()?;
    (selection == Selection::ExistingOrNew || preferred.is_dir()).then(|| preferred.clone())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn never_selects_new_directory_beside_existing_one() {
        let temp = TempDir::new();
        let root = temp.join("user-dir");
        let environment = [
            (OsString::from("HOME"), root.join("home").into_os_string()),
            ("XDG_STATE_HOME".into(), root.join("xdg").into_os_string()),
        ];
        let dirs = candidates(&environment);
        let system_dir = root.join("system");
        let selected = |selection| select(&dirs, &system_dir, selection);

        assert_eq!(selected(Selection::Existing), None);
        assert_eq!(
            selected(Selection::ExistingOrNew),
            Some(root.join("xdg/kvorum"))
        );

        fs::create_dir_all(&system_dir).expect("create temp dir");
        assert_eq!(selected(Selection::ExistingOrNew), None);

        let used = root.join("home/.local/state/kvorum");
        fs::create_dir_all(&used).expect("create temp dir");
        fs::write(used.join(IDENTITY), "").expect("write");
        assert_eq!(selected(Selection::Existing), Some(used.clone()));
        assert_eq!(selected(Selection::ExistingOrNew), Some(used));

        assert!(candidates(&[("HOME".into(), "relative".into())]).is_empty());
    }
}
