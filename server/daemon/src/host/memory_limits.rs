//! The process's memory limit and the size of the memory pool that follows from it.

use std::fs;
use std::path::{Path, PathBuf};

use kvorum_member::INDEX_BYTES_MIN;
use rustix::process::{Resource, getrlimit};

const MIB: u64 = 1 << 20;

/// Memory of a member without data, after some load.
const BASE_BYTES: u64 = 16 * MIB;

/// Limits at or above this mean "unlimited", which cgroup v1 reports as a very large number.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// Memory of each I/O thread beyond the second: its stack, its part of the allocator, and its batch of records.
const THREAD_BYTES: u64 = 2 * MIB;
/// Part of the limit for each I/O thread.
const LIMIT_BYTES_PER_THREAD: u64 = 32 * MIB;

/// Division of the memory limit into the pool and a reserve. The reserve is for what cannot wait or give way: the process,
/// Raft, and the caches that have a fixed size. [`kvorum_member::MemberOptions`] describes the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryLimits {
    pub(crate) pool_bytes: usize,
    pub(crate) index_bytes_max: usize,
    pub(crate) unflushed_bytes_max: usize,
    pub(crate) recent_bytes: usize,
    pub(crate) page_cache_bytes: usize,
    pub(crate) buffer_bytes: usize,
    pub(crate) io_threads: usize,
}

impl MemoryLimits {
    /// Divides a limit, with at most `io_threads` threads.
    pub(crate) fn new(limit_bytes: u64, io_threads: usize) -> Self {
        let part = |divisor: u64, low: u64, high: u64| {
            (limit_bytes / divisor).clamp(low * MIB, high * MIB)
        };
        let threads = (io_threads as u64).min((limit_bytes / LIMIT_BYTES_PER_THREAD).max(2));

        let log_bytes = part(8, 4, 12);
        let unflushed_bytes = part(16, 4, 128);
        let recent_bytes = part(32, 2, 16);
        let page_cache_bytes = part(32, 1, 32);
        let buffer_bytes = part(32, 2, 32 * threads.max(2));
        // Requests need more than they are charged for: the allocator rounds and keeps pages, records are read in batches,
        // and a cgroup also counts socket buffers.
        let slack_bytes = (limit_bytes.saturating_sub(64 * MIB) / 8).max(10 * MIB);
        let reserve_bytes = BASE_BYTES
            + slack_bytes
            + threads.saturating_sub(2) * THREAD_BYTES
            + log_bytes
            + unflushed_bytes
            + recent_bytes
            + page_cache_bytes
            + buffer_bytes;

        // The parts of the reserve are rarely full together, so the smallest limits can do with less of it.
        let pool_bytes = limit_bytes.saturating_sub(reserve_bytes).max(12 * MIB);
        let index_bytes_max = index_bytes_max(limit_bytes);
        Self {
            pool_bytes: to_usize(pool_bytes).max(index_bytes_max),
            index_bytes_max,
            unflushed_bytes_max: to_usize(unflushed_bytes),
            recent_bytes: to_usize(recent_bytes),
            page_cache_bytes: to_usize(page_cache_bytes),
            buffer_bytes: to_usize(buffer_bytes),
            io_threads: to_usize(threads),
        }
    }
}

/// Leaves room for sums on a 32-bit host.
fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes)
        .unwrap_or(usize::MAX)
        .min(usize::MAX / 2)
}

/// Returns the size of the key index at which puts are rejected. The index must fit twice: tombstones can almost double it,
/// and a snapshot's index is built beside the old one.
fn index_bytes_max(limit_bytes: u64) -> usize {
    to_usize(limit_bytes.saturating_sub(BASE_BYTES) / 8 * 3).max(INDEX_BYTES_MIN)
}

/// Returns the size to which the read cache may grow. Other processes need the host's memory too, so unless a lower limit
/// was meant for this one, the cache takes only a part of it.
pub(crate) fn read_cache_bytes_max(limit_bytes: u64) -> usize {
    let is_dedicated = limit_bytes < physical_bytes();
    let bytes = if is_dedicated {
        limit_bytes
    } else {
        limit_bytes / 8
    };
    // Its hash table is resized under its lock, which takes too long beyond this size.
    to_usize(bytes.min(1024 * MIB))
}

/// Returns the size of the largest key index with which a member starts. A member cannot reject the writes that others
/// accept, so `memory-limit` must not keep it from starting while the host has the memory.
pub(crate) fn index_bytes_fatal(configured_bytes: u64) -> usize {
    index_bytes_max(configured_bytes.max(limit_bytes())) * 2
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
                let text = fs::read_to_string(dir.join(file)).unwrap_or_default();
                let bytes = text.trim().parse().ok().filter(|b| *b < UNLIMITED_BYTES);
                limit = [limit, bytes].into_iter().flatten().min();
            }
        }
    }

    limit
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;

    fn root_with(files: &[(&str, &str)]) -> TempDir {
        let root = TempDir::new();
        for (file, content) in files {
            let file = root.join(file);
            fs::create_dir_all(file.parent().expect("has a parent")).expect("writable");
            fs::write(file, content).expect("writable");
        }
        root
    }

    #[test]
    fn cgroup_v2_uses_lowest_ancestor_limit() {
        let files = [
            ("a/memory.max", "max\n"),
            ("a/memory.high", "800\n"),
            ("memory.max", "900\n"),
        ];
        let root = root_with(&files);
        assert_eq!(cgroup_limit(root.path(), "0::/a/b\n"), Some(800));
        assert_eq!(cgroup_limit(root.path(), "0::/elsewhere\n"), Some(900));
    }

    #[test]
    fn cgroup_v1_ignores_unlimited_value() {
        let files = [
            ("memory/pod/memory.limit_in_bytes", "700\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        let root = root_with(&files);
        let groups = "3:cpu,cpuacct:/\n4:memory:/pod\n0::/\n";
        assert_eq!(cgroup_limit(root.path(), groups), Some(700));
        assert_eq!(cgroup_limit(root.path(), "4:memory:/other\n"), None);
        assert_eq!(cgroup_limit(root.path(), ""), None);
    }

    #[test]
    fn suggested_limit_leaves_space_for_puts() {
        for index_mib in [8, 100, 10_000] {
            let error = kvorum_storage::StorageError::IndexTooLarge { index_mib }.to_string();
            let (_, suggestion) = error.split_once("at least ").expect("has a suggestion");
            let (limit_mib, _) = suggestion.split_once("MiB").expect("has a unit");
            let limits = MemoryLimits::new(limit_mib.parse::<u64>().expect("is a number") * MIB, 2);
            assert!(
                limits.index_bytes_max >= (index_mib << 20) / 2 * 3,
                "{error}"
            );
        }
    }

    #[test]
    fn pool_leaves_memory_for_the_threads() {
        for limit_mib in [32, 64, 128, 512, 2048, 1 << 20] {
            let [few, many] = [2, 64].map(|threads| MemoryLimits::new(limit_mib * MIB, threads));
            let thread_bytes = (many.io_threads - 2) as u64 * THREAD_BYTES;
            assert!(many.pool_bytes as u64 + thread_bytes <= few.pool_bytes as u64);
        }

        assert_eq!(MemoryLimits::new(64 * MIB, 64).io_threads, 2);
        assert_eq!(MemoryLimits::new(2048 * MIB, 64).io_threads, 64);
        assert_eq!(MemoryLimits::new(512 * MIB, 2).pool_bytes, 348 << 20);
    }
}
