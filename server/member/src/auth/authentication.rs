//! User authentication: exchanges passwords for tokens, and tokens for the auth info of a request.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, AuthStore};
use zeroize::Zeroizing;

use crate::auth::authenticator::Authenticator;
use crate::auth::login_rate_limit::{LoginAdmission, LoginAttempt};
use crate::auth::password_hasher::{PasswordError, cost_of};
use crate::auth::tokens::jwt::{Claims, JwtSignError};
use crate::auth::tokens::{self, SimpleToken, TokenProvider, token_fingerprint};
use crate::handle::MemberHandle;

/// Attempts to compare a password and issue a token; users may change between the two.
const ATTEMPTS: usize = 8;
/// Interval between attempts to pass the rate limiter while logins of the same source are in progress.
const PLACE_LOOK: Duration = Duration::from_millis(20);
/// Attempts to pass the rate limiter before the login is rejected.
const PLACE_LOOKS: usize = 250;

/// Reason for which a login or the hashing of a password failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticateError {
    /// Rejected by the cluster.
    #[error(transparent)]
    Refused(#[from] Error),
    /// The password cannot be hashed or compared.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// Too many wrong passwords from this source.
    #[error("etcdserver: too many requests")]
    TooMany,
    /// This member can only verify tokens. The text is etcd's.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The key cannot sign tokens.
    #[error("the private key cannot sign tokens")]
    Key,
}

impl MemberHandle {
    fn authentication(&self) -> &Authenticator {
        &self.shared.authentication
    }

    /// Returns the bcrypt hash of a password for a user command.
    ///
    /// # Errors
    /// Returns an error if the password is too long or the hasher is busy.
    pub async fn hash_password(&self, password: Zeroizing<String>) -> Result<Bytes, PasswordError> {
        let hash = self.authentication().passwords.hash(password).await?;
        Ok(hash.into_bytes().into())
    }

