//! Sessions. The browser keeps all of a session in a cookie, signed with a key that all members have, so that any of them
//! accepts it and none stores it.

use kvorum_console_api::{ErrorCode, base64};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;

/// Time without use after which a session ends, milliseconds.
pub(super) const IDLE_MS: i64 = 30 * 60 * 1000;
/// Maximum lifetime of a session, milliseconds.
const LIFETIME_MS: i64 = 12 * 60 * 60 * 1000;
/// Minimum time between two cookies for the uses of one session, milliseconds.
const RENEWAL_MS: i64 = 60 * 1000;
const ID_BYTES: usize = 16;

/// How a session was opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LoginMethod {
    Password,
    SetupLink,
    /// By the client certificate with this serial number. Each connection must present it.
    Certificate(String),
}

/// Content of a session cookie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(super) user: String,
    /// Random number, hexadecimal.
    pub(super) id: String,
    pub(super) via: LoginMethod,
    opened_unix_ms: i64,
    used_unix_ms: i64,
    /// Fingerprint of the user's password hash: a new password ends the session.
    password: String,
}

impl Session {
    /// Returns the latest time at which the session ends, milliseconds since 1970.
    pub(super) fn ends_unix_ms(&self) -> i64 {
        self.opened_unix_ms.saturating_add(LIFETIME_MS)
    }

    /// Returns `true` if the session is not too old. Tolerates a clock that is behind by up to a lifetime, so that a
    /// session from a clock that was a year ahead does not last a year.
    pub(super) fn is_young(&self, now_ms: i64) -> bool {
        now_ms.abs_diff(self.opened_unix_ms) < LIFETIME_MS.unsigned_abs()
    }

    /// Returns `true` if the session was used a short time ago.
    pub(super) fn is_active(&self, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.used_unix_ms) < IDLE_MS
    }

    /// Returns the session as used now, if the browser needs another cookie for that.
    pub(super) fn renew(&self, now_ms: i64) -> Option<Self> {
        let is_due = now_ms.saturating_sub(self.used_unix_ms) >= RENEWAL_MS;
        is_due.then(|| Self {
            used_unix_ms: now_ms,
            ..self.clone()
        })
    }
}

/// Signs and verifies sessions.
pub(super) struct SessionSigner(hmac::Key);

impl SessionSigner {
    pub(super) fn new(key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, key))
    }

    /// Returns a new session of a user with this password hash, which is empty for a user without a password.
    pub(super) fn open(
        &self,
        user: String,
        password_hash: &[u8],
        via: LoginMethod,
        now_ms: i64,
    ) -> Result<Session, ApiError> {
        let mut id = [0; ID_BYTES];
        getrandom::fill(&mut id).map_err(|error| {
            let text = format!("the system provides no random numbers: {error}");
            ApiError::new(ErrorCode::Internal, text)
        })?;

        Ok(Session {
            password: self.fingerprint(&user, password_hash),
            user,
            id: hex(&id),
            via,
            opened_unix_ms: now_ms,
            used_unix_ms: now_ms,
        })
    }

    /// Returns `true` if the password is still the one with which the session was opened.
    pub(super) fn has_password(&self, session: &Session, password_hash: &[u8]) -> bool {
        session.password == self.fingerprint(&session.user, password_hash)
    }

    fn fingerprint(&self, user: &str, password_hash: &[u8]) -> String {
        let text = [b"password\0", user.as_bytes(), b"\0", password_hash].concat();
        hex(&hmac::sign(&self.0, &text).as_ref()[..ID_BYTES])
    }

    /// Returns the value of the cookie.
    pub(super) fn sign(&self, session: &Session) -> Result<String, ApiError> {
        let content = serde_json::to_vec(session)
            .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let content = base64::encode_url(&content);
        let signature = hmac::sign(&self.0, signed_text(&content).as_bytes());
        Ok(format!(
            "{content}.{}",
            base64::encode_url(signature.as_ref())
        ))
    }

    /// Returns the session of a cookie; `None` if the cookie was not signed with this key.
    pub(super) fn verify(&self, cookie: &str) -> Option<Session> {
        let (content, signature) = cookie.split_once('.')?;
        let signature = base64::decode(signature)?;
        hmac::verify(&self.0, signed_text(content).as_bytes(), &signature).ok()?;
        serde_json::from_slice(&base64::decode(content)?).ok()
    }
}

/// Tells signatures of cookies from fingerprints of passwords.
fn signed_text(content: &str) -> String {
    format!("session\0{content}")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_cookie_of_this_key_is_a_session() {
        let signer = SessionSigner::new(&[1; 32]);
        let session = signer.open("ada".into(), b"$2a$", LoginMethod::Password, 1000);
        let session = session.expect("random numbers");
        let cookie = signer.sign(&session).expect("it is JSON");
        assert_eq!(signer.verify(&cookie), Some(session.clone()));
        assert_eq!(SessionSigner::new(&[2; 32]).verify(&cookie), None);

        for place in 0..cookie.len() {
            let mut bytes = cookie.clone().into_bytes();
            bytes[place] = if bytes[place] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(bytes).expect("ASCII");
            assert!(
                // The last letter of base64 has bits that carry nothing.
                signer.verify(&changed).is_none_or(|it| it == session),
                "{changed}"
            );
        }

        assert!(signer.has_password(&session, b"$2a$"));
        assert!(!signer.has_password(&session, b"$2b$"));
    }
}
