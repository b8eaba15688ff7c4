//! Validation of CA requests. An error names the field and the remedy.

use kvorum_core::ca::{CaState, TOKEN_LIFETIME_MAX_S};
use kvorum_pki::{check_subject_name, shell_quote};
use kvorum_proto::kvorumpb::{TokenCreateRequest, TokenRole};

use crate::runtime::ca_key_store::CaRequestError;

/// Checks the options of a new join token.
pub(super) fn token(
    trust: &CaState,
    wanted: &TokenCreateRequest,
    life_s: i64,
) -> Result<(), CaRequestError> {
    let role = wanted.role();
    let speaks_for_a_user = matches!(role, TokenRole::Client | TokenRole::Admin);
    if speaks_for_a_user {
        user(trust, &wanted.name)?;
    }

    if speaks_for_a_user || !wanted.name.is_empty() {
        check_subject_name(&wanted.name)?;
    }

    Err(CaRequestError::Field(match wanted.member_id {
        _ if !(1..=TOKEN_LIFETIME_MAX_S).contains(&life_s) => format!(
            "ttl: a token is valid for {TOKEN_LIFETIME_MAX_S} s (24h) at most, and {life_s} s were requested: give 1s \
             to 24h"
        ),
        0 if role == TokenRole::Rejoin => {
            "member: a token to rejoin is for one member: give its ID, as `kvorum member list` shows it".to_owned()
        }
        id @ 1.. if role != TokenRole::Rejoin => format!(
            "member: {id:x} is given, but only a token with --role rejoin is for an existing member: leave it out, or \
             use that role"
        ),
        _ => return Ok(()),
    }))
}

/// Rejects a certificate or token for a revoked user, as it would not be accepted.
pub(super) fn user(trust: &CaState, user: &str) -> Result<(), CaRequestError> {
    if trust.is_user_revoked(user) {
        Err(user_revoked(user))
    } else {
        Ok(())
    }
}

fn user_revoked(user: &str) -> CaRequestError {
    let typed = shell_quote(user);
    CaRequestError::Precondition(format!(
        "the user {user:?} is revoked, so that a new certificate or token would be rejected: undo that with `kvorum \
         cert unrevoke --user={typed}`, or choose another name"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(role: TokenRole, name: &str, member_id: u64) -> TokenCreateRequest {
        TokenCreateRequest {
            role: role.into(),
            name: name.to_owned(),
            member_id,
            ..TokenCreateRequest::default()
        }
    }

    #[test]
    fn a_token_that_cannot_be_is_refused_with_its_field_and_what_helps() {
        let long = "n".repeat(256);
        for (role, name, member_id, life_s, parts) in [
            (TokenRole::Voter, "", 0, 90_000, ["ttl: ", "90000 s", "24h"]),
            (TokenRole::Voter, "", 0, -1, ["ttl: ", "-1 s", "1s to 24h"]),
            (
                TokenRole::Voter,
                &long,
                0,
                60,
                ["name", "255 bytes", "shorter"],
            ),
            (
                TokenRole::Voter,
                "mem\nber",
                0,
                60,
                ["name", "control", "without"],
            ),
            (
                TokenRole::Client,
                "a\x1b[2J",
                0,
                60,
                ["name", "control", "without"],
            ),
            (TokenRole::Admin, "", 0, 60, ["name", "empty", "one"]),
            (
                TokenRole::Voter,
                "",
                255,
                60,
                ["member: ff", "--role rejoin", "leave it out"],
            ),
            (
                TokenRole::Rejoin,
                "",
                0,
                60,
                ["member: ", "ID", "kvorum member list"],
            ),
        ] {
            let refused = token(&CaState::default(), &wanted(role, name, member_id), life_s);
            let text = refused.expect_err("refused").to_string();
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
            assert!(!text.chars().any(char::is_control), "{text:?}");
        }
    }

    #[test]
    fn a_token_that_can_be_is_not_refused() {
        let longest = "n".repeat(255);
        for (role, name, member_id, life_s) in [
            (TokenRole::Voter, "", 0, 1),
            (TokenRole::Learner, &longest[..], 0, TOKEN_LIFETIME_MAX_S),
            (TokenRole::Client, "Ünïcode", 0, 60),
            (TokenRole::Rejoin, "", 7, 60),
        ] {
            token(&CaState::default(), &wanted(role, name, member_id), life_s).expect("can be");
        }
    }

    #[test]
    fn a_revoked_user_gets_nothing_and_the_text_says_how_to_take_it_back() {
        let text = user_revoked("app").to_string();
        assert!(text.contains("`kvorum cert unrevoke --user=app`"), "{text}");
        user(&CaState::default(), "app").expect("nobody was revoked");
    }
}
