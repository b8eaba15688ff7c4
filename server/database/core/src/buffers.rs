//! Budget for buffers: memory that a client holds until it reads, such as queued watch events.
//!
//! Buffers cannot wait in line, because a client may never read, and cannot be taken back. A client may therefore hold only as
//! much as it leaves unused. Whoever gets no more continues in smaller steps. The budget takes no lock.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

/// Range of the steps in which a [`Backlog`] is charged, so that most changes touch nothing that threads share.
const STEP_BYTES: usize = 4096;
const STEP_BYTES_MAX: usize = 64 * 1024;

/// What a buffer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The next small step of a stream or a call. A client may hold twice what it leaves unused.
    Next,
    /// Anything more, which only saves time. A client may hold what it leaves unused.
    Ahead,
}

/// Memory for the buffers of all clients.
#[derive(Debug)]
pub struct BufferBudget {
    limit_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
    peak_bytes: AtomicUsize,
}

impl BufferBudget {
    /// Creates a budget of `limit_bytes`.
    #[must_use]
    pub fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes: AtomicUsize::new(limit_bytes),
            used_bytes: AtomicUsize::new(0),
            peak_bytes: AtomicUsize::new(0),
        })
    }

    /// Changes the limit. Buffers beyond it stay, but none grows.
    pub fn set_limit(&self, bytes: usize) {
        self.limit_bytes.store(bytes, Relaxed);
    }

    /// Returns the size of all buffers, in bytes.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    /// Returns the largest size of all buffers since the last call, in bytes.
    pub fn take_peak_bytes(&self) -> usize {
        self.peak_bytes.swap(0, Relaxed).max(self.used_bytes())
    }

    /// Opens the account of a client.
    #[must_use]
    pub fn account(self: &Arc<Self>) -> Arc<BufferAccount> {
        Arc::new(BufferAccount {
            budget: Arc::clone(self),
            held_bytes: AtomicUsize::new(0),
        })
    }
}

/// Buffers of one client, over all its connections.
#[derive(Debug)]
pub struct BufferAccount {
    budget: Arc<BufferBudget>,
    held_bytes: AtomicUsize,
}

impl BufferAccount {
    /// Returns an account with a budget of its own that never runs out.
    #[must_use]
    pub fn unlimited() -> Arc<Self> {
        BufferBudget::new(usize::MAX / 2).account()
    }

    /// Returns the size of the client's buffers, in bytes.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    /// Returns how many more bytes the client may have now.
    #[must_use]
    pub fn room_bytes(&self, need: Need) -> usize {
        self.room_beside(self.held_bytes(), self.budget.used_bytes(), need)
    }

    fn room_beside(&self, held_bytes: usize, used_bytes: usize, need: Need) -> usize {
        let limit_bytes = self.budget.limit_bytes.load(Relaxed);
        let unused_bytes = limit_bytes.saturating_sub(used_bytes);
        match need {
            Need::Next => unused_bytes.saturating_mul(2).saturating_sub(held_bytes) / 3,
            Need::Ahead => unused_bytes.saturating_sub(held_bytes) / 2,
        }
    }

    /// Returns an empty charge.
    #[must_use]
    pub fn charge(self: &Arc<Self>) -> BufferCharge {
        BufferCharge {
            account: Arc::clone(self),
            bytes: 0,
        }
    }
}

/// Memory of one buffer. Released on drop.
#[derive(Debug)]
pub struct BufferCharge {
    account: Arc<BufferAccount>,
    bytes: usize,
}

impl BufferCharge {
    /// Returns the account that pays.
    #[must_use]
    pub const fn account(&self) -> &Arc<BufferAccount> {
        &self.account
    }

    /// Changes the charge to `total_bytes`, unless that is more than the client may have.
    #[must_use]
    pub fn try_resize(&mut self, total_bytes: usize, need: Need) -> bool {
        self.resize_if(total_bytes, Some(need))
    }

    /// Changes the charge to `total_bytes`, even beyond the budget. For memory that exists already.
    pub fn resize(&mut self, total_bytes: usize) {
        self.resize_if(total_bytes, None);
    }

