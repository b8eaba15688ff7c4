//! Rules for memory that is held indefinitely. Waiting for it cannot help, so it is either admitted or rejected.

/// Memory that standing use and leases leave to keys and requests, in bytes, unless the pool is very small.
const HEADROOM_BYTES_MIN: usize = 8 << 20;

/// How likely it is that new standing memory or a new lease is part of a leak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// What locks and elections need: a connection, a stream, one of its first watchers, or a short lease.
    Ordinary,
    /// One of many watchers on a stream, or a long lease.
    Bulk,
}

/// Long-lived memory in the pool of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Size of the pool, in bytes.
    pub capacity_bytes: usize,
    /// Key index and leases, in bytes. They are replicated, so they are about the same on all members.
    pub stored_bytes: usize,
    /// Connections, streams and watchers of this member's clients, in bytes.
    pub standing_bytes: usize,
}

impl MemoryUsage {
    /// Converts the numbers that another member has reported, in bytes.
    #[must_use]
    pub fn reported(capacity: u64, stored: u64, standing: u64) -> Self {
        // The other member may have a larger address space, and sums must not overflow in this one.
        let bytes = |bytes| {
            usize::try_from(bytes)
                .unwrap_or(usize::MAX)
                .min(usize::MAX / 4)
        };
        Self {
            capacity_bytes: bytes(capacity),
            stored_bytes: bytes(stored),
            standing_bytes: bytes(standing),
        }
    }

    /// Returns the memory that is left for requests and caches, in bytes.
    pub(super) const fn free_bytes(self) -> usize {
        let used_bytes = self.stored_bytes + self.standing_bytes;
        self.capacity_bytes.saturating_sub(used_bytes)
    }

    pub(super) fn headroom_bytes(self) -> usize {
        (self.capacity_bytes / 8)
            .max(HEADROOM_BYTES_MIN)
            .min(self.capacity_bytes / 2)
    }

    /// Returns `true` if a holder of `held_bytes` may have `bytes` more.
    ///
    /// It must leave a part of its own size unused. The largest holder is therefore rejected first, and smaller ones
    /// continue with what it has left.
    pub(super) fn admits(self, held_bytes: usize, bytes: usize, priority: Priority) -> bool {
        let margin_bytes = match priority {
            Priority::Ordinary => (held_bytes + bytes) / 8,
            Priority::Bulk => (held_bytes + bytes) / 4,
        };
        bytes + margin_bytes + self.headroom_bytes() <= self.free_bytes()
    }

    /// Returns how close the pool is to its first rejection, in percent, if leases are `lease_bytes` of what is stored.
    pub(super) fn percent(self, lease_bytes: usize) -> usize {
        let margin_bytes = lease_bytes.max(self.standing_bytes) / 4;
        let used_bytes = self.stored_bytes + self.standing_bytes + margin_bytes;
        used_bytes / ((self.capacity_bytes - self.headroom_bytes()) / 100).max(1)
    }

    /// Returns how close a holder of `held_bytes` is to its first rejection, in percent.
    pub(super) fn share_percent(self, held_bytes: usize) -> u64 {
        let spare_bytes = self.free_bytes().saturating_sub(self.headroom_bytes());
        let needed_bytes = (held_bytes + held_bytes / 4) as u64;
        needed_bytes * 100 / (held_bytes + spare_bytes).max(1) as u64
    }

    /// Returns how many bytes connections, streams and watchers can use before one is rejected, even if all belong to
    /// one client.
    #[must_use]
    pub fn standing_bytes_max(self) -> usize {
        let unavailable_bytes = self.stored_bytes + self.headroom_bytes();
        self.capacity_bytes.saturating_sub(unavailable_bytes) / 5 * 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WATCHER_BYTES: usize = 2048;

    /// Adds watchers of one holder until one is rejected. Returns their memory.
    fn leak(usage: &mut MemoryUsage, mut held_bytes: usize, priority: Priority) -> usize {
        while usage.admits(held_bytes, WATCHER_BYTES, priority) {
            held_bytes += WATCHER_BYTES;
            usage.standing_bytes += WATCHER_BYTES;
        }
        held_bytes
    }

    #[test]
    fn leak_leaves_memory_for_its_own_locks_and_for_other_clients() {
        for capacity_mib in [12, 30, 400] {
            let mut usage = MemoryUsage {
                capacity_bytes: capacity_mib << 20,
                stored_bytes: 1 << 20,
                standing_bytes: 0,
            };

            let bulk_bytes = leak(&mut usage, 0, Priority::Bulk);
            assert!(bulk_bytes.abs_diff(usage.standing_bytes_max()) <= WATCHER_BYTES);

            let own_bytes = leak(&mut usage, bulk_bytes, Priority::Ordinary);
            assert!(own_bytes > bulk_bytes + bulk_bytes / 10);
            assert!(leak(&mut usage, 0, Priority::Bulk) > own_bytes / 12);
            assert!(usage.free_bytes() >= usage.headroom_bytes());
        }
    }

    #[test]
    fn percent_reaches_the_limit_before_a_rejection() {
        for mib in 0..20 {
            for (keys, leases, standing) in [(mib, 0, 0), (1, mib, 1), (1, 1, mib)] {
                let usage = MemoryUsage {
                    capacity_bytes: 20 << 20,
                    stored_bytes: (keys + leases) << 20,
                    standing_bytes: standing << 20,
                };

                let admits = |held: usize| usage.admits(held << 20, 320, Priority::Bulk);

                assert_eq!(
                    admits(leases) && admits(standing),
                    usage.percent(leases << 20) < 100,
                    "{usage:?}"
                );
            }
        }
    }
}
