//! Memory usage of a process, from the kernel.

use kvorum_tests::member::Member;
use kvorum_tests::process::memory_bytes;
use kvorum_tests::skip::skip;

/// For members whose memory is measured. Each I/O thread has buffers of its own, and by default their number depends on
/// the host.
pub(crate) const FIXED_THREADS: &str = "--io-threads=2";

/// The part of a memory limit that is left to an empty member. It is fixed, because what a development build really needs
/// at its start depends on the size of its binary.
const IDLE_BYTES: u64 = 14 << 20;

/// Returns a field of /proc/PID/status in bytes, such as `VmHWM` (peak resident size) or `VmPeak` (peak virtual size).
pub(crate) fn status_bytes(pid: u32, name: &str) -> u64 {
    memory_bytes(pid, name).unwrap_or_else(|| panic!("process {pid} has no {name}"))
}

/// Returns what counts against a member's limit while it has this much anonymous memory: its growth, and [`IDLE_BYTES`].
pub(super) fn counted_bytes(member: &Member, anonymous_bytes: u64) -> u64 {
    IDLE_BYTES + anonymous_bytes.saturating_sub(member.initial_memory_bytes())
}

/// Returns the peak of [`counted_bytes`].
pub(super) fn peak_bytes(member: &Member) -> u64 {
    let pid = member.process().pid();
    // The rest of the resident peak is the binary.
    counted_bytes(
        member,
        status_bytes(pid, "VmHWM") - status_bytes(pid, "RssFile"),
    )
}

/// Returns `true` if the kernel records the peak of a process's memory, which gVisor does not. Otherwise reports a skip.
pub(super) fn has_peak_or_skip() -> bool {
    let has_peak = memory_bytes(std::process::id(), "VmHWM").is_some();
    if !has_peak {
        skip("peak memory", "not supported here");
    }
    has_peak
}
