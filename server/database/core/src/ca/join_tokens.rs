//! Join tokens. A token is bound to the first key that redeems it, and that key can retry until the token expires.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{JoinToken, Requester, TokenRedeem, TokenRedeemed, TokenRole};

use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::backend::MetadataWrite;

/// Maximum lifetime of a token, in seconds.
pub const TOKEN_LIFETIME_MAX_S: i64 = 24 * 3600;
/// Maximum number of stored tokens, including expired ones.
const TOKENS_MAX: usize = 1024;
const ID_BYTES: usize = 16;
const DIGEST_BYTES: usize = 32;
/// Maximum length of a member or user name, in bytes.
pub(super) const NAME_BYTES: usize = 256;

fn is_well_formed(token: &JoinToken, now_unix_s: i64) -> bool {
    let lifetime_s = token.expires_unix_s.saturating_sub(now_unix_s);
    let is_rejoin = token.role() == TokenRole::Rejoin;
    token.id.len() == ID_BYTES
        && token.secret_sha256.len() == DIGEST_BYTES
        && token.role() != TokenRole::Unspecified
        && (1..=TOKEN_LIFETIME_MAX_S).contains(&lifetime_s)
        && token.name.len() <= NAME_BYTES
        && token.created_by.len() <= NAME_BYTES
        && is_rejoin == (token.member_id != 0)
        && (!is_user_role(token.role()) || !token.name.is_empty())
}

/// Returns `true` if the role needs a fixed user name, so that the holder of the token cannot choose one.
fn is_user_role(role: TokenRole) -> bool {
    matches!(role, TokenRole::Client | TokenRole::Admin)
}

impl CaState {
    pub(super) fn create_token(
        &mut self,
        requested: &JoinToken,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        if !is_well_formed(requested, now_unix_s) || self.tokens.contains_key(&requested.id) {
            return Err(CaError::Malformed);
        }

        if self.tokens.len() >= TOKENS_MAX {
            self.evict_token(now_unix_s);
        }

        if self.tokens.len() >= TOKENS_MAX {
            return Err(CaError::TooMany);
        }

        let token = JoinToken {
            created_unix_s: now_unix_s,
            key_sha256: Bytes::new(),
            used_unix_s: 0,
            requester: None,
            ..requested.clone()
        };
        self.writes.push(CaTableKey::Token(&token.id).put(&token));
        self.tokens.insert(token.id.clone(), token);
        Ok(())
    }

    pub(super) fn revoke_token(&mut self, id: &str) -> Result<(), CaError> {
        if !self.tokens.contains_key(id) {
            return Err(CaError::TokenUnknown);
        }

        let deletion = self.delete_token(id);
        self.writes.push(deletion);
        Ok(())
    }

    /// Deletes a token, and returns the metadata write to persist.
    pub(crate) fn delete_token(&mut self, id: &str) -> MetadataWrite {
        self.tokens.remove(id);
        CaTableKey::Token(id).delete()
    }

    /// Records who has requested a token, and returns the metadata write to persist.
    pub(crate) fn set_token_requester(
        &mut self,
        id: &str,
        requester: &Requester,
    ) -> Option<MetadataWrite> {
        let token = self.tokens.get_mut(id)?;
        token.requester = Some(Box::new(requester.clone()));
        Some(CaTableKey::Token(id).put(token))
    }

    /// Binds a token to the first key that redeems it. Fails if the token is unknown, expired, already used for another
    /// key, or created for another role.
    pub(super) fn redeem_token(
        &mut self,
        redeem: &TokenRedeem,
        now_unix_s: i64,
    ) -> Result<JoinToken, CaError> {
        let token = self
            .tokens
            .get_mut(&redeem.id)
            .ok_or(CaError::TokenUnknown)?;
        if redeem.key_sha256.len() != DIGEST_BYTES {
            return Err(CaError::Malformed);
        }
        if now_unix_s >= token.expires_unix_s {
            return Err(CaError::TokenExpired);
        }
        if !token.key_sha256.is_empty() && token.key_sha256 != redeem.key_sha256 {
            return Err(CaError::TokenUsed);
        }

        let is_valid = match token.role() {
            // A joining member need not know whether it will be a voter, a learner or an arbiter.
            role @ (TokenRole::Learner | TokenRole::Arbiter) => {
                [TokenRole::Voter, role].contains(&redeem.role())
            }
            // A client need not know whether it will be an administrator.
            TokenRole::Admin => matches!(redeem.role(), TokenRole::Client | TokenRole::Admin),
            role => redeem.role() == role,
        };
        if !is_valid {
            return Err(CaError::TokenRole);
        }

        if token.key_sha256.is_empty() {
            token.key_sha256 = redeem.key_sha256.clone();
            token.used_unix_s = now_unix_s;
            self.writes.push(CaTableKey::Token(&token.id).put(token));
        }

        Ok(token.clone())
    }

    pub(super) fn record_issued(&mut self, issued: &TokenRedeemed) -> Result<(), CaError> {
        let token = self
            .tokens
            .get_mut(&issued.id)
            .ok_or(CaError::TokenUnknown)?;
        token.member_id = issued.member_id;
        self.writes.push(CaTableKey::Token(&token.id).put(token));
        Ok(())
    }
}
