//! Password hashing with bcrypt, on separate threads.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use tokio::sync::Semaphore;
use zeroize::Zeroizing;

/// Each hash occupies a core. Half of the cores may hash concurrently, but at least this many.
const CONCURRENCY_MIN: usize = 2;

/// Maximum number of requests that wait for a hasher. Each waits for as long as its caller does.
const WAITING_MAX: usize = 1024;

/// Maximum password length in bytes; bcrypt would ignore the rest.
const PASSWORD_BYTES_MAX: usize = 72;
/// Valid bcrypt costs. The cost is the base-2 logarithm of the number of rounds.
const COSTS: RangeInclusive<u32> = 4..=31;
/// A failed login is padded to at most this much above the configured cost. A user whose hash is more than 16 times
/// slower can therefore be detected by timing; without the cap, one such user would stall all logins.
const PADDING_COST_MAX: u32 = 4;

/// Error from hashing or verifying a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The password is too long. The text is Go's, as etcd returns it.
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
    /// Too many requests are waiting for a hasher.
    #[error("too many concurrent password checks")]
    Busy,
    /// The random number generator or a worker thread failed.
    #[error("failed to get random numbers or start a thread")]
    System,
}

/// Hashes passwords with limited parallelism.
#[derive(Debug)]
pub(crate) struct PasswordHasher {
    cost: u32,
    permits: Arc<Semaphore>,
    waiting: Semaphore,
}

impl PasswordHasher {
    /// Creates a hasher. As in etcd, a `cost` outside 4 to 31 becomes 10.
    pub(crate) fn new(cost: u32) -> Self {
        let cost = if COSTS.contains(&cost) { cost } else { 10 };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);

        Self {
            cost,
            permits: Arc::new(Semaphore::new(CONCURRENCY_MIN.max(cores / 2))),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Returns the bcrypt hash of a password.
    pub(crate) async fn hash(&self, password: Zeroizing<String>) -> Result<String, PasswordError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(PasswordError::TooLong);
        }
        let cost = self.cost;
        self.work(move || hash(password.as_bytes(), cost)).await?
    }

    /// Verifies a password against a hash; returns `false` if there is none. A failure always takes as long as a hash
    /// of `max_cost`, the highest cost among all users, so that timing reveals nothing about the user.
    pub(crate) async fn matches(
        &self,
        password: Zeroizing<String>,
        hash: Option<Vec<u8>>,
        max_cost: Option<u32>,
    ) -> Result<bool, PasswordError> {
        let max_cost = max_cost
            .unwrap_or(self.cost)
            .min(self.cost + PADDING_COST_MAX);
        self.work(move || {
            let hash = hash
                .and_then(|hash| String::from_utf8(hash).ok())
                .unwrap_or_default();
            let compared = bcrypt::verify(password.as_bytes(), &hash);
            if matches!(compared, Ok(true)) {
                return true;
            }

            // An invalid hash fails immediately, so it needs the full padding.
            let cost = compared.ok().and_then(|_| cost_of(hash.as_bytes()));
            for cost in padding(cost, max_cost) {
                let _ = std::hint::black_box(bcrypt::hash_with_salt([], cost, [0; 16]));
            }

            false
        })
        .await
    }

    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PasswordError> {
        let place = self
            .waiting
            .try_acquire()
            .map_err(|_| PasswordError::Busy)?;
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .map_err(|_| PasswordError::System)?;
        drop(place);

        // The permit belongs to the computation, which continues if the client disconnects.
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        task.await.map_err(|_| PasswordError::System)
    }
}

/// Returns the cost of a bcrypt hash such as `$2a$10$...`, or `None` if the hash is invalid.
pub(crate) fn cost_of(hash: &[u8]) -> Option<u32> {
    let digits = std::str::from_utf8(hash.get(4..6)?).ok()?;
    digits.parse().ok().filter(|cost| COSTS.contains(cost))
}