    fn resize_if(&mut self, total_bytes: usize, need: Option<Need>) -> bool {
        if total_bytes <= self.bytes {
            self.release(self.bytes - total_bytes);
            return true;
        }

        // Added before the check, or several threads could each take the same room.
        let (account, bytes) = (&self.account, total_bytes - self.bytes);
        let held_bytes = account.held_bytes.fetch_add(bytes, Relaxed);
        let used_bytes = account.budget.used_bytes.fetch_add(bytes, Relaxed);
        self.bytes = total_bytes;
        if need.is_some_and(|need| bytes > account.room_beside(held_bytes, used_bytes, need)) {
            self.release(bytes);
            return false;
        }

        let peak_bytes = &account.budget.peak_bytes;
        if used_bytes + bytes > peak_bytes.load(Relaxed) {
            peak_bytes.store(used_bytes + bytes, Relaxed);
        }
        true
    }

    fn release(&mut self, bytes: usize) {
        if bytes > 0 {
            self.bytes -= bytes;
            self.account.held_bytes.fetch_sub(bytes, Relaxed);
            self.account.budget.used_bytes.fetch_sub(bytes, Relaxed);
        }
    }

    /// Returns `bytes` such that this charge lasts until their last slice is dropped.
    #[must_use]
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        struct Charged {
            bytes: Bytes,
            _charge: BufferCharge,
        }

        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }

        Bytes::from_owner(Charged {
            bytes,
            _charge: self,
        })
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

/// Memory of a queue of small items. Its first bytes are part of what its stream or connection is charged for.
#[derive(Debug)]
pub struct Backlog {
    bytes: usize,
    free_bytes: usize,
    charge: BufferCharge,
}

impl Backlog {
    /// Creates an empty backlog, of which `free_bytes` are never charged.
    #[must_use]
    pub fn new(account: &Arc<BufferAccount>, free_bytes: usize) -> Self {
        Self {
            bytes: 0,
            free_bytes,
            charge: account.charge(),
        }
    }

    /// Returns the size of all items, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the account that pays.
    #[must_use]
    pub const fn account(&self) -> &Arc<BufferAccount> {
        self.charge.account()
    }

    /// Returns `true` if another small item fits.
    #[must_use]
    pub fn has_room(&self, need: Need) -> bool {
        self.bytes < self.free_bytes || self.account().room_bytes(need) >= STEP_BYTES
    }

    /// Adds an item, unless that is more than the client may have.
    #[must_use]
    pub fn try_add(&mut self, bytes: usize, need: Need) -> bool {
        let charged_bytes = self.charged_bytes(self.bytes + bytes);
        let fits = self.charge.try_resize(charged_bytes, need);
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// Adds an item, even beyond the budget.
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.charge.resize(self.charged_bytes(self.bytes));
    }

    /// Removes an item.
    pub fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.charge.resize(self.charged_bytes(self.bytes));
    }

    fn charged_bytes(&self, bytes: usize) -> usize {
        let bytes = bytes.saturating_sub(self.free_bytes);
        bytes.next_multiple_of(bytes.next_power_of_two().clamp(STEP_BYTES, STEP_BYTES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn fill(backlog: &mut Backlog, need: Need) -> usize {
        while backlog.try_add(STEP_BYTES, need) {}
        backlog.bytes()
    }

    #[test]
    fn client_leaves_room_for_its_next_steps_and_for_other_clients() {
        let budget = BufferBudget::new(12 * MIB);
        let mut stalled = Backlog::new(&budget.account(), 0);
        let mut other = Backlog::new(&budget.account(), 0);

        assert_eq!(fill(&mut stalled, Need::Ahead), 6 * MIB);
        assert_eq!(fill(&mut stalled, Need::Next), 8 * MIB);
        assert_eq!(fill(&mut other, Need::Ahead), 2 * MIB);

        drop((stalled, other));
        assert_eq!(budget.used_bytes(), 0);
        assert_eq!(budget.take_peak_bytes(), 10 * MIB);
    }

    #[test]
    fn charge_lasts_until_the_last_slice_is_dropped() {
        let budget = BufferBudget::new(MIB);
        let mut charge = budget.account().charge();
        charge.resize(100);

        let slice = charge.attach_to(vec![0; 100].into()).slice(99..);
        assert_eq!(budget.used_bytes(), 100);
        drop(slice);
        assert_eq!(budget.used_bytes(), 0);
    }
}
