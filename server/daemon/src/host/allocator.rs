//! The global allocator. All builds use the same one, so that tests measure what is shipped.

use std::time::Duration;

use kvorum_allocator::CountingAllocator;

/// With musl's own allocator, a request takes 1.75 times the CPU time.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Time after which the allocator returns freed pages to the system, in milliseconds. Its default of 1 s adds a quarter
/// to the memory usage under load, and 0 makes large responses a third more expensive.
const PURGE_DELAY_MS: std::ffi::c_long = 100;

/// Memory limit up to which freed pages are returned immediately, in bytes. The reserve is then too small for the pages that
/// large responses free within the delay.
const SMALL_LIMIT_BYTES: u64 = 256 << 20;

/// Makes the allocator return freed pages immediately, while a member starts.
///
/// What a start allocates last stays for the member's lifetime. On the pages that the recovery has just freed, each small
/// allocation would keep a resident block of 64 or 512 KiB.
pub(crate) fn configure_for_start() {
    set_purge_delay(0);
}

/// Sets how soon the allocator returns freed pages while a member serves.
pub(crate) fn configure(limit_bytes: u64) {
    let is_small = limit_bytes <= SMALL_LIMIT_BYTES;
    set_purge_delay(if is_small { 0 } else { PURGE_DELAY_MS });
}

fn set_purge_delay(delay_ms: std::ffi::c_long) {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, delay_ms);
}

/// Returns unused memory to the system. Never completes.
///
/// mimalloc purges only in the course of later allocations, so an idle process would otherwise keep its peak.
pub async fn release_unused_memory() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        mimalloc::collect(true);
    }
}
