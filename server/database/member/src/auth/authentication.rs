//! User authentication: exchanges a password for a token, and resolves a token to the request's `AuthInfo`.

use std::net::IpAddr;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, AuthStore};
use zeroize::Zeroizing;

use crate::auth_tokens::jwt::{Claims, JwtSignError};
use crate::auth_tokens::{self, SimpleToken, TokenProvider, token_fingerprint};
use crate::handle::AuthHandle;
use crate::state::auth::authenticator::Authenticator;
use crate::state::auth::password_hasher::{PasswordError, cost_of};

/// Maximum attempts to verify a password and issue a token. The auth store may change between the two steps.
const ATTEMPTS: usize = 8;

/// Error from a login or from hashing a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticateError {
    /// Rejected by the cluster.
    #[error(transparent)]
    Rejected(#[from] Error),
    /// The password cannot be hashed or compared.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// Too many failed logins from this source.
    #[error("etcdserver: too many requests")]
    TooMany,
    /// This member can only verify tokens. The text is etcd's.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The key cannot sign tokens.
    #[error("failed to sign token with the private key")]
    Key,
}

impl<'a> AuthHandle<'a> {
    fn authentication(self) -> &'a Authenticator {
        &self.handle.shared.authentication
    }

    /// Returns the bcrypt hash of a password for a user command.
    ///
    /// # Errors
    /// Returns an error if the password is too long or the hasher is busy.
    pub async fn hash_password(self, password: Zeroizing<String>) -> Result<Bytes, PasswordError> {
        let hash = self.authentication().passwords.hash(password).await?;
        Ok(hash.into_bytes().into())
    }

    /// Verifies a password and returns a token. `from` is the client address, or `None` for in-process calls.
    ///
    /// # Errors
    /// Fails if the password is wrong, the source is rate limited, or the cluster is unavailable.
    pub async fn authenticate(
        self,
        from: Option<IpAddr>,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<String, AuthenticateError> {
        self.handle.read_barrier().await?;
        let issue = self.compare_and_issue(user, password.clone());
        self.rate_limited(from, user, &password, issue).await
    }

    /// Verifies a console login and returns the matching password hash. Works without a quorum and while authentication
    /// is disabled.
    ///
    /// # Errors
    /// Fails if the password is wrong or the source is rate limited. A user without a password is treated as unknown.
    pub async fn check_password(
        self,
        from: IpAddr,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<Bytes, AuthenticateError> {
        let check = async {
            let auth = self.store();
            self.compare(&auth, user, password.clone()).await?;
            Ok(auth.password_hash(user)?.clone())
        };
        self.rate_limited(Some(from), user, &password, check).await
    }

    /// Runs a password check once the rate limiter admits it, and records a failure.
    async fn rate_limited<T>(
        self,
        from: Option<IpAddr>,
        user: &str,
        password: &str,
        check: impl Future<Output = Result<T, AuthenticateError>>,
    ) -> Result<T, AuthenticateError> {
        let now_ms = || self.handle.shared.clock.now_ms();
        let attempt = self
            .authentication()
            .rate_limiter
            .admit(from, user, password, now_ms)
            .await
            .ok_or(AuthenticateError::TooMany)?;
        if !attempt.delay.is_zero() {
            tokio::time::sleep(attempt.delay).await;
        }

        let result = check.await;
        // `NoPasswordUser` reveals that the user exists, so it counts as a failed attempt too.
        if let Err(AuthenticateError::Rejected(Error::AuthFailed | Error::NoPasswordUser)) = result
        {
            attempt.fail(now_ms());
        }

        result
    }

    async fn compare_and_issue(
        self,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<String, AuthenticateError> {
        let mut last_error = Error::AuthOldRevision;
        for _ in 0..ATTEMPTS {
            let auth = self.store();
            if !auth.is_enabled() {
                return Err(Error::AuthNotEnabled.into());
            }
            if let Err(error @ Error::NoPasswordUser) = auth.password_hash(user) {
                return Err(error.into());
            }

            self.compare(&auth, user, password.clone()).await?;
            match self.issue(&auth, user).await {
                Err(AuthenticateError::Rejected(Error::AuthOldRevision)) => {
                    // Catch up with the latest auth store before verifying the password again.
                    last_error = Error::AuthOldRevision;
                    self.handle.read_barrier().await?;
                }
                result => return result,
            }
        }

        Err(last_error.into())
    }

    /// Verifies the password. A failure takes the same time whether or not the user exists.
    async fn compare(
        self,
        auth: &AuthStore,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<(), AuthenticateError> {
        let hash = auth.password_hash(user).ok().map(|hash| hash.to_vec());
        let user_exists = hash.is_some();
        let max_cost = auth
            .users()
            .filter_map(|user| cost_of(&user.password))
            .max();
        let passwords = &self.authentication().passwords;
        if passwords.matches(password, hash, max_cost).await? {
            Ok(())
        } else {
            // An unknown name may be a password typed into the wrong field.
            let user_fingerprint = token_fingerprint(user);
            if user_exists {
                tracing::warn!(user, "wrong password")
            } else {
                tracing::warn!(user_fingerprint, "user does not exist or has no password")
            }

            Err(Error::AuthFailed.into())
        }
    }

    async fn issue(self, auth: &AuthStore, user: &str) -> Result<String, AuthenticateError> {
        if let TokenProvider::Jwt(jwt) = &self.authentication().provider {
            let claims = Claims {
                user: user.to_owned(),
                revision: auth.revision(),
            };
            return jwt
                .sign(&claims, self.handle.time().now)
                .map_err(|error| match error {
                    JwtSignError::VerifyOnly => AuthenticateError::VerifyOnly,
                    JwtSignError::Key => AuthenticateError::Key,
                });
        }

        let token = SimpleToken::random().map_err(|_| PasswordError::System)?;
        let issued = self.issue_token(user, token.digest(), auth.revision());
        let result = issued.await?;
        Ok(token.with_index(result.index))
    }

    /// Returns the auth info of a token's user.
    ///
    /// # Errors
    /// Returns `InvalidAuthToken` if the token is unknown or invalid, or an error if the cluster is unavailable.
    pub async fn auth_info_from_token(self, token: &str) -> Result<AuthInfo, Error> {
        let caller = match &self.authentication().provider {
            TokenProvider::Simple => self.simple_token_auth_info(token).await?,
            TokenProvider::Jwt(jwt) => match jwt.verify(token, self.handle.time().now) {
                Ok(claims) => Some(AuthInfo::user(claims.user, claims.revision)),
                Err(error) => {
                    tracing::debug!(%error, "rejected JWT");
                    None
                }
            },
        };
        caller.ok_or_else(|| {
            tracing::warn!(
                token_fingerprint = token_fingerprint(token),
                "invalid auth token"
            );
            Error::InvalidAuthToken
        })
    }

    async fn simple_token_auth_info(self, token: &str) -> Result<Option<AuthInfo>, Error> {
        let Some((digest, index)) = auth_tokens::parse(token) else {
            return Ok(None);
        };

        let find = || {
            let now_ms = self.handle.shared.clock.now_ms();
            self.authentication().tokens.user(&digest, now_ms)
        };
        let mut user = find();
        if user.is_none() && index > self.handle.shared.published.applied.load(Ordering::SeqCst) {
            // Another member may have issued the token. Its entry is committed, so a read barrier ensures that it has
            // been applied here.
            self.handle.read_barrier().await?;
            user = find();
        }

        Ok(user.map(|user| AuthInfo::user(user, self.store().revision())))
    }
}
