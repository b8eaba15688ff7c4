//! The rate limit for wrong passwords, in etcd's API and in the console. Each member counts for itself, in memory.
//!
//! It must stop guessing without locking anyone out, so it counts guesses only: wrong passwords that the source has not
//! just tried. A client that repeats an old password is rejected by itself, and affects no other login.
//!
//! | Wrong passwords of | Per minute | Then |
//! |---|---|---|
//! | one user from one address, the same again | the limit | that password is rejected |
//! | one user from one address, different ones | the limit | that user is rejected there |
//! | all users from one IPv4 address or IPv6 /64 | five times the limit | that network is rejected |
//! | one user from everywhere | five times the limit | each login of that user takes a second longer |
//!
//! The crate `governor` does not fit: each of its checks uses up an attempt, also one with the right password, and it has no
//! limit for the number of sources.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::net::connection_info::address_prefix;

/// Ratio of the limits for a network and for a user to that for one user at one address.
const WIDER: u64 = 5;
/// Delay of each login for a user above the limit.
const SLOWED_BY: Duration = Duration::from_secs(1);
const MINUTE_MS: u64 = 60_000;
/// Maximum number of keys in a table; the one with the fewest recent failures is dropped first.
const REMEMBERED_MAX: usize = 4096;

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

/// Keyed hashes of what a login counts for. Names may be long, and unknown ones must be treated like known ones.
#[derive(Clone, Copy, Debug)]
struct LoginKeys {
    password: u64,
    client: u64,
    network: u64,
    user: u64,
}

#[derive(Debug)]
struct LimiterState {
    passwords: LeakyBuckets<u64>,
    clients: LeakyBuckets<u64>,
    networks: LeakyBuckets<u64>,
    users: LeakyBuckets<u64>,
    /// Passwords that were wrong within the last minute.
    known_wrong: LeakyBuckets<u64>,
    /// Logins in progress, by the key of their client and of their network.
    pending: HashMap<u64, u64>,
}

/// Recent wrong passwords.
#[derive(Debug)]
pub(crate) struct LoginRateLimiter {
    state: Mutex<LimiterState>,
    hasher: RandomState,
}

/// Decision about a login attempt.
#[derive(Debug)]
pub(crate) enum LoginAdmission<'a> {
    Allowed(LoginAttempt<'a>),
    /// Depends on the results of logins in progress from the same source.
    Wait,
    /// Too many wrong passwords.
    Rejected,
}

/// Login attempt in progress. It counts only if [`Self::fail`] is called.
#[derive(Debug)]
pub(crate) struct LoginAttempt<'a> {
    limiter: &'a LoginRateLimiter,
    keys: LoginKeys,
    /// Time to wait before the password is compared.
    pub(crate) delay: Duration,
}

impl LoginRateLimiter {
    /// Creates a limiter that permits `per_minute` wrong passwords for one user from one address.
    pub(crate) fn new(per_minute: u64) -> Self {
        let buckets = |factor: u64| LeakyBuckets::new((per_minute * factor).clamp(1, MINUTE_MS));
        Self {
            state: Mutex::new(LimiterState {
                passwords: buckets(1),
                clients: buckets(1),
                networks: buckets(WIDER),
                users: buckets(WIDER),
                known_wrong: LeakyBuckets::new(1),
                pending: HashMap::new(),
            }),
            hasher: RandomState::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, LimiterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides if a password may be compared now. Parallel attempts count like successive ones. `from` is `None` for
    /// calls within this process.
    pub(crate) fn attempt(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: &str,
        now_ms: u64,
    ) -> LoginAdmission<'_> {
        let keys = LoginKeys {
            password: self.hasher.hash_one((from, user, password)),
            client: self.hasher.hash_one((from, user)),
            network: self.hasher.hash_one(from.map(address_prefix)),
            user: self.hasher.hash_one(user),
        };

        let mut state = self.state();
        let fits = |of_client, of_network| {
            state.passwords.has_room(&keys.password, 1, now_ms)
                && state.clients.has_room(&keys.client, of_client + 1, now_ms)
                && state
                    .networks
                    .has_room(&keys.network, of_network + 1, now_ms)
        };

        let pending = |key| state.pending.get(&key).copied().unwrap_or(0);
        if !fits(0, 0) {
            return LoginAdmission::Rejected;
        }
        if !fits(pending(keys.client), pending(keys.network)) {
            return LoginAdmission::Wait;
        }

        for key in [keys.client, keys.network] {
            *state.pending.entry(key).or_default() += 1;
        }

        let delay = if state.users.has_room(&keys.user, 1, now_ms) {
            Duration::ZERO
        } else {
            SLOWED_BY
        };

        LoginAdmission::Allowed(LoginAttempt {
            limiter: self,
            keys,
            delay,
        })
    }
}

impl LoginAttempt<'_> {
    /// Counts the password as wrong.
    pub(crate) fn fail(self, now_ms: u64) {
        let mut state = self.limiter.state();
        let keys = self.keys;
        state.passwords.add(keys.password, now_ms);
        if !state.known_wrong.has_room(&keys.password, 1, now_ms) {
            return;
        }

        state.known_wrong.add(keys.password, now_ms);
        state.clients.add(keys.client, now_ms);
        state.networks.add(keys.network, now_ms);
        if self.delay.is_zero() {
            state.users.add(keys.user, now_ms);
        }
    }
}

