//! Rate limit for failed logins, for both the etcd API and the console. Each member keeps its own counts in memory.
//!
//! The limit must stop brute-force attacks without locking users out, so it counts only wrong passwords that the source
//! has not tried recently. A client that keeps retrying an outdated password blocks no other login.
//!
//! | Failed logins | Limit per minute | When exceeded |
//! |---|---|---|
//! | same user, address and password | 1x | that password is rejected |
//! | same user and address, different passwords | 1x | the user is rejected from that address |
//! | any user from one IPv4 address or IPv6 /64 | 5x | the network is rejected |
//! | one user from any address | 5x | each login of that user is delayed by one second |
//!
//! The `governor` crate is unsuitable: every check consumes an attempt, even with the correct password, and it does not
//! bound the number of tracked sources.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kvorum_net::address_prefix;
use tokio::sync::{Notify, Semaphore};

/// The per-network and per-user limits are this multiple of the limit for one user at one address.
const WIDE_LIMIT_FACTOR: u64 = 5;
/// Delay of each login for a user above the limit.
const THROTTLE_DELAY: Duration = Duration::from_secs(1);
const MINUTE_MS: u64 = 60_000;
/// Maximum number of buckets per table. The bucket with the fewest recent failures is evicted first.
const BUCKETS_MAX: usize = 4096;

/// Maximum number of logins that wait for the results of earlier ones from their source.
const WAITING_MAX: usize = 1024;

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

    /// Returns the time in which one attempt drains from a bucket.
    const fn step_ms(&self) -> u64 {
        MINUTE_MS / self.size
    }

    /// Returns `true` if `count` attempts fit into the bucket now.
    fn has_capacity(&self, key: &K, count: u64, now_ms: u64) -> bool {
        let empty_ms = self.empty_ms.get(key).copied().unwrap_or(0);
        empty_ms.saturating_sub(now_ms) + count.saturating_mul(self.step_ms()) <= MINUTE_MS
    }

    fn add(&mut self, key: K, now_ms: u64) {
        if self.empty_ms.len() >= BUCKETS_MAX && !self.empty_ms.contains_key(&key) {
            self.empty_ms.retain(|_, empty_ms| *empty_ms > now_ms);
            let emptiest = self
                .empty_ms
                .iter()
                .min_by_key(|(_, empty_ms)| **empty_ms)
                .map(|(key, _)| key.clone());
            if let Some(emptiest) = emptiest.filter(|_| self.empty_ms.len() >= BUCKETS_MAX) {
                self.empty_ms.remove(&emptiest);
            }
        }

        let step_ms = self.step_ms();
        let empty_ms = self.empty_ms.entry(key).or_default();
        *empty_ms = (*empty_ms).max(now_ms) + step_ms;
    }
}

/// Keyed hashes that select a login's buckets. Hashing bounds the key size and treats unknown users like known ones.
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
    /// Number of logins in progress, by client key and by network key.
    pending: HashMap<u64, u64>,
}

/// Tracks recent failed logins.
#[derive(Debug)]
pub(crate) struct LoginRateLimiter {
    state: Mutex<LimiterState>,
    hasher: RandomState,
    waiting: Semaphore,
    attempt_ended: Notify,
}

