//! Memory for a response whose size is known only once it has been read.
//!
//! A read grows its reservation as long as the pool has memory. If it waited with a partial response, many reads could fill
//! the pool and all need more. So it drops what it has, reads the rest only to measure it, waits for that much, and starts again.

use kvorum_core::Error;

use super::pool::MemoryReservation;

/// Maximum number of passes of one read.
const PASSES_MAX: usize = 100;

/// Counts the memory of a response, over all passes of its read.
pub(crate) struct ResponseMeter<'a> {
    reservation: &'a mut MemoryReservation,
    /// What the request still needs for its message.
    base_bytes: usize,
    /// Memory of the response so far in this pass.
    bytes: usize,
    peak_bytes: usize,
    /// In a pass that only measures: the size at which the response is too large.
    measuring_up_to: Option<usize>,
    passes: usize,
}

impl<'a> ResponseMeter<'a> {
    pub(crate) const fn new(reservation: &'a mut MemoryReservation) -> Self {
        Self {
            base_bytes: reservation.retained_bytes(),
            reservation,
            bytes: 0,
            peak_bytes: 0,
            measuring_up_to: None,
            passes: 0,
        }
    }

    /// Returns `true` if this pass must not keep what it reads.
    pub(crate) const fn is_measuring(&self) -> bool {
        self.measuring_up_to.is_some()
    }

    pub(crate) const fn reservation(&self) -> &MemoryReservation {
        self.reservation
    }

    /// Counts a part of the response. An error ends the pass, and goes to [`Self::end_pass`].
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        self.peak_bytes = self.peak_bytes.max(self.bytes);

        let missing_bytes = (self.base_bytes + self.bytes).saturating_sub(self.reservation.bytes());
        match self.measuring_up_to {
            Some(bytes_max) if self.bytes > bytes_max => Err(Error::ResponseTooLarge),
            None if !self.reservation.try_grow(missing_bytes) => Err(Error::MemoryLimit),
            _ => Ok(()),
        }
    }

    /// Counts a part that was dropped again.
    pub(crate) const fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }

    /// Returns the final result, or `None` if the read needs another pass. A read at the latest revision gets one after a
    /// concurrent compaction too.
    pub(crate) async fn end_pass<T>(
        &mut self,
        result: Result<T, Error>,
        is_latest: bool,
    ) -> Option<Result<T, Error>> {
        self.bytes = 0;
        self.passes += 1;
        let may_repeat = self.passes < PASSES_MAX;

        match result {
            Ok(_) if self.is_measuring() => self.reserve_measured().await.err().map(Err),
            Err(Error::MemoryLimit) if may_repeat => {
                self.reservation.shrink_to(self.base_bytes);
                let bytes_max = self.reservation.bytes_max();
                self.measuring_up_to = Some(bytes_max.saturating_sub(self.base_bytes));
                None
            }
            Err(Error::Compacted) if may_repeat && is_latest => None,
            result => Some(result),
        }
    }

    async fn reserve_measured(&mut self) -> Result<(), Error> {
        self.measuring_up_to = None;
        let ceiling_bytes = self.reservation.ceiling_bytes();
        let left_bytes = ceiling_bytes.saturating_sub(self.base_bytes + self.peak_bytes);
        // The range may grow during the wait, and the pool may shrink.
        let spare_bytes = (self.peak_bytes / 16).min(left_bytes / 2);
        self.reservation.grow(self.peak_bytes + spare_bytes).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::state::memory::pool::MemoryPool;

    const MIB: usize = 1 << 20;

    async fn read(meter: &mut ResponseMeter<'_>, mib: usize) -> Result<(), Error> {
        for _ in 0..mib {
            meter.add(MIB)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn read_in_passes(mut reservation: MemoryReservation, mib: usize) -> Result<(), Error> {
        let mut meter = ResponseMeter::new(&mut reservation);
        loop {
            let result = read(&mut meter, mib).await;
            if let Some(result) = meter.end_pass(result, true).await {
                return result;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn read_may_be_retried_if_only_buffers_are_in_its_way() {
        let pool = MemoryPool::new(32 * MIB, 0, Duration::from_secs(60), drop);
        let list = |mib| read_in_passes(pool.client().reserve(), mib);
        let mut events = pool.client().stream_buffers().charge();
        events.resize(8 * MIB);

        assert_eq!(list(24).await, Err(Error::MemoryLimit));
        assert_eq!(list(29).await, Err(Error::ResponseTooLarge));

        drop(events);
        assert_eq!(list(24).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn read_may_be_retried_if_its_spare_memory_is_stored_while_it_waits() {
        let pool = MemoryPool::new(32 * MIB, 0, Duration::from_secs(60), drop);
        let list = || read_in_passes(pool.client().reserve(), 27);
        let earlier = pool.client().try_reserve_exact(16 * MIB).expect("fits");
        let mut waiting = Box::pin(list());
        let outcome = tokio::time::timeout(Duration::from_secs(1), &mut waiting).await;
        assert!(outcome.is_err(), "{outcome:?}");

        pool.refresh(MIB, 0);
        assert_eq!(waiting.await, Err(Error::MemoryLimit));

        drop(earlier);
        assert_eq!(list().await, Ok(()));
    }

    /// Each read needs most of the pool, so none can finish while the others keep their first parts.
    #[tokio::test]
    async fn concurrent_reads_are_all_served_unless_too_large() {
        let pool = MemoryPool::new(32 * MIB, 0, Duration::from_secs(60), drop);
        let clients = [pool.client(), pool.client()];
        let mut reads = tokio::task::JoinSet::new();
        for mib in 10..=30 {
            let mut reservation = clients[mib % 2].reserve();
            reads.spawn(async move {
                let mut meter = ResponseMeter::new(&mut reservation);
                loop {
                    let result = read(&mut meter, mib).await;
                    if let Some(result) = meter.end_pass(result, true).await {
                        return (mib, result, meter.passes);
                    }
                }
            });
        }

        for (mib, result, passes) in reads.join_all().await {
            assert_eq!(result.err(), (mib > 28).then_some(Error::ResponseTooLarge));
            assert!(passes <= 3, "{passes} passes for {mib} MiB");
        }
        assert_eq!(pool.unused_bytes(), 32 * MIB);
    }
}
