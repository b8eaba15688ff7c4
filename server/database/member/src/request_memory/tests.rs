use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::task::yield_now;

use super::*;
use crate::state::memory::pool::MemoryPool;

#[global_allocator]
static ALLOCATOR: kvorum_allocator::CountingAllocator = kvorum_allocator::CountingAllocator;

const MIB: usize = 1 << 20;

fn pool(mib: usize) -> Arc<MemoryPool> {
    MemoryPool::new(mib * MIB, 0, Duration::from_secs(60), drop)
}

fn charged_mib(pool: &MemoryPool) -> usize {
    (pool.capacity_bytes() - pool.unused_bytes()) / MIB
}

#[tokio::test]
async fn charges_what_all_tasks_and_threads_of_a_request_keep() {
    let pool = pool(32);
    let memory = RequestMemory::new(&RequestAccount::new(pool.client(), 0));
    let allocate = || vec![0_u8; MIB];

    let kept = memory.scope(async {
        let of_thread = spawn_blocking(allocate).await.expect("it runs");
        let of_task = tokio::spawn(inherit(async move { allocate() })).await;
        let copied = copy_in(|| vec![0_u8; 8 * MIB], |cached| cached[..MIB].to_vec());
        let foreign = unmeasured(async { allocate() }).await;
        drop(allocate());
        (of_thread, of_task, copied, foreign)
    });
    let kept = kept.await;
    assert_eq!(charged_mib(&pool), 3);

    memory.measure(|| drop(kept));
    memory.trim(0);
    assert_eq!(charged_mib(&pool), 0);
}

#[tokio::test]
async fn count_does_not_drift_over_many_steps() {
    let memory = RequestMemory::new(&RequestAccount::new(pool(32).client(), 0));

    let steps = memory.scope(async {
        for _ in 0..2000 {
            let input = "x".repeat(100);
            let output = spawn_blocking(move || input.repeat(2)).await;
            drop(output);
            yield_now().await;
        }
    });
    steps.await;

    assert!(memory.measured_bytes() < 2000, "{memory:?}");
}

/// The request never declares its memory. Each needs most of the pool, so none can finish beside the others.
#[tokio::test]
async fn concurrent_requests_are_all_served_unless_too_large() {
    /// Part of a response, which is counted while it exists.
    struct Part<'a>(Vec<u8>, &'a Cell<usize>);

    impl Drop for Part<'_> {
        fn drop(&mut self) {
            self.1.update(|bytes| bytes - self.0.len());
        }
    }

    let pool = pool(32);
    let account = RequestAccount::new(pool.client(), 0);
    let live_bytes = Cell::new(0);
    let read = async |mib: usize| {
        let mut parts = Vec::new();
        for _ in 0..mib {
            parts.push(Part(vec![0; MIB], &live_bytes));
            live_bytes.update(|bytes| bytes + MIB);
            assert!(live_bytes.get() <= pool.capacity_bytes());
            yield_now().await;
        }
    };

    let (account, read) = (&account, &read);
    let requests = (20..32).map(|mib| async move {
        let result = RequestMemory::repeat(account, || read(mib)).await;
        assert_eq!(result.err(), (mib >= 28).then_some(Error::ResponseTooLarge));
    });
    join_all(requests).await;
    assert_eq!(pool.unused_bytes(), pool.capacity_bytes());
}

#[tokio::test]
async fn reserve_serves_its_account_while_the_pool_is_full() {
    let pool = pool(8);
    let held = [7, 1].map(|mib| pool.client().try_reserve_exact(mib * MIB));
    let account = RequestAccount::new(pool.client(), 4 * MIB);

    let first = RequestMemory::new(&account);
    assert_eq!(first.reserve(3 * MIB).now_or_never(), Some(Ok(())));

    let second = RequestMemory::new(&account);
    let mut waiting = pin!(second.reserve(3 * MIB));
    assert_eq!(waiting.as_mut().now_or_never(), None);
    drop(held);
    assert_eq!(waiting.await, Ok(()));
}
