//! Rate limit for wrong passwords in etcd's API: per minute, a limited number from one source, after which logins are
//! rejected; and a limited number for one user from all sources, after which each login takes a second longer. The
//! console has stricter limits of its own, which programs that log in again and again would not bear.
//!
//! Each member counts for itself, in memory, so that an attacker gains one bucket per member. Users cannot be locked
//! out by others: only sources with wrong passwords are rejected, and logins of an attacked user are merely delayed.
//!
//! The crate `governor` does not fit: each of its checks uses up an attempt, also one with the right password, and it has no
//! limit for the number of sources.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Ratio of the limit for one user to that for one source.
const OF_USER: u64 = 5;
/// Delay of each login for a user above the limit.
const SLOWED_BY: Duration = Duration::from_secs(1);
const MINUTE_MS: u64 = 60_000;
/// Maximum number of sources, and of users, that are tracked; the one with the fewest recent failures is dropped
/// first.
const REMEMBERED_MAX: usize = 4096;

/// Source of a login: an IPv4 address or an IPv6 network as large as one customer has; `None` for calls within this
/// process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ClientNetwork(Option<IpAddr>);

impl ClientNetwork {
    fn of(address: Option<IpAddr>) -> Self {
        Self(address.map(|address| match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() & !u128::from(u64::MAX);
                Ipv6Addr::from_bits(network).into()
            }
            v4 => v4,
        }))
    }
}

/// Leaky buckets, each stored as the time at which it will be empty.
#[derive(Debug)]
struct LeakyBuckets<K> {
    empty_ms: HashMap<K, u64>,
    size: u64,
}

impl<K: Clone + Eq + Hash> LeakyBuckets<K> {
    fn new(size: u64) -> Self {
        Self {
            empty_ms: HashMap::new(),
            size,
        }
    }

    /// Returns the time that one attempt adds.
    const fn step_ms(&self) -> u64 {
        MINUTE_MS / self.size
    }

    /// Returns `true` if `more` attempts fit into the bucket now.
    fn has_room(&self, key: &K, more: u64, now_ms: u64) -> bool {
        let empty_ms = self.empty_ms.get(key).copied().unwrap_or(0);
        empty_ms.saturating_sub(now_ms) + more.saturating_mul(self.step_ms()) <= MINUTE_MS
    }

    fn add(&mut self, key: K, now_ms: u64) {
        if self.empty_ms.len() >= REMEMBERED_MAX && !self.empty_ms.contains_key(&key) {
            self.empty_ms.retain(|_, empty_ms| *empty_ms > now_ms);
            let first = self.empty_ms.iter().min_by_key(|(_, empty_ms)| **empty_ms);
            let first = first.map(|(key, _)| key.clone());
            if let Some(first) = first.filter(|_| self.empty_ms.len() >= REMEMBERED_MAX) {
                self.empty_ms.remove(&first);
            }
        }
        let step_ms = self.step_ms();
        let empty_ms = self.empty_ms.entry(key).or_default();
        *empty_ms = (*empty_ms).max(now_ms) + step_ms;
    }
}

#[derive(Debug)]
struct LimiterState {
    sources: LeakyBuckets<ClientNetwork>,
    /// By hash of the name, whether there is such a user or not: both must be answered alike, and names may be long.
    users: LeakyBuckets<u64>,
    names: RandomState,
    /// Logins in progress.
    pending: HashMap<ClientNetwork, u64>,
}

/// Failed logins by source and by user.
#[derive(Debug)]
pub(crate) struct LoginRateLimiter(Mutex<LimiterState>);

/// Decision about a login attempt.
#[derive(Debug)]
pub(crate) enum LoginAdmission<'a> {
    Allowed(LoginAttempt<'a>),
    /// Depends on the results of logins in progress from the same source.
    Wait,
    /// Too many wrong passwords.
    Rejected,
}

/// Login attempt in progress. Counts as a wrong password if it is dropped without `clear`, also when the client
/// disconnects.
#[derive(Debug)]
pub(crate) struct LoginAttempt<'a> {
    guesses: &'a LoginRateLimiter,
    source: ClientNetwork,
    user: u64,
    now_ms: u64,
    is_wrong: bool,
    /// Time to wait before the password is compared.
    pub(crate) delay: Duration,
}

impl LoginRateLimiter {
    /// Creates a limiter that permits `of_source` wrong passwords per source and minute.
    pub(crate) fn new(of_source: u64) -> Self {
        let of_source = of_source.clamp(1, MINUTE_MS);
        Self(Mutex::new(LimiterState {
            sources: LeakyBuckets::new(of_source),
            users: LeakyBuckets::new((of_source * OF_USER).min(MINUTE_MS)),
            names: RandomState::new(),
            pending: HashMap::new(),
        }))
    }