/// Decision about a login attempt.
#[derive(Debug)]
enum LoginAdmission<'a> {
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
                networks: buckets(WIDE_LIMIT_FACTOR),
                users: buckets(WIDE_LIMIT_FACTOR),
                known_wrong: LeakyBuckets::new(1),
                pending: HashMap::new(),
            }),
            hasher: RandomState::new(),
            waiting: Semaphore::new(WAITING_MAX),
            attempt_ended: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, LimiterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a password may be verified, however long the earlier logins from its source take. Returns `None` if too
    /// many passwords were wrong, or too many logins are waiting.
    pub(crate) async fn admit(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: &str,
        now_ms: impl Fn() -> u64,
    ) -> Option<LoginAttempt<'_>> {
        loop {
            // Created first, so that it covers an attempt that ends right after the decision.
            let attempt_ended = self.attempt_ended.notified();

            match self.attempt(from, user, password, now_ms()) {
                LoginAdmission::Allowed(attempt) => return Some(attempt),
                LoginAdmission::Rejected => return None,
                LoginAdmission::Wait => {
                    let _place = self.waiting.try_acquire().ok()?;
                    attempt_ended.await;
                }
            }
        }
    }

    /// Decides whether a password may be verified now. Concurrent attempts count the same as sequential ones. `from` is
    /// `None` for in-process calls.
    fn attempt(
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
        let fits = |client_pending, network_pending| {
            state.passwords.has_capacity(&keys.password, 1, now_ms)
                && state
                    .clients
                    .has_capacity(&keys.client, client_pending + 1, now_ms)
                && state
                    .networks
                    .has_capacity(&keys.network, network_pending + 1, now_ms)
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

        let delay = if state.users.has_capacity(&keys.user, 1, now_ms) {
            Duration::ZERO
        } else {
            THROTTLE_DELAY
        };

        LoginAdmission::Allowed(LoginAttempt {
            limiter: self,
            keys,
            delay,
        })
    }
}

impl LoginAttempt<'_> {
    /// Records a failed login.
    pub(crate) fn fail(self, now_ms: u64) {
        let mut state = self.limiter.state();
        let keys = self.keys;
        state.passwords.add(keys.password, now_ms);
        if !state.known_wrong.has_capacity(&keys.password, 1, now_ms) {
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
            let remaining = state.pending.remove(&key).unwrap_or(0).saturating_sub(1);
            if remaining > 0 {
                state.pending.insert(key, remaining);
            }
        }
        drop(state);

        self.limiter.attempt_ended.notify_waiters();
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

    /// Attempts a login; the correct password is "right". Returns the delay, or `None` if rate limited.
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
    fn outdated_password_blocks_only_itself() {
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
    fn brute_force_blocks_user_at_address() {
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
    fn abandoned_logins_are_not_counted_and_concurrent_logins_wait() {
        let limiter = LoginRateLimiter::new(LIMIT);
        let attempt = |number: u64| limiter.attempt(host(0, 1), "ann", &number.to_string(), 7);
        for _ in 0..10 {
            let in_flight: Vec<_> = (0..LIMIT).map(attempt).collect();
            assert!(
                in_flight
                    .iter()
                    .all(|admission| matches!(admission, LoginAdmission::Allowed(_)))
            );
            assert!(matches!(attempt(LIMIT), LoginAdmission::Wait));
        }

        assert!(limiter.state().pending.is_empty());
    }

    #[test]
    fn addresses_in_one_network_share_limit() {
        let limiter = LoginRateLimiter::new(LIMIT);
        let guesses =
            (0..1000).filter_map(|number| login(&limiter, host(0, number), ("ann", "guess"), 7));
        assert_eq!(guesses.count() as u64, WIDE_LIMIT_FACTOR * LIMIT);
    }

    #[test]
    #[ignore = "slow tier"]
    fn distributed_attack_delays_user_with_bounded_memory() {
        let limiter = LoginRateLimiter::new(LIMIT);
        for network in 0..2 * BUCKETS_MAX as u128 {
            assert!(login(&limiter, host(network, 1), ("ann", "guess"), 7).is_some());
        }

        assert_eq!(
            login(&limiter, None, ("ann", "right"), 7),
            Some(THROTTLE_DELAY)
        );
        assert_eq!(
            login(&limiter, None, ("bob", "right"), 7),
            Some(Duration::ZERO)
        );
        assert_eq!(limiter.state().clients.empty_ms.len(), BUCKETS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn burst_admits_all_correct_passwords_but_few_wrong_ones() {
        for (is_correct, expected) in [(true, 300), (false, 10)] {
            let limiter = LoginRateLimiter::new(10);
            let log_in = async |number: u32| {
                let attempt = limiter
                    .admit(None, "app", &number.to_string(), || 0)
                    .await?;
                tokio::time::sleep(Duration::from_secs(1)).await;
                if !is_correct {
                    attempt.fail(0);
                }
                Some(())
            };

            let admitted = futures_util::future::join_all((0..300).map(log_in)).await;
            assert_eq!(admitted.iter().flatten().count(), expected);
        }
    }
}