/// Returns the costs of the dummy hashes that pad a comparison to the duration of one `max_cost` hash. Each cost step
/// doubles the time.
fn padding(compared: Option<u32>, max_cost: u32) -> Range<u32> {
    match compared {
        Some(cost) => cost..max_cost,
        None => max_cost..max_cost + 1,
    }
}

fn hash(password: &[u8], cost: u32) -> Result<String, PasswordError> {
    let mut salt = [0; 16];
    getrandom::fill(&mut salt).map_err(|_| PasswordError::System)?;
    let parts = bcrypt::hash_with_salt(password, cost, salt).map_err(|_| PasswordError::System)?;
    // etcd writes `$2a$` hashes.
    Ok(parts.format_for_version(bcrypt::Version::TwoA))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Zeroizing<String> {
        Zeroizing::new(text.to_owned())
    }

    #[tokio::test]
    async fn password_matches_only_its_own_hash() {
        let passwords = PasswordHasher::new(4);
        let hash = passwords.hash(secret("right")).await.expect("short");
        assert!(hash.starts_with("$2a$04$"));
        assert_ne!(passwords.hash(secret("right")).await.expect("short"), hash);

        let hash = hash.into_bytes();
        for (password, hash, matches) in [
            ("right", Some(hash.clone()), true),
            ("wrong", Some(hash.clone()), false),
            ("", Some(hash), false),
            ("right", None, false),
            ("right", Some(b"right".to_vec()), false),
            ("right", Some(Vec::new()), false),
        ] {
            let result = passwords.matches(secret(password), hash, None).await;
            assert_eq!(result, Ok(matches), "{password}");
        }
    }

    /// The hash was created by etcd 3.6.14 for "r".
    #[tokio::test]
    async fn verifies_etcd_hash() {
        let hash = include_str!("password_hasher/etcd_hash.txt").trim();
        let passwords = PasswordHasher::new(4);
        let matches = |text| passwords.matches(secret(text), Some(hash.as_bytes().to_vec()), None);
        assert_eq!(matches("r").await, Ok(true));
        assert_eq!(matches("r ").await, Ok(false));
    }

    #[tokio::test]
    async fn rejects_too_long_password() {
        let passwords = PasswordHasher::new(4);
        let long = "x".repeat(PASSWORD_BYTES_MAX + 1);
        assert_eq!(
            passwords.hash(secret(&long)).await,
            Err(PasswordError::TooLong)
        );
        assert!(passwords.hash(secret(&long[1..])).await.is_ok());
    }

    #[test]
    fn invalid_cost_falls_back_to_default() {
        assert_eq!(
            [3, 4, 31, 32].map(|cost| PasswordHasher::new(cost).cost),
            [10, 4, 31, 10]
        );
    }

    #[test]
    fn wrong_password_takes_constant_time() {
        let rounds = |costs: Range<u32>| costs.map(|cost| 1u64 << cost).sum::<u64>();
        let hashes = [
            "$2a$04$x",
            "$2b$10$x",
            "$2y$12$x",
            "",
            "$2a$99$x",
            "plain text",
        ];
        for (hash, cost) in hashes
            .into_iter()
            .zip([Some(4), Some(10), Some(12), None, None, None])
        {
            assert_eq!(cost_of(hash.as_bytes()), cost, "{hash}");
            let compared = cost.map_or(0, |cost| 1 << cost);
            assert_eq!(compared + rounds(padding(cost, 12)), 1 << 12, "{hash}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn queue_is_limited_in_length_but_not_in_time() {
        let hasher = PasswordHasher::new(4);
        let hashers = hasher.permits.forget_permits(usize::MAX);
        let queued = futures_util::future::join_all((0..WAITING_MAX).map(|_| hasher.work(|| ())));
        let overflow = async {
            tokio::time::sleep(std::time::Duration::from_secs(3600)).await;
            assert_eq!(hasher.work(|| ()).await, Err(PasswordError::Busy));
            hasher.permits.add_permits(hashers);
        };

        let (results, ()) = tokio::join!(queued, overflow);
        assert!(results.iter().all(Result::is_ok));
    }
}
