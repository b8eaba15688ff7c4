//! CA request validation. Each error names the field and how to fix it.

use kvorum_core::MemberId;
use kvorum_core::ca::{CaState, TOKEN_LIFETIME_MAX_S};
use kvorum_pki::{Serial, check_subject_name};
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{TokenCreateRequest, TokenRole};
use kvorum_types::shell_quote;

use crate::key_store::{CaRequestError, der};

/// Checks the options of a new join token.
pub(crate) fn token(
    ca_state: &CaState,
    request: &TokenCreateRequest,
    ttl_s: i64,
) -> Result<(), CaRequestError> {
    let role = request.role();
    let is_for_user = matches!(role, TokenRole::Client | TokenRole::Admin);
    if is_for_user {
        user(ca_state, &request.name)?;
    }

    if is_for_user || !request.name.is_empty() {
        check_subject_name(&request.name)?;
    }

    Err(CaRequestError::Field(match request.member_id {
        _ if !(1..=TOKEN_LIFETIME_MAX_S).contains(&ttl_s) => {
            format!("ttl: {ttl_s} s is out of range: use 1s to 24h ({TOKEN_LIFETIME_MAX_S} s)")
        }
        0 if role == TokenRole::Rejoin => {
            "member: a rejoin token requires a member ID, as shown by `kvorum member list`"
                .to_owned()
        }
        id @ 1.. if role != TokenRole::Rejoin => {
            format!("member: {id:x} is only valid with --role rejoin: omit it, or use that role")
        }
        _ => return Ok(()),
    }))
}

/// Rejects a certificate or token for a revoked user, as it would not be accepted.
pub(crate) fn user(ca_state: &CaState, user: &str) -> Result<(), CaRequestError> {
    if ca_state.is_user_revoked(user) {
        Err(user_revoked(user))
    } else {
        Ok(())
    }
}

/// Rejects a revocation that would leave the cluster without a quorum, because nothing could then undo it.
pub(crate) fn revocation(
    ca_state: &CaState,
    members: &[Member],
    serial: &[u8],
) -> Result<(), CaRequestError> {
    let issuer = ca_state.issuer().map(|issuer| der(&issuer.der));
    let issuer = issuer.and_then(|issuer| Serial::from_certificate(&issuer).ok());
    if issuer.is_some_and(|issuer| issuer.as_bytes() == serial) {
        return Err(CaRequestError::Precondition(
            "this is the issuing CA, without which no member could reach another; nothing was revoked. To replace it, run \
             `kvorum ca rotate`"
                .into(),
        ));
    }

    let voters = Vec::from_iter(members.iter().filter(|member| !member.is_learner));
    let serial_of = |member: &Member| {
        let status = ca_state.member_statuses.get(&MemberId(member.id));
        status.map_or(&[][..], |status| &status.serial[..])
    };
    let Some(voter) = voters.iter().find(|voter| serial_of(voter) == serial) else {
        return Ok(());
    };

    let others = voters.iter().filter(|other| other.id != voter.id);
    let remaining = others.filter(|other| !ca_state.is_serial_revoked(serial_of(other)));
    if remaining.count() > voters.len() / 2 {
        return Ok(());
    }
    Err(CaRequestError::Precondition(format!(
        "this is the certificate of member {}, without which the cluster has no quorum; nothing was revoked. To give it a \
         new key, run `kvorum ca rotate`. If its host was stolen, run `kvorum member remove {} --compromised` on another member",
        voter.name,
        shell_quote(&voter.name)
    )))
}

fn user_revoked(user: &str) -> CaRequestError {
    let quoted = shell_quote(user);
    CaRequestError::Precondition(format!(
        "the user {user:?} is revoked, so a new certificate or token would be rejected: run `kvorum cert unrevoke \
         --user={quoted}`, which leaves its earlier keys revoked, or choose another name"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(role: TokenRole, name: &str, member_id: u64) -> TokenCreateRequest {
        TokenCreateRequest {
            role: role.into(),
            name: name.to_owned(),
            member_id,
            ..TokenCreateRequest::default()
        }
    }

    #[test]
    fn invalid_token_error_names_field_and_fix() {
        let long = "n".repeat(256);
        for (role, name, member_id, ttl_s, parts) in [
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
                ["member: ff", "--role rejoin", "omit it"],
            ),
            (
                TokenRole::Rejoin,
                "",
                0,
                60,
                ["member: ", "ID", "kvorum member list"],
            ),
        ] {
            let result = token(&CaState::default(), &request(role, name, member_id), ttl_s);
            let text = result.expect_err("invalid").to_string();
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
            assert!(!text.chars().any(char::is_control), "{text:?}");
        }
    }

    #[test]
    fn accepts_valid_tokens() {
        let longest = "n".repeat(255);
        for (role, name, member_id, ttl_s) in [
            (TokenRole::Voter, "", 0, 1),
            (TokenRole::Learner, &longest[..], 0, TOKEN_LIFETIME_MAX_S),
            (TokenRole::Client, "Ünïcode", 0, 60),
            (TokenRole::Rejoin, "", 7, 60),
        ] {
            token(&CaState::default(), &request(role, name, member_id), ttl_s).expect("valid");
        }
    }

    #[test]
    fn revoked_user_error_suggests_unrevoke() {
        let text = user_revoked("app").to_string();
        assert!(text.contains("`kvorum cert unrevoke --user=app`"), "{text}");
        user(&CaState::default(), "app").expect("not revoked");
    }
}
