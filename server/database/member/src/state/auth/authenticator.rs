//! Per-member authentication state.

use kvorum_core::auth::AuthEvent;

use crate::auth_tokens::{AuthOptions, SimpleTokenStore, TokenProvider};
use crate::state::auth::login_rate_limit::LoginRateLimiter;
use crate::state::auth::password_hasher::PasswordHasher;

/// Token provider, password hasher and rate limiter of a member.
#[derive(Debug)]
pub(crate) struct Authenticator {
    pub(crate) provider: TokenProvider,
    pub(crate) passwords: PasswordHasher,
    pub(crate) rate_limiter: LoginRateLimiter,
    pub(crate) tokens: SimpleTokenStore,
}

impl Authenticator {
    pub(crate) fn new(options: &AuthOptions) -> Self {
        Self {
            provider: options.token.clone(),
            passwords: PasswordHasher::new(options.bcrypt_cost),
            rate_limiter: LoginRateLimiter::new(options.max_failed_logins_per_minute),
            tokens: SimpleTokenStore::new(options.token_ttl),
        }
    }

    /// Applies a token event from the Raft log. Called before the response to the entry is sent.
    pub(crate) fn on_auth_event(&self, event: &AuthEvent, now_ms: u64) {
        match event {
            AuthEvent::TokenIssued {
                user, token_sha256, ..
            } => self
                .tokens
                .insert(*token_sha256, user.as_str().into(), now_ms),
            AuthEvent::UserTokensRevoked(user) => self.tokens.revoke_user(user),
            AuthEvent::AllTokensRevoked => self.tokens.revoke_all(),
        }
    }
}
