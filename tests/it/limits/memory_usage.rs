//! Memory usage of a process, from the kernel.

use std::fs;

use kvorum_tests::skip::skip;

/// For members whose memory is measured. Each I/O thread has buffers of its own, and by default their number depends on
/// the host.
pub(crate) const FIXED_THREADS: &str = "--io-threads=2";

/// Returns a field of /proc/PID/status in bytes, such as `VmHWM` (peak resident size) or `VmPeak` (peak virtual size).
pub(crate) fn status_bytes(pid: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is running");
    let line = status
        .lines()
        .find(|line| line.starts_with(name))
        .unwrap_or_else(|| panic!("{name} is not in {status}"));
    let kib = line.split_whitespace().nth(1).expect("a number");
    kib.parse::<u64>().expect("a number") * 1024
}

/// Returns the peak of the anonymous memory, in bytes. The rest of the resident peak is the binary.
pub(super) fn peak_anonymous_bytes(pid: u32) -> u64 {
    status_bytes(pid, "VmHWM") - status_bytes(pid, "RssFile")
}

/// Returns `true` if the kernel records the peak of a process's memory, which gVisor does not. Otherwise reports a skip.
pub(super) fn has_peak_or_skip() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let has_peak = status.contains("VmHWM");
    if !has_peak {
        skip("peak memory", "not supported here");
    }
    has_peak
}
