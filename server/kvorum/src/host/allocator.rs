//! The global allocator. All builds use the same one, so that tests measure what is shipped.

use std::time::Duration;

/// With musl's own allocator, a request takes 1.75 times the CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically returns memory to the system that has been unused for a few seconds. Never completes.
///
/// mimalloc does that only in the course of later allocations, so an idle member would keep its peak. Its option to
/// return memory immediately makes large responses a third more expensive.
pub(crate) async fn release_unused_memory() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        mimalloc::collect(false);
    }
}
