//! JSON Web Tokens that carry a user name and an auth revision.
//!
//! `jsonwebtoken` handles encoding, header and signature. The time claims are checked here, because the library would
//! compare them with the system clock instead of the cluster time. Errors never contain parts of the token.

use std::fmt;
use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use kvorum_types::Timestamp;
use serde_json::{Map, Value, json};

use super::keys::{self, KeyError};

/// Valid values of `sign-method`.
pub(super) const SIGN_METHODS: &str =
    "HS256 HS384 HS512 RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 EdDSA";

/// Reason for rejecting a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    #[error("malformed token")]
    Malformed,
    #[error("invalid header or unexpected signature algorithm")]
    Header,
    #[error("invalid signature")]
    Signature,
    #[error("token has expired")]
    Expired,
    #[error("token is not valid yet")]
    NotYetValid,
    #[error("missing username claim")]
    User,
    #[error("missing revision claim")]
    Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtSignError {
    #[error("this member has no private key")]
    VerifyOnly,
    #[error("failed to sign token")]
    Key,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) user: String,
    pub(crate) revision: u64,
}

/// Signs and verifies tokens.
pub struct Jwt {
    algorithm: Algorithm,
    ttl: Duration,
    encoding_key: Option<EncodingKey>,
    decoding_key: DecodingKey,
    validation: Validation,
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt")
            .field("algorithm", &self.algorithm)
            .finish_non_exhaustive()
    }
}

impl Jwt {
    /// Creates a provider from PEM keys. For the HMAC algorithms, `private_pem` is the raw secret.
    pub(super) fn new(
        algorithm: Algorithm,
        public_pem: Option<&[u8]>,
        private_pem: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Self, KeyError> {
        let (encoding_key, decoding_key) = keys::load(algorithm, public_pem, private_pem)?;

        // As in etcd, `exp` is optional and `aud` is ignored.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        validation.validate_aud = false;
        validation.validate_exp = false;
        validation.validate_nbf = false;

        Ok(Self {
            algorithm,
            ttl,
            encoding_key,
            decoding_key,
            validation,
        })
    }

    pub(crate) fn sign(&self, claims: &Claims, now: Timestamp) -> Result<String, JwtSignError> {
        let key = self.encoding_key.as_ref().ok_or(JwtSignError::VerifyOnly)?;
        let payload = json!({
            "username": claims.user,
            "revision": claims.revision,
            "exp": now.unix_s().saturating_add_unsigned(self.ttl.as_secs()),
        });

        jsonwebtoken::encode(&Header::new(self.algorithm), &payload, key)
            .map_err(|_| JwtSignError::Key)
    }

    /// Verifies the signature and validity period of a token and returns its claims.
    pub(crate) fn verify(&self, token: &str, now: Timestamp) -> Result<Claims, JwtError> {
        let has_valid_header = || {
            jsonwebtoken::decode_header(token)
                .is_ok_and(|header| header.alg == self.algorithm && header.crit.is_none())
        };

        match jsonwebtoken::decode(token, &self.decoding_key, &self.validation) {
            Ok(decoded) => validate_claims(&decoded.claims, now),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {
                Err(JwtError::Signature)
            }
            Err(_) if has_valid_header() => Err(JwtError::Malformed),
            Err(_) => Err(JwtError::Header),
        }
    }
}

fn validate_claims(claims: &Map<String, Value>, now: Timestamp) -> Result<Claims, JwtError> {
    // The fractional part of a time is ignored.
    let time = |value: &Value| {
        value
            .as_f64()
            .map(|seconds| Timestamp::from_unix_s(seconds as i64))
            .ok_or(JwtError::Malformed)
    };
    if let Some(expiry) = claims.get("exp")
        && time(expiry)? <= now
    {
        return Err(JwtError::Expired);
    }
    if let Some(not_before) = claims.get("nbf")
        && time(not_before)? > now
    {
        return Err(JwtError::NotYetValid);
    }

    let user = claims.get("username").and_then(Value::as_str);
    let revision = claims
        .get("revision")
        .and_then(Value::as_f64)
        .ok_or(JwtError::Revision)?;
    Ok(Claims {
        user: user.ok_or(JwtError::User)?.to_owned(),
        // The cast saturates: a negative revision becomes 0, which is always stale.
        revision: revision as u64,
    })
}

#[cfg(test)]
mod tests;