    /// Checks a password and returns a token. `from` is the client's address; `None` for calls within this process.
    ///
    /// # Errors
    /// Returns an error if the password is wrong, too many wrong ones came from this source, or the cluster is not
    /// available.
    pub async fn authenticate(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<String, AuthenticateError> {
        self.read_barrier().await?;
        let issue = self.compare_and_issue(user, password.clone());
        self.rate_limited(from, (user, &password), issue).await
    }

    /// Checks a password for the console, also while authentication is disabled and without a quorum. Returns the hash
    /// that the password matches.
    ///
    /// # Errors
    /// Returns an error if the password is wrong, or too many wrong ones came from this source. A user without a
    /// password is answered like an unknown one.
    pub async fn check_password(
        &self,
        from: IpAddr,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<Bytes, AuthenticateError> {
        let check = async {
            let auth = self.auth();
            self.compare(&auth, user, password.clone()).await?;
            Ok(auth.password_hash(user)?.clone())
        };
        self.rate_limited(Some(from), (user, &password), check)
            .await
    }

    /// Runs the check of a password if the rate limiter admits it, and counts a wrong one.
    async fn rate_limited<T>(
        &self,
        from: Option<IpAddr>,
        (user, password): (&str, &str),
        check: impl Future<Output = Result<T, AuthenticateError>>,
    ) -> Result<T, AuthenticateError> {
        let attempt = self.admission(from, user, password).await?;
        if !attempt.delay.is_zero() {
            tokio::time::sleep(attempt.delay).await;
        }

        let checked = check.await;
        // etcd's text for a user without a password tells that the user exists.
        if let Err(AuthenticateError::Refused(Error::AuthFailed | Error::NoPasswordUser)) = checked
        {
            attempt.fail(self.shared.clock.now_ms());
        }

        checked
    }

    /// Waits for the rate limiter to admit a login attempt.
    async fn admission(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: &str,
    ) -> Result<LoginAttempt<'_>, AuthenticateError> {
        for _ in 0..PLACE_LOOKS {
            let now_ms = self.shared.clock.now_ms();
            match self
                .authentication()
                .guesses
                .attempt(from, user, password, now_ms)
            {
                LoginAdmission::Allowed(attempt) => return Ok(attempt),
                LoginAdmission::Wait => tokio::time::sleep(PLACE_LOOK).await,
                LoginAdmission::Rejected => return Err(AuthenticateError::TooMany),
            }
        }
        Err(AuthenticateError::TooMany)
    }

    async fn compare_and_issue(
        &self,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<String, AuthenticateError> {
        let mut last = Error::AuthOldRevision;
        for _ in 0..ATTEMPTS {
            let auth = self.auth();
            if !auth.is_enabled() {
                return Err(Error::AuthNotEnabled.into());
            }
            if let Err(refused @ Error::NoPasswordUser) = auth.password_hash(user) {
                return Err(refused.into());
            }

            self.compare(&auth, user, password.clone()).await?;
            match self.issue(&auth, user).await {
                Err(AuthenticateError::Refused(Error::AuthOldRevision)) => {
                    // Catch up with the newer tables before the password is compared again.
                    last = Error::AuthOldRevision;
                    self.read_barrier().await?;
                }
                done => return done,
            }
        }

        Err(last.into())
    }

    /// Compares the password. A wrong one takes as long for any user as for an unknown one.
    async fn compare(
        &self,
        auth: &AuthStore,
        user: &str,
        password: Zeroizing<String>,
    ) -> Result<(), AuthenticateError> {
        let hash = auth.password_hash(user).ok().map(|hash| hash.to_vec());
        let known = hash.is_some();
        let slowest = auth
            .users()
            .filter_map(|user| cost_of(&user.password))
            .max();
        let passwords = &self.authentication().passwords;
        if passwords.matches(password, hash, slowest).await? {
            Ok(())
        } else {
            // An unknown name may be a password typed into the wrong field.
            let user_fingerprint = token_fingerprint(user);
            if known {
                tracing::warn!(user, "wrong password")
            } else {
                tracing::warn!(
                    user_fingerprint,
                    "the user does not exist or has no password"
                )
            }

            Err(Error::AuthFailed.into())
        }
    }

    async fn issue(&self, auth: &AuthStore, user: &str) -> Result<String, AuthenticateError> {
        if let TokenProvider::Jwt(jwt) = &self.authentication().kind {
            let claims = Claims {
                user: user.to_owned(),
                revision: auth.revision(),
            };
            return jwt
                .sign(&claims, self.time().now_s())
                .map_err(|unsigned| match unsigned {
                    JwtSignError::VerifyOnly => AuthenticateError::VerifyOnly,
                    JwtSignError::Key => AuthenticateError::Key,
                });
        }

        let letters = SimpleToken::random().map_err(|_| PasswordError::System)?;
        let issued = self.issue_token(user, letters.digest(), auth.revision());
        let reply = issued.await?;
        Ok(letters.at(reply.index))
    }

    /// Returns the auth info of a token's user.
    ///
    /// # Errors
    /// Returns `InvalidAuthToken` if the token is unknown or invalid, or an error if the cluster is not available.
    pub async fn auth_info_from_token(&self, token: &str) -> Result<AuthInfo, Error> {
        let caller = match &self.authentication().kind {
            TokenProvider::Simple => self.caller_of_letters(token).await?,
            TokenProvider::Jwt(jwt) => match jwt.verify(token, self.time().now_s()) {
                Ok(claims) => Some(AuthInfo::user(claims.user, claims.revision)),
                Err(refused) => {
                    tracing::debug!(%refused, "rejected a token");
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

    async fn caller_of_letters(&self, token: &str) -> Result<Option<AuthInfo>, Error> {
        let Some((digest, index)) = tokens::parse(token) else {
            return Ok(None);
        };

        let find = || {
            let now_ms = self.shared.clock.now_ms();
            self.authentication().tokens.user(&digest, now_ms)
        };
        let mut user = find();
        if user.is_none() && index > self.shared.published.applied.load(Ordering::SeqCst) {
            // The token may have been issued by another member. It was acknowledged, so this member knows it after a
            // read barrier.
            self.read_barrier().await?;
            user = find();
        }

        Ok(user.map(|user| AuthInfo::user(user, self.auth().revision())))
    }
}
