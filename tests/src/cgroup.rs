//! A cgroup (v1 or v2) with a memory limit and no swap.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

use crate::cleanup::Cleanup;

const ROOT: &str = "/sys/fs/cgroup";
/// Retries, because a cgroup cannot be removed while a killed server is still exiting.
const CLEANUP: &str =
    r#"for _ in 1 2 3 4 5; do rmdir "$1" 2>/dev/null && exit; sleep 1; done; rmdir "$1""#;

/// Removed on drop.
pub struct Cgroup {
    /// Its directory.
    pub path: PathBuf,
    _cleanup: Cleanup,
}

impl Cgroup {
    /// Creates a cgroup whose name is unique within this process.
    ///
    /// # Errors
    /// Returns an error if this user or this kernel cannot limit the memory of a process.
    pub fn create(name: &str, limit_bytes: u64) -> Result<Self> {
        let path = parent()?.join(format!("kvorum-{}-{name}", std::process::id()));
        fs::create_dir(&path)
            .with_context(|| format!("failed to create cgroup {}", path.display()))?;
        let cgroup = Self {
            _cleanup: Cleanup::register(CLEANUP, &path)?,
            path,
        };

        // v1 limits the sum of memory and swap.
        let (memory_file, swap_file, swap_bytes) = if cgroup.path.join("memory.max").exists() {
            ("memory.max", "memory.swap.max", 0)
        } else {
            (
                "memory.limit_in_bytes",
                "memory.memsw.limit_in_bytes",
                limit_bytes,
            )
        };
        cgroup.set(memory_file, limit_bytes)?;

        if cgroup.path.join(swap_file).exists() {
            cgroup.set(swap_file, swap_bytes)?;
        } else {
            let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
            ensure!(
                swaps.lines().count() <= 1,
                "this kernel cannot limit the swap of a cgroup\nDisable swap with `swapoff -a`."
            );
        }

        Ok(cgroup)
    }

    /// Returns a command that runs its arguments in this cgroup.
    #[must_use]
    pub fn wrapper(&self) -> [String; 4] {
        let script = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        ["sh", "-c", script, &self.path.to_string_lossy()].map(str::to_owned)
    }

    fn set(&self, file: &str, value: u64) -> Result<()> {
        let path = self.path.join(file);
        fs::write(&path, value.to_string())
            .with_context(|| format!("failed to write {}", path.display()))
    }
}

/// Returns the cgroup closest to this process whose children can have a memory limit.
fn parent() -> Result<PathBuf> {
    let groups =
        fs::read_to_string("/proc/self/cgroup").context("failed to read /proc/self/cgroup")?;
    let own = own_cgroup(&groups).context("this process is in no memory cgroup")?;

    // In v2, a cgroup that contains processes cannot pass the controller on, so this finds an ancestor.
    let parent = own.ancestors().find(|dir| {
        let controllers =
            fs::read_to_string(dir.join("cgroup.subtree_control")).unwrap_or_default();
        dir.join("memory.limit_in_bytes").exists()
            || controllers.split_whitespace().any(|name| name == "memory")
    });
    parent.map(Path::to_path_buf).context(
        "the cgroup memory controller is not available\nEnable it, or omit memory-limit from --scenarios.",
    )
}

/// Returns the directory of this process's memory cgroup. `groups` is the content of `/proc/self/cgroup`.
fn own_cgroup(groups: &str) -> Option<PathBuf> {
    let path_of = |controller: &str| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_match = controllers.split(',').any(|name| name == controller);
            is_match.then(|| {
                Path::new(ROOT)
                    .join(controller)
                    .join(path.trim_start_matches('/'))
            })
        })
    };

    path_of("memory").or_else(|| path_of(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_own_cgroup_in_v1_and_v2() {
        assert_eq!(
            own_cgroup("4:memory:/a/b\n0::/c\n"),
            Some("/sys/fs/cgroup/memory/a/b".into())
        );
        assert_eq!(own_cgroup("0::/c\n"), Some("/sys/fs/cgroup/c".into()));
        assert_eq!(own_cgroup("1:cpu:/\n"), None);
    }
}