impl Drop for LoginAttempt<'_> {
    fn drop(&mut self) {
        let mut state = self.limiter.state();
        for key in [self.keys.client, self.keys.network] {
            let left = state.pending.remove(&key).unwrap_or(0).saturating_sub(1);
            if left > 0 {
                state.pending.insert(key, left);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    const LIMIT: u64 = 20;

    fn host(network: u128, host: u128) -> Option<IpAddr> {
        Some(Ipv6Addr::from_bits(0x2001_0db8 << 96 | network << 64 | host).into())
    }

    /// Tries a password, of which only "right" is right. Returns the delay, or `None` if it is rejected.
    fn login(
        limiter: &LoginRateLimiter,
        from: Option<IpAddr>,
        (user, password): (&str, &str),
        now_ms: u64,
    ) -> Option<Duration> {
        let LoginAdmission::Allowed(attempt) = limiter.attempt(from, user, password, now_ms) else {
            return None;
        };
        let delay = attempt.delay;
        if password != "right" {
            attempt.fail(now_ms);
        }
        Some(delay)
    }

    #[test]
    fn a_client_with_an_old_password_blocks_only_itself() {
        let limiter = LoginRateLimiter::new(LIMIT);
        let mut compared = 0;
        for now_ms in (0..10 * MINUTE_MS).step_by(500) {
            compared += login(&limiter, host(0, 1), ("root", "old"), now_ms).map_or(0, |_| 1);
            assert_eq!(
                login(&limiter, host(0, 1), ("root", "right"), now_ms),
                Some(Duration::ZERO)
            );
        }

        assert!(compared <= 11 * LIMIT, "{compared}");
    }

    #[test]
    fn guessing_blocks_one_user_at_one_address() {
        let limiter = LoginRateLimiter::new(LIMIT);
        let guess =
            |number: u64, now_ms| login(&limiter, host(0, 1), ("ann", &number.to_string()), now_ms);
        assert_eq!(
            (0..1000).filter_map(|number| guess(number, 7)).count() as u64,
            LIMIT
        );

        assert_eq!(login(&limiter, host(0, 1), ("ann", "right"), 7), None);
        assert!(login(&limiter, host(0, 1), ("bob", "right"), 7).is_some());
        assert!(login(&limiter, host(0, 2), ("ann", "right"), 7).is_some());
        assert!(guess(1000, 7 + MINUTE_MS / LIMIT).is_some());
    }

    #[test]
    fn abandoned_logins_do_not_count_and_parallel_ones_wait() {
        let limiter = LoginRateLimiter::new(LIMIT);
        let attempt = |number: u64| limiter.attempt(host(0, 1), "ann", &number.to_string(), 7);
        for _ in 0..10 {
            let open: Vec<_> = (0..LIMIT).map(attempt).collect();
            assert!(
                open.iter()
                    .all(|it| matches!(it, LoginAdmission::Allowed(_)))
            );
            assert!(matches!(attempt(LIMIT), LoginAdmission::Wait));
        }

        assert!(limiter.state().pending.is_empty());
    }

    #[test]
    fn many_addresses_of_one_network_share_a_limit() {
        let limiter = LoginRateLimiter::new(LIMIT);
        let guesses =
            (0..1000).filter_map(|number| login(&limiter, host(0, number), ("ann", "guess"), 7));
        assert_eq!(guesses.count() as u64, WIDER * LIMIT);
    }

    #[test]
    fn guesses_from_everywhere_delay_a_user_and_take_bounded_memory() {
        let limiter = LoginRateLimiter::new(LIMIT);
        for network in 0..2 * REMEMBERED_MAX as u128 {
            assert!(login(&limiter, host(network, 1), ("ann", "guess"), 7).is_some());
        }

        assert_eq!(login(&limiter, None, ("ann", "right"), 7), Some(SLOWED_BY));
        assert_eq!(
            login(&limiter, None, ("bob", "right"), 7),
            Some(Duration::ZERO)
        );
        assert_eq!(limiter.state().clients.empty_ms.len(), REMEMBERED_MAX);
    }
}
