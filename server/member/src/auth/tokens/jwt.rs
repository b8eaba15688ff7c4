//! JSON web tokens with a user and an auth revision. (RFC 7515, 7519)
//!
//! Implemented on ring, which the binary contains anyway: the RSA signing of the known crates leaks the key by its
//! timing (RUSTSEC-2023-0071) or does not build on every platform, and without it little more than this envelope is
//! left of them. Errors never contain parts of the token.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value, json};

use super::keys::{self, KeyError, Signer, Verifier};

/// Signature algorithm of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "their names are their meaning")]
pub enum SignMethod {
    Hs256,
    Hs384,
    Hs512,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

impl SignMethod {
    /// All algorithms with their names in a token.
    pub const ALL: [(Self, &'static str); 12] = [
        (Self::Hs256, "HS256"),
        (Self::Hs384, "HS384"),
        (Self::Hs512, "HS512"),
        (Self::Rs256, "RS256"),
        (Self::Rs384, "RS384"),
        (Self::Rs512, "RS512"),
        (Self::Ps256, "PS256"),
        (Self::Ps384, "PS384"),
        (Self::Ps512, "PS512"),
        (Self::Es256, "ES256"),
        (Self::Es384, "ES384"),
        (Self::EdDsa, "EdDSA"),
    ];

    /// Returns the algorithm of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|(_, known)| *known == name);
        found.map(|(method, _)| *method)
    }

    fn name(self) -> &'static str {
        let found = Self::ALL.iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, name)| *name)
    }
}

/// Reason for which a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    #[error("it does not have the form of a token")]
    Form,
    #[error("its signature algorithm is not the configured one")]
    Method,
    #[error("its signature does not match the configured key")]
    Signature,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    Early,
    #[error("it contains no user")]
    User,
    #[error("it contains no auth revision")]
    Revision,
}

/// Reason for which a token cannot be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtSignError {
    #[error("this member has no private key")]
    VerifyOnly,
    #[error("signing with the key failed")]
    Key,
}

/// Claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) user: String,
    pub(crate) revision: u64,
}

/// Signs and verifies tokens.
pub struct Jwt {
    method: SignMethod,
    ttl: Duration,
    signer: Option<Signer>,
    verifier: Verifier,
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt")
            .field("method", &self.method)
            .finish_non_exhaustive()
    }
}

impl Jwt {
    /// Creates a provider from keys in PEM form; for the HS algorithms `private_pem` is the raw secret.
    ///
    /// # Errors
    ///
    /// Returns an error if the keys are missing, do not fit the algorithm, or are not a pair.
    pub fn new(
        method: SignMethod,
        public_pem: Option<&[u8]>,
        private_pem: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Self, KeyError> {
        let (signer, verifier) = keys::load(method, public_pem, private_pem)?;
        Ok(Self {
            method,
            ttl,
            signer,
            verifier,
        })
    }

    /// Signs a token for a user and an auth revision.
    pub(crate) fn sign(&self, claims: &Claims, now_unix: i64) -> Result<String, JwtSignError> {
        let signer = self.signer.as_ref().ok_or(JwtSignError::VerifyOnly)?;
        let ttl_s = i64::try_from(self.ttl.as_secs()).unwrap_or(i64::MAX);
        let header = json!({"alg": self.method.name(), "typ": "JWT"});
        let body = json!({
            "username": claims.user,
            "revision": claims.revision,
            "exp": now_unix.saturating_add(ttl_s),
        });

        let mut token = encode(&header);
        token.push('.');
        token.push_str(&encode(&body));
        let signature = signer
            .sign(token.as_bytes())
            .map_err(|_| JwtSignError::Key)?;
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        Ok(token)
    }

    /// Verifies the signature and expiry of a token and returns its claims.
    pub(crate) fn verify(&self, token: &str, now_unix: i64) -> Result<Claims, JwtError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(JwtError::Form)?;
        let (header, body) = signed.split_once('.').ok_or(JwtError::Form)?;
        let header = decode(header)?;

        // Critical extensions must be rejected unless they are supported, and none are.
        if header.contains_key("crit") {
            return Err(JwtError::Method);
        }
        if header.get("alg").and_then(Value::as_str) != Some(self.method.name()) {
            return Err(JwtError::Method);
        }

        let signature = URL_SAFE_NO_PAD
            .decode(signature)
            .map_err(|_| JwtError::Form)?;
        if !self.verifier.verify(signed.as_bytes(), &signature) {
            return Err(JwtError::Signature);
        }

        read(&decode(body)?, now_unix)
    }
}

fn encode(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

fn decode(part: &str) -> Result<Map<String, Value>, JwtError> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| JwtError::Form)?;
    serde_json::from_slice(&json).map_err(|_| JwtError::Form)
}

fn read(claims: &Map<String, Value>, now_unix: i64) -> Result<Claims, JwtError> {
    if let Some(end) = claims.get("exp")
        && seconds(end)? <= now_unix
    {
        return Err(JwtError::Expired);
    }
    if let Some(begin) = claims.get("nbf")
        && seconds(begin)? > now_unix
    {
        return Err(JwtError::Early);
    }

    let user = claims.get("username").and_then(Value::as_str);
    let revision = claims.get("revision").and_then(Value::as_f64);
    let revision = revision.ok_or(JwtError::Revision)?;
    Ok(Claims {
        user: user.ok_or(JwtError::User)?.to_owned(),
        // Saturates: an invalid revision becomes 0, which is always outdated.
        revision: revision as u64,
    })
}

/// Returns a JWT timestamp, which may have a fraction, in whole seconds.
fn seconds(value: &Value) -> Result<i64, JwtError> {
    value
        .as_f64()
        .map(|seconds| seconds as i64)
        .ok_or(JwtError::Form)
}

#[cfg(test)]
mod tests;
