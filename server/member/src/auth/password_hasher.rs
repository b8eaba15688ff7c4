//! Password hashing with bcrypt, on separate threads.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use zeroize::Zeroizing;

/// Maximum number of parallel hashes, as each occupies a core.
const AT_ONCE: usize = 2;
/// Time for which a request waits for a free hasher.
const PATIENCE: Duration = Duration::from_secs(5);
/// Longest password in bytes; bcrypt ignores the rest.
const PASSWORD_BYTES_MAX: usize = 72;
/// Range of bcrypt's cost, the power of two of its rounds.
const COSTS: RangeInclusive<u32> = 4..=31;
/// Costs above that of new hashes that wrong passwords are made to take. A hash that is more than 16 times as slow as
/// new ones can be recognized by time; otherwise one such user would block all logins.
const HIDDEN_COSTS: u32 = 4;

/// Reason for which a password cannot be hashed or compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The password is too long. The text is Go's, as etcd returns it.
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
    /// Too many passwords are being compared or changed.
    #[error("too many passwords are being checked")]
    Busy,
    /// The system provides no random numbers or no thread.
    #[error("the system provides no random numbers or threads")]
    System,
}

/// Hashes passwords with limited parallelism.
#[derive(Debug)]
pub(crate) struct PasswordHasher {
    cost: u32,
    places: Arc<Semaphore>,
}

impl PasswordHasher {
    /// Creates a hasher. As in etcd, a `cost` outside 4 to 31 becomes 10.
    pub(crate) fn new(cost: u32) -> Self {
        let cost = if COSTS.contains(&cost) { cost } else { 10 };
        Self {
            cost,
            places: Arc::new(Semaphore::new(AT_ONCE)),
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

    /// Compares a password with a hash; without one it returns `false`. A wrong password always takes as long as the
    /// hash with the cost `slowest`, the highest of all users, so that the time tells nothing about the user.
    pub(crate) async fn matches(
        &self,
        password: Zeroizing<String>,
        hash: Option<Vec<u8>>,
        slowest: Option<u32>,
    ) -> Result<bool, PasswordError> {
        let slowest = slowest.unwrap_or(self.cost).min(self.cost + HIDDEN_COSTS);
        self.work(move || {
            let hash = hash.and_then(|hash| String::from_utf8(hash).ok());
            let hash = hash.unwrap_or_default();
            let compared = bcrypt::verify(password.as_bytes(), &hash);
            if matches!(compared, Ok(true)) {
                return true;
            }

            // An invalid hash matches nothing, and takes no time.
            let cost = compared.ok().and_then(|_| cost_of(hash.as_bytes()));
            for cost in padding(cost, slowest) {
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
        let place = tokio::time::timeout(PATIENCE, self.places.clone().acquire_owned());
        let place = place
            .await
            .map_err(|_| PasswordError::Busy)?
            .map_err(|_| PasswordError::System)?;

        // The permit belongs to the computation, which continues if the client disconnects.
        let working = tokio::task::spawn_blocking(move || {
            let _place = place;
            work()
        });
        working.await.map_err(|_| PasswordError::System)
    }
}

/// Returns the cost of a bcrypt hash such as `$2a$10$...`; `None` if it is no such hash.
pub(crate) fn cost_of(hash: &[u8]) -> Option<u32> {
    let digits = std::str::from_utf8(hash.get(4..6)?).ok()?;
    digits.parse().ok().filter(|cost| COSTS.contains(cost))
}

/// Returns the costs of the hashes that take, after a comparison, as long as one of cost `slowest` in total: each cost
/// doubles the time.
fn padding(compared: Option<u32>, slowest: u32) -> Range<u32> {
    match compared {
        Some(cost) => cost..slowest,
        None => slowest..slowest + 1,
    }
}

fn hash(password: &[u8], cost: u32) -> Result<String, PasswordError> {
    let mut salt = [0; 16];
    getrandom::fill(&mut salt).map_err(|_| PasswordError::System)?;
    let parts = bcrypt::hash_with_salt(password, cost, salt).map_err(|_| PasswordError::System)?;
    // Version of etcd's own hashes.
    Ok(parts.format_for_version(bcrypt::Version::TwoA))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Zeroizing<String> {
        Zeroizing::new(text.to_owned())
    }

    #[tokio::test]
    async fn a_password_matches_its_hash_and_no_other() {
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
            let same = passwords.matches(secret(password), hash, None).await;
            assert_eq!(same, Ok(matches), "{password}");
        }
    }

    /// The hash was created by etcd 3.6.14 for "r".
    #[tokio::test]
    async fn a_hash_of_etcd_is_understood() {
        let hash = include_str!("password_hasher/etcd_hash.txt").trim();
        let passwords = PasswordHasher::new(4);
        let matches = |text| passwords.matches(secret(text), Some(hash.as_bytes().to_vec()), None);
        assert_eq!(matches("r").await, Ok(true));
        assert_eq!(matches("r ").await, Ok(false));
    }

    #[tokio::test]
    async fn a_password_that_is_too_long_is_told() {
        let passwords = PasswordHasher::new(4);
        let long = "x".repeat(PASSWORD_BYTES_MAX + 1);
        assert_eq!(
            passwords.hash(secret(&long)).await,
            Err(PasswordError::TooLong)
        );
        assert!(passwords.hash(secret(&long[1..])).await.is_ok());
    }

    #[test]
    fn a_cost_that_is_none_is_the_usual_one() {
        assert_eq!(
            [3, 4, 31, 32].map(|cost| PasswordHasher::new(cost).cost),
            [10, 4, 31, 10]
        );
    }

    #[test]
    fn a_wrong_password_takes_as_long_for_any_user() {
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
}
