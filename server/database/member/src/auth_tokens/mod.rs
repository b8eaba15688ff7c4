//! Authentication tokens, sent by clients instead of a password.
//!
//! Members store only the digest of a simple token, replicated through the Raft log. A JWT is verified by its signature
//! ([`jwt`]). Tokens never appear in logs or errors, which use a [`token_fingerprint`] instead.

pub mod config;
pub mod jwt;
mod keys;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use jwt::Jwt;

/// Length of the random part of a simple token.
const TOKEN_LEN: usize = 16;
const ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// Minimum number of insertions between two removals of expired tokens.
const SWEEP_EVERY: usize = 64;

/// SHA-256 of the random part of a simple token.
pub(crate) type TokenDigest = [u8; 32];

/// Token type that a member issues and accepts.
#[derive(Clone, Debug, Default)]
pub enum TokenProvider {
    /// Random string that is registered with all members.
    #[default]
    Simple,
    /// Signed JSON web tokens.
    Jwt(Arc<Jwt>),
}

/// User authentication options.
#[derive(Clone, Debug)]
pub struct AuthOptions {
    /// Token type (`--auth-token`).
    pub token: TokenProvider,
    /// Lifetime of an unused simple token (`--auth-token-ttl`).
    pub token_ttl: Duration,
    /// bcrypt cost, from 4 to 31 (`--bcrypt-cost`).
    pub bcrypt_cost: u32,
    /// Wrong passwords accepted per address and minute in etcd's API, 1 to 60,000 (`--max-failed-logins-per-minute`);
    /// etcd has no limit.
    pub max_failed_logins_per_minute: u64,
}

impl Default for AuthOptions {
    /// etcd's defaults, and 20 wrong passwords per minute.
    fn default() -> Self {
        Self {
            token: TokenProvider::Simple,
            token_ttl: Duration::from_secs(300),
            bcrypt_cost: 10,
            max_failed_logins_per_minute: 20,
        }
    }
}

/// Returns a short digest that identifies a token in logs and cannot be used to log in.
#[must_use]
pub fn token_fingerprint(token: &str) -> String {
    let digest = Sha256::digest(token.as_bytes());
    HEXLOWER.encode(&digest[..6])
}

/// Simple token before its log index is known.
pub(crate) struct SimpleToken(String);

impl fmt::Debug for SimpleToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimpleToken(..)")
    }
}

impl SimpleToken {
    /// Generates a token from the system's random number generator.
    pub(crate) fn random() -> Result<Self, getrandom::Error> {
        let mut letters = String::with_capacity(TOKEN_LEN);
        while letters.len() < TOKEN_LEN {
            let mut bytes = [0; 2 * TOKEN_LEN];
            getrandom::fill(&mut bytes)?;
            // Rejection sampling: 52 of the 64 values map to letters, so that all letters are equally likely.
            let candidates = bytes.iter().filter_map(|byte| {
                let letter = ALPHABET.get(usize::from(byte & 63))?;
                Some(char::from(*letter))
            });
            letters.extend(candidates.take(TOKEN_LEN - letters.len()));
        }

        Ok(Self(letters))
    }

    /// Returns the digest that is replicated.
    pub(crate) fn digest(&self) -> TokenDigest {
        digest(&self.0)
    }

    /// Formats the token with the log index that a member must have applied to recognize it.
    pub(crate) fn with_index(&self, index: u64) -> String {
        format!("{}.{index}", self.0)
    }
}

fn digest(letters: &str) -> TokenDigest {
    Sha256::digest(letters.as_bytes()).into()
}

/// Parses a simple token into its digest and the log index to wait for.
pub(crate) fn parse(token: &str) -> Option<(TokenDigest, u64)> {
    let (letters, index) = token.split_once('.')?;
    // `parse` would accept a plus sign.
    if index.is_empty() || !index.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((digest(letters), index.parse().ok()?))
}

#[derive(Debug)]
struct TokenEntry {
    user: Arc<str>,
    expires_ms: u64,
}

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<TokenDigest, TokenEntry>,
    added: usize,
}

/// Simple tokens known to this member.
#[derive(Debug)]
pub(crate) struct SimpleTokenStore {
    ttl_ms: u64,
    table: Mutex<Table>,
}

