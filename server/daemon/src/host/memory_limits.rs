//! The process's memory limit and the budgets derived from it.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

const MIB: u64 = 1 << 20;

/// Memory of a member without data, after some load.
const BASE_BYTES: u64 = 16 * MIB;

/// Limits at or above this mean "unlimited", which cgroup v1 reports as a very large number.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// Memory budgets of a member's components.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryLimits {
    /// Everything but the memory of an empty process.
    pub(crate) usable_bytes: usize,
    /// Cache for recent values and for pages of the state store.
    pub(crate) value_cache_bytes: usize,
    /// Records that are not flushed to the state store.
    pub(crate) unflushed_bytes_max: usize,
    /// Key index.
    pub(crate) index_bytes_max: usize,
    /// Large requests and responses.
    pub(crate) large_request_bytes: usize,
}

impl MemoryLimits {
    /// Assigns three eighths to the key index, and an eighth to each other part, up to a useful maximum. These are upper
    /// bounds that are rarely reached together. The rest is for connections, watch streams and the allocator.
    pub(crate) fn new(limit_bytes: u64, large_request_bytes: Option<u64>) -> Self {
        let eighth = |low: u64, high: u64| {
            let share = (limit_bytes / 8).clamp(low, high);
            usize::try_from(share).unwrap_or(usize::MAX)
        };
        let usable_bytes = limit_bytes.saturating_sub(BASE_BYTES);
        let index_bytes = (usable_bytes / 8 * 3).max(4 * MIB);
        let large = large_request_bytes.and_then(|bytes| usize::try_from(bytes).ok());

        Self {
            usable_bytes: usize::try_from(usable_bytes).unwrap_or(usize::MAX),
            value_cache_bytes: eighth(4 * MIB, 128 * MIB),
            unflushed_bytes_max: eighth(4 * MIB, 128 * MIB),
            index_bytes_max: usize::try_from(index_bytes).unwrap_or(usize::MAX),
            large_request_bytes: large.unwrap_or_else(|| eighth(4 * MIB, 1024 * MIB)),
        }
    }

    /// Returns the budgets of an arbiter, which serves no reads and needs no cache.
    pub(crate) fn for_arbiter(self) -> Self {
        Self {
            value_cache_bytes: 1 << 20,
            ..self
        }
    }
}

/// Returns the size of the largest key index with which a member starts. A member cannot reject the writes that others
/// accept, so `memory-limit` must not keep it from starting while the host has the memory.
pub(crate) fn index_bytes_fatal(configured_bytes: u64) -> usize {
    // Deletes are accepted beyond the budget, and their tombstones can almost double the index until they are compacted.
    let budgets = MemoryLimits::new(configured_bytes.max(limit_bytes()), None);
    budgets.index_bytes_max.saturating_mul(2)
}

/// Returns the lowest of the cgroup limit, the resource limits and physical memory.
pub(crate) fn limit_bytes() -> u64 {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = cgroup_limit(Path::new("/sys/fs/cgroup"), &groups);
    // The binary and the allocator's reservations count against this limit without using memory.
    let address_space = getrlimit(Resource::As)
        .current
        .map(|limit| limit.saturating_sub(mapped_bytes()));
    let data = getrlimit(Resource::Data).current;
    let limits = [group, address_space, data, Some(physical_bytes())];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

/// Returns the address space that this process has mapped so far; 0 without /proc.
fn mapped_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let size = status.lines().find_map(|line| line.strip_prefix("VmSize:"));
    let kib = size.and_then(|size| size.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

fn physical_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    // The type differs on other platforms.
    #[allow(clippy::useless_conversion)]
    let total = u64::try_from(system.totalram).unwrap_or(u64::MAX);
    total.saturating_mul(u64::from(system.mem_unit.max(1)))
}

/// Returns the lowest limit of the process's cgroup (v1 or v2) and its ancestors. `groups` is the content of
/// `/proc/self/cgroup`.
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let lines = groups.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':');
        fields.next()?;
        let controllers = fields.next()?;
        let path = fields.next()?;
        Some((controllers, path.trim_start_matches('/')))
    });
    let mut limit = None;

    for (controllers, path) in lines {
        let (root, files): (PathBuf, &[&str]) = match controllers {
            "" => (root.to_path_buf(), &["memory.max", "memory.high"]),
            list if list.split(',').any(|name| name == "memory") => {
                (root.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        // In a container the path is that of the host, and the files are in the root directory.
        for dir in root.join(path).ancestors() {
            if !dir.starts_with(&root) {
                break;
            }
            for file in files {
                let bytes = fs::read_to_string(dir.join(file)).unwrap_or_default();
                let bytes = bytes.trim().parse().ok().filter(|b| *b < UNLIMITED_BYTES);
                limit = [limit, bytes].into_iter().flatten().min();
            }
        }
    }

    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Root(PathBuf);

    impl Root {
        fn new(name: &str, files: &[(&str, &str)]) -> Self {
            let name = format!("kvorum-memory-{}-{name}", std::process::id());
            let root = std::env::temp_dir().join(name);
            for (file, content) in files {
                let file = root.join(file);
                fs::create_dir_all(file.parent().expect("has a parent")).expect("writable");
                fs::write(file, content).expect("writable");
            }
            Self(root)
        }
    }

    impl Drop for Root {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn cgroup_v2_uses_lowest_ancestor_limit() {
        let files = [
            ("a/memory.max", "max\n"),
            ("a/memory.high", "800\n"),
            ("memory.max", "900\n"),
        ];
        let root = Root::new("second", &files);
        assert_eq!(cgroup_limit(&root.0, "0::/a/b\n"), Some(800));
        assert_eq!(cgroup_limit(&root.0, "0::/elsewhere\n"), Some(900));
    }

    #[test]
    fn cgroup_v1_ignores_unlimited_value() {
        let files = [
            ("memory/pod/memory.limit_in_bytes", "700\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        let root = Root::new("first", &files);
        let groups = "3:cpu,cpuacct:/\n4:memory:/pod\n0::/\n";
        assert_eq!(cgroup_limit(&root.0, groups), Some(700));
        assert_eq!(cgroup_limit(&root.0, "4:memory:/other\n"), None);
        assert_eq!(cgroup_limit(&root.0, ""), None);
    }

    #[test]
    fn suggested_limit_leaves_space_for_puts() {
        for index_mib in [8, 100, 10_000] {
            let error = kvorum_storage::StorageError::IndexTooLarge { index_mib }.to_string();
            let (_, suggestion) = error.split_once("at least ").expect("has a suggestion");
            let (limit_mib, _) = suggestion.split_once("MiB").expect("has a unit");
            let limits =
                MemoryLimits::new(limit_mib.parse::<u64>().expect("is a number") * MIB, None);
            assert!(
                limits.index_bytes_max >= (index_mib << 20) / 2 * 3,
                "{error}"
            );
        }
    }

    #[test]
    fn budgets_scale_with_limit() {
        let small = MemoryLimits::new(512 * MIB, None);
        assert_eq!(small.large_request_bytes, 64 << 20);
        assert_eq!(small.value_cache_bytes, 64 << 20);
        let large = MemoryLimits::new(1 << 40, None);
        assert_eq!(large.value_cache_bytes, 128 << 20);
        assert_eq!(large.large_request_bytes, 1 << 30);
        assert_eq!(MemoryLimits::new(1 << 40, Some(5)).large_request_bytes, 5);
    }
}
