//! Stateless sessions. The cookie holds the whole session, signed with a replicated key, so every member accepts it and
//! none has to store it.
//!
//! After its idle timeout or its lifetime, a session is *idle*: it can still read the Overview, and never becomes active
//! again.

use std::time::Duration;

use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use kvorum_admin_api::{ErrorCode, base64};
use kvorum_member::AdminError;
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Idle timeout of a session.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_mins(30);
/// Maximum time for which a session is active.
const LIFETIME: Duration = Duration::from_hours(12);
/// Time after the sign-in until which an idle session can read the Overview.
const IDLE_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// Minimum interval between cookie renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
const ID_BYTES: usize = 16;

/// How a session was opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LoginMethod {
    Password,
    SetupLink,
    /// By the client certificate with this serial number. Each connection must present it.
    Certificate(String),
    /// By a link that the holder of a declared key has requested, with that key's binding in hexadecimal.
    DeclaredKey(String),
}

/// Content of a session cookie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) user: String,
    /// Random ID, in hexadecimal.
    pub(crate) id: String,
    pub(crate) via: LoginMethod,
    opened_unix_ms: i64,
    used_unix_ms: i64,
    /// Fingerprint of the user's password hash: a new password ends the session.
    password: String,
    /// The user's session epoch at the sign-in.
    pub(crate) epoch: u64,
}

impl Session {
    /// Returns the session's absolute expiry time.
    pub(crate) fn expires(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.opened_unix_ms) + LIFETIME
    }

    /// Returns `true` if the session is within its maximum lifetime. The check is symmetric, so a session opened while
    /// the clock was a year ahead does not last a year.
    pub(crate) fn is_within_lifetime(&self, now: Timestamp) -> bool {
        now.distance(Timestamp::from_unix_ms(self.opened_unix_ms)) < LIFETIME
    }

    /// Returns `true` if the idle timeout has not elapsed.
    pub(crate) fn is_active(&self, now: Timestamp) -> bool {
        now.since(Timestamp::from_unix_ms(self.used_unix_ms)) < IDLE_TIMEOUT
    }

    /// Returns `true` if the session may still read the Overview once it is no longer active. `horizon_ms` is the time up
    /// to which sign-outs may have been forgotten.
    pub(crate) fn may_idle(&self, now: Timestamp, horizon_ms: Option<i64>) -> bool {
        now.distance(Timestamp::from_unix_ms(self.opened_unix_ms)) < IDLE_LIFETIME
            && horizon_ms.is_none_or(|horizon_ms| self.opened_unix_ms > horizon_ms)
    }

    /// Returns the session with its last use set to now, if a renewal is due.
    pub(crate) fn renew(&self, now: Timestamp) -> Option<Self> {
        let is_due = now.since(Timestamp::from_unix_ms(self.used_unix_ms)) >= RENEWAL_INTERVAL;
        is_due.then(|| Self {
            used_unix_ms: now.unix_ms(),
            ..self.clone()
        })
    }
}

/// Signs and verifies sessions.
pub(crate) struct SessionSigner(hmac::Key);

impl SessionSigner {
    pub(crate) fn new(key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, key))
    }

    /// Creates a session. `password_hash` is empty for a user without a password.
    pub(crate) fn open(
        &self,
        user: String,
        password_hash: &[u8],
        via: LoginMethod,
        epoch: u64,
        now: Timestamp,
    ) -> Result<Session, AdminError> {
        let mut id = [0; ID_BYTES];
        getrandom::fill(&mut id).map_err(|error| {
            let text = format!("failed to generate session ID: {error}");
            AdminError::new(ErrorCode::Internal, text)
        })?;

        Ok(Session {
            password: self.fingerprint(&user, password_hash),
            user,
            id: HEXLOWER.encode(&id),
            via,
            opened_unix_ms: now.unix_ms(),
            used_unix_ms: now.unix_ms(),
            epoch,
        })
    }

    /// Returns `true` if the password has not changed since the session was opened.
    pub(crate) fn has_password(&self, session: &Session, password_hash: &[u8]) -> bool {
        session.password == self.fingerprint(&session.user, password_hash)
    }

    fn fingerprint(&self, user: &str, password_hash: &[u8]) -> String {
        let text = [b"password\0", user.as_bytes(), b"\0", password_hash].concat();
        HEXLOWER.encode(&hmac::sign(&self.0, &text).as_ref()[..ID_BYTES])
    }

    /// Returns a short public text that differs between clusters. The cluster ID would not do: as in etcd, it is derived
    /// from the configuration, which is often the same at every site.
    pub(crate) fn cluster_tag(&self) -> String {
        HEXLOWER.encode(&hmac::sign(&self.0, b"cookie name").as_ref()[..4])
    }

    /// Returns the value of the cookie.
    pub(crate) fn sign(&self, session: &Session) -> Result<String, AdminError> {
        let content = serde_json::to_vec(session)
            .map_err(|error| AdminError::new(ErrorCode::Internal, error.to_string()))?;
        let content = base64::encode_url(&content);
        let signature = hmac::sign(&self.0, signed_text(&content).as_bytes());
        Ok(format!(
            "{content}.{}",
            base64::encode_url(signature.as_ref())
        ))
    }

    /// Returns the session of a cookie; `None` if the cookie was not signed with this key.
    pub(crate) fn verify(&self, cookie: &str) -> Option<Session> {
        let (content, signature) = cookie.split_once('.')?;
        let signature = base64::decode(signature)?;
        hmac::verify(&self.0, signed_text(content).as_bytes(), &signature).ok()?;
        serde_json::from_slice(&base64::decode(content)?).ok()
    }
}

/// Adds a domain separator, so that a password fingerprint can never pass as a cookie signature.
fn signed_text(content: &str) -> String {
    format!("session\0{content}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_tampered_or_foreign_cookie() {
        let signer = SessionSigner::new(&[1; 32]);
        let session = signer
            .open(
                "ada".into(),
                b"$2a$",
                LoginMethod::Password,
                0,
                Timestamp::from_unix_s(1),
            )
            .expect("random numbers");
        let cookie = signer.sign(&session).expect("it is JSON");
        assert_eq!(signer.verify(&cookie), Some(session.clone()));
        assert_eq!(SessionSigner::new(&[2; 32]).verify(&cookie), None);

        for index in 0..cookie.len() {
            let mut bytes = cookie.clone().into_bytes();
            bytes[index] = if bytes[index] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(bytes).expect("ASCII");
            assert!(
                // The last base64 digit has unused bits.
                signer
                    .verify(&changed)
                    .is_none_or(|verified| verified == session),
                "{changed}"
            );
        }

        assert!(signer.has_password(&session, b"$2a$"));
        assert!(!signer.has_password(&session, b"$2b$"));
    }
}