impl SimpleTokenStore {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self {
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            table: Mutex::default(),
        }
    }

    pub(crate) fn insert(&self, token: TokenDigest, user: Arc<str>, now_ms: u64) {
        let expires_ms = now_ms.saturating_add(self.ttl_ms);
        let mut table = self.table.lock();
        table.entries.insert(token, TokenEntry { user, expires_ms });
        table.added += 1;

        // A sweep visits every token, so a large table is swept less often.
        if table.added >= SWEEP_EVERY.max(table.entries.len() / 2) {
            table.added = 0;
            table.entries.retain(|_, entry| entry.expires_ms > now_ms);
        }
    }

    /// Revokes all tokens of a user, after the user was deleted or its password changed.
    pub(crate) fn revoke_user(&self, user: &str) {
        self.table
            .lock()
            .entries
            .retain(|_, entry| &*entry.user != user);
    }

    pub(crate) fn revoke_all(&self) {
        self.table.lock().entries.clear();
    }

    /// Returns the token's user and resets its TTL.
    pub(crate) fn user(&self, token: &TokenDigest, now_ms: u64) -> Option<Arc<str>> {
        let mut table = self.table.lock();
        let entry = table.entries.get_mut(token)?;
        if entry.expires_ms <= now_ms {
            table.entries.remove(token);
            return None;
        }
        entry.expires_ms = now_ms.saturating_add(self.ttl_ms);
        Some(entry.user.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_has_sixteen_letters_and_index() {
        let letters = SimpleToken::random().expect("random numbers");
        let token = letters.with_index(77);
        let (random, index) = token.split_once('.').expect("two parts");
        assert_eq!((random.len(), index), (16, "77"));
        assert!(random.bytes().all(|byte| byte.is_ascii_alphabetic()));
        assert_eq!(parse(&token), Some((letters.digest(), 77)));
        let other = SimpleToken::random().expect("random numbers");
        assert_ne!(letters.digest(), other.digest());
        assert_eq!(format!("{letters:?}"), "SimpleToken(..)");
    }

    #[test]
    fn rejects_malformed_tokens() {
        for text in [
            "",
            ".",
            "a",
            "a.",
            "a.b",
            "a.1.2",
            "a.+1",
            "a.-1",
            "a.99999999999999999999",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn use_resets_token_ttl() {
        let tokens = SimpleTokenStore::new(Duration::from_millis(10));
        let digest = digest("a");
        tokens.insert(digest, "alice".into(), 100);
        assert_eq!(tokens.user(&digest, 109).as_deref(), Some("alice"));
        assert_eq!(tokens.user(&digest, 118).as_deref(), Some("alice"));
        assert_eq!(tokens.user(&digest, 128), None);
        assert_eq!(tokens.user(&digest, 128), None);
    }

    #[test]
    fn revokes_tokens_of_user() {
        let tokens = SimpleTokenStore::new(Duration::from_secs(1));
        for (token, user) in [("a", "alice"), ("b", "alice"), ("c", "carol")] {
            tokens.insert(digest(token), user.into(), 0);
        }

        tokens.revoke_user("alice");
        assert_eq!(tokens.user(&digest("a"), 1), None);
        assert_eq!(tokens.user(&digest("b"), 1), None);
        assert_eq!(tokens.user(&digest("c"), 1).as_deref(), Some("carol"));

        tokens.revoke_all();
        assert_eq!(tokens.user(&digest("c"), 1), None);
    }

    #[test]
    fn sweeps_expired_tokens() {
        let tokens = SimpleTokenStore::new(Duration::from_millis(1));
        for number in 0..10 * SWEEP_EVERY as u64 {
            tokens.insert(digest(&number.to_string()), "u".into(), number);
        }
        assert!(tokens.table.lock().entries.len() <= SWEEP_EVERY);
    }

    #[test]
    fn fingerprint_does_not_reveal_token() {
        let fingerprint = token_fingerprint("abcdefghijklmnop.7");
        assert_eq!(fingerprint.len(), 12);
        assert!(!"abcdefghijklmnop.7".contains(&fingerprint));
        assert_ne!(fingerprint, token_fingerprint("abcdefghijklmnop.8"));
    }
}