    fn counts(&self) -> MutexGuard<'_, LimiterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides if `from` may try a password of `user` now. Parallel attempts count like successive ones.
    pub(crate) fn attempt(
        &self,
        from: Option<IpAddr>,
        user: &str,
        now_ms: u64,
    ) -> LoginAdmission<'_> {
        let source = ClientNetwork::of(from);
        let mut counts = self.counts();
        if !counts.sources.has_room(&source, 1, now_ms) {
            return LoginAdmission::Rejected;
        }
        let pending = counts.pending.get(&source).copied().unwrap_or(0);
        if !counts.sources.has_room(&source, pending + 1, now_ms) {
            return LoginAdmission::Wait;
        }
        counts.pending.insert(source, pending + 1);
        let user = counts.names.hash_one(user);
        let delay = match counts.users.has_room(&user, 1, now_ms) {
            true => Duration::ZERO,
            false => SLOWED_BY,
        };
        LoginAdmission::Allowed(LoginAttempt {
            guesses: self,
            source,
            user,
            now_ms,
            is_wrong: true,
            delay,
        })
    }
}

impl LoginAttempt<'_> {
    /// Clears the attempt: the password was right, or was not compared.
    pub(crate) fn clear(mut self) {
        self.is_wrong = false;
    }
}

impl Drop for LoginAttempt<'_> {
    fn drop(&mut self) {
        let mut counts = self.guesses.counts();
        if let Some(pending) = counts.pending.get_mut(&self.source) {
            *pending -= 1;
            if *pending == 0 {
                counts.pending.remove(&self.source);
            }
        }
        if self.is_wrong {
            counts.sources.add(self.source, self.now_ms);
            if self.delay.is_zero() {
                counts.users.add(self.user, self.now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_SOURCE: u64 = 20;

    fn at(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([192, 0, 2, last]))
    }

    fn in_network(network: u128) -> Option<IpAddr> {
        Some(Ipv6Addr::from_bits(0x2001_0db8 << 96 | network << 64 | 1).into())
    }

    fn admitted<'a>(
        guesses: &'a LoginRateLimiter,
        from: Option<IpAddr>,
        user: &str,
        now_ms: u64,
    ) -> LoginAttempt<'a> {
        match guesses.attempt(from, user, now_ms) {
            LoginAdmission::Allowed(attempt) => attempt,
            other => panic!("{from:?}: {other:?}"),
        }
    }

    fn is_refused(guesses: &LoginRateLimiter, from: Option<IpAddr>, now_ms: u64) -> bool {
        matches!(
            guesses.attempt(from, "ann", now_ms),
            LoginAdmission::Rejected
        )
    }

    #[test]
    fn one_place_waits_after_its_wrong_passwords_and_no_other_does() {
        let guesses = LoginRateLimiter::new(OF_SOURCE);
        for _ in 0..OF_SOURCE {
            assert_eq!(admitted(&guesses, at(1), "ann", 7).delay, Duration::ZERO);
        }
        assert!(is_refused(&guesses, at(1), 7));
        assert_eq!(admitted(&guesses, at(2), "ann", 7).delay, Duration::ZERO);
        drop(admitted(&guesses, None, "ann", 7));
        // One attempt becomes available every three seconds.
        let later_ms = 7 + MINUTE_MS / OF_SOURCE;
        drop(admitted(&guesses, at(1), "ann", later_ms));
        assert!(is_refused(&guesses, at(1), later_ms));
    }

    #[test]
    fn right_passwords_count_for_nothing_and_many_at_once_wait_for_each_other() {
        let guesses = LoginRateLimiter::new(OF_SOURCE);
        for _ in 0..1000 {
            admitted(&guesses, at(1), "ann", 7).clear();
        }
        let mut open: Vec<_> = (0..OF_SOURCE)
            .map(|_| admitted(&guesses, at(1), "ann", 7))
            .collect();
        assert!(matches!(
            guesses.attempt(at(1), "ann", 7),
            LoginAdmission::Wait
        ));
        open.pop().expect("one of them").clear();
        admitted(&guesses, at(1), "ann", 7).clear();
        open.clear();
        // All attempts except for the right password count.
        drop(admitted(&guesses, at(1), "ann", 7));
        assert!(is_refused(&guesses, at(1), 7));
    }

    #[test]
    fn who_is_guessed_at_from_everywhere_is_served_later_and_never_refused() {
        let guesses = LoginRateLimiter::new(OF_SOURCE);
        for last in 0..100 {
            drop(admitted(&guesses, at(last), "ann", 7));
        }
        for last in 100..200 {
            assert_eq!(admitted(&guesses, at(last), "ann", 7).delay, SLOWED_BY);
        }
        assert_eq!(admitted(&guesses, at(201), "bob", 7).delay, Duration::ZERO);
    }

    #[test]
    fn a_host_with_many_addresses_is_one_place_and_memory_is_bounded() {
        let guesses = LoginRateLimiter::new(OF_SOURCE);
        for host in 0..OF_SOURCE {
            let address = Ipv6Addr::from_bits(0x2001_0db8 << 96 | u128::from(host) << 8);
            drop(admitted(&guesses, Some(address.into()), "ann", 7));
        }
        assert!(is_refused(&guesses, in_network(0), 7));
        for network in 1..=2 * REMEMBERED_MAX as u128 {
            let name = format!("user {network}");
            drop(admitted(&guesses, in_network(network), &name, 7));
        }
        let counts = guesses.counts();
        assert_eq!(counts.sources.empty_ms.len(), REMEMBERED_MAX);
        assert_eq!(counts.users.empty_ms.len(), REMEMBERED_MAX);
        assert!(counts.pending.is_empty());
        drop(counts);
        assert!(is_refused(&guesses, in_network(0), 7));
    }
}
