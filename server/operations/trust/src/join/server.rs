//! Server side of joining with a token. The token is redeemed through the Raft log before anything is signed.

use bytes::Bytes;
use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CaError, CaState, TOKEN_LIFETIME_MAX_S};
use kvorum_core::command_result::CommandResult;
use kvorum_core::membership::{Role, peer_urls};
use kvorum_core::{Error, MemberId};
use kvorum_member::internals::u64_prefix;
use kvorum_member::{MemberHandle, MembershipError};
use kvorum_peer::IncomingJoin;
use kvorum_pki::{CertificateChain, csr};
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::{
    AuditEvent, CertificateKind, ClientKey, JoinAccepted, JoinErrorCode, JoinFailure, JoinRequest,
    JoinToken, KeyRenewal, MemberCaStatus, MemberOp, NewMember, Renewal, TokenRedeem,
    TokenRedeemed, TokenRole, member_op,
};
use kvorum_proto::{AuditOperation, etcdserverpb as pb};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::rejection::{reason, rejected};
use super::renewal::handle_renewal;
use crate::certificates::issue::{ClientCertificateOrder, KeyOrigin, audit, default_lifetime_s};
use crate::certificates::validate;
use crate::handle::MemberCa as _;
use crate::key_store::{CaRequestError, der, key_digest, to_bytes};

/// Maximum length of a member name in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of peer URLs of a member.
const URLS_MAX: usize = 16;

/// Handles one join request.
pub(crate) async fn handle_join(handle: MemberHandle, join_request: IncomingJoin) {
    if join_request.request.renewal() != Renewal::None {
        return handle_renewal(&handle, join_request).await;
    }

    let remote = join_request.from.address;
    let joined = join(&handle, &join_request).await;
    let ca_state = handle.ca().state();
    let token = ca_state.tokens.get(&join_request.request.token_id);

    // An unknown token ID is untrusted input, so it is not logged.
    let id = token.map_or("none", |token| &token.id);
    let event = |operation: AuditOperation, result: &str, detail| AuditEvent {
        actor: format!("token {id}"),
        from: remote.ip().to_canonical().to_string(),
        operation: operation.into(),
        result: result.to_owned(),
        detail,
        ..AuditEvent::default()
    };
    let (result, event) = match joined {
        Ok(accepted) => {
            let name = &accepted.name;
            let (operation, subject) = match accepted.member_id {
                0 => (
                    AuditOperation::CertificateEnrolled,
                    format!("for client {name}"),
                ),
                id => (
                    AuditOperation::MemberJoined,
                    format!("member {id:x} ({name})"),
                ),
            };
            tracing::info!(%remote, token = id, subject, "accepted a join request");
            (
                JoinResult::Accepted(accepted),
                Some(event(operation, "ok", subject)),
            )
        }
        Err(error) => {
            let reason = reason(&error);
            let text = error.to_string();

            // Unauthenticated clients can send any number of requests, so deduplicate their log lines.
            let has_secret = token
                .is_some_and(|token| check_secret(token, &join_request.request.secret).is_ok());
            let log_key = format!("{} {id} {text}", remote.ip());
            if has_secret || handle.transport().should_log(log_key) {
                // The host retries, and shows the reason itself.
                if reason == JoinErrorCode::Unavailable {
                    tracing::info!(%remote, token = id, reason = text, "deferred a join request");
                } else {
                    tracing::warn!(%remote, token = id, reason = text, "rejected a join request");
                }
            }

            // Two hosts know the secret, so the token may have been stolen.
            let event = (reason == JoinErrorCode::TokenUsed).then(|| {
                let detail = describe_second_use(token.map_or(0, |token| token.member_id));
                event(AuditOperation::JoinTokenReused, "rejected", detail)
            });
            let reason = reason.into();
            (JoinResult::Rejected(JoinFailure { reason, text }), event)
        }
    };
    join_request.respond(result);
    if let Some(event) = event {
        record(&handle, event).await;
    }
}

fn describe_second_use(first_member: u64) -> String {
    let by = match first_member {
        0 => String::new(),
        id => format!(" If member {id:x} is not the host that you expected, remove it."),
    };
    format!("with a different key; the token may have been stolen.{by}")
}

/// Records the result of a join request in the audit log. A repeated result is recorded only once.
async fn record(handle: &MemberHandle, event: AuditEvent) {
    let is_same =
        |known: &AuditEvent| known.actor == event.actor && known.operation == event.operation;
    if !handle.console().events(u64::MAX).any(is_same) {
        audit(handle, event).await;
    }
}

async fn join(
    handle: &MemberHandle,
    incoming: &IncomingJoin,
) -> Result<JoinAccepted, CaRequestError> {
    let request = &incoming.request;
    if request.name.len() > NAME_BYTES_MAX || request.peer_urls.len() > URLS_MAX {
        return Err(CaError::Malformed.into());
    }

    if !request.name.is_empty() {
        kvorum_pki::check_subject_name(&request.name)?;
    }

    let (_, ca_state) = handle.ca().keys_and_state().await?;
    let token = ca_state
        .tokens
        .get(&request.token_id)
        .ok_or(CaError::TokenUnknown)?;
    check_secret(token, &request.secret)?;
    check_role(&ca_state, token, request)?;

    if incoming.from.is_client_port && !matches!(token.role(), TokenRole::Client | TokenRole::Admin)
    {
        return Err(rejected(
            JoinErrorCode::TokenRole,
            "members join on the peer port".into(),
        ));
    }

    // The token was created while a clock was far ahead.
    if token.created_unix_s > handle.time().now.unix_s() + TOKEN_LIFETIME_MAX_S {
        return Err(CaError::TokenExpired.into());
    }

    let key_sha256 = csr::key_sha256(&request.csr_der)?;
    let id = new_member_id(&key_sha256);
    if member_role(token).is_some() {
        check_name(&handle.members(), token, &request.name, id)?;
    }

    // The token can be older than the feature level that ties an administrator to its user.
    if token.role() == TokenRole::Admin {
        handle.ca().check_new_administrator(&token.name)?;
    }

    // Before the redemption, which is the last check of the token.
    let mut origin = ClientKey::default();
    if matches!(token.role(), TokenRole::Client | TokenRole::Admin) {
        let address = KeyOrigin::Address(incoming.from.address.ip());
        origin = handle.ca().key_from(address).await;
    }

    let redeem = Op::TokenRedeem(TokenRedeem {
        id: request.token_id.clone(),
        key_sha256: key_sha256.to_vec().into(),
        role: request.role,
    });
    let CommandResult::TokenRedeemed(token) = handle.ca().propose_ca_change(redeem).await? else {
        return Err(Error::Stopped.into());
    };

    match member_role(&token) {
        Some(role) => {
            let joined = add_member(handle, id, &request.peer_urls, role).await;
            let members =
                joined.map_err(|error| describe_conflict(handle, &request.peer_urls, error))?;
            sign(handle, incoming, &token, origin, id, members).await
        }
        // Rejoin tokens name an existing member; for client tokens the ID is unused.
        None => {
            sign(
                handle,
                incoming,
                &token,
                origin,
                MemberId(token.member_id),
                handle.members(),
            )
            .await
        }
    }
}

/// Derives the ID of a joining member from its key, so that a retry gets the same one.
pub(crate) fn new_member_id(key_sha256: &[u8]) -> MemberId {
    let digest = Sha256::new_with_prefix(b"kvorum member ").chain_update(key_sha256);
    // ID 0 means "no member".
    MemberId(u64_prefix(&digest.finalize()).max(1))
}

/// Returns the part of a response that describes the cluster.
pub(crate) fn accepted_by(handle: &MemberHandle) -> JoinAccepted {
    let ca_state = handle.ca().state();
    JoinAccepted {
        bundle_der: ca_state.root_bundle().cloned().collect(),
        domain: ca_state.trust_domain().clone(),
        cluster_id: handle.identity().cluster_id.0,
        ..JoinAccepted::default()
    }
}

/// Returns the role of the member that the token adds, if it adds one.
fn member_role(token: &JoinToken) -> Option<Role> {
    match token.role() {
        TokenRole::Voter => Some(Role::Voter),
        TokenRole::Learner => Some(Role::Learner),
        TokenRole::Arbiter => Some(Role::Arbiter),
        TokenRole::Client | TokenRole::Admin | TokenRole::Rejoin | TokenRole::Unspecified => None,
    }
}

/// Checks the secret in constant time. A wrong secret does not consume the token.
fn check_secret(token: &JoinToken, secret: &[u8]) -> Result<(), CaRequestError> {
    if Sha256::digest(secret)[..]
        .ct_eq(&token.secret_sha256)
        .into()
    {
        Ok(())
    } else {
        Err(rejected(
            JoinErrorCode::Secret,
            "invalid token secret: copy the entire token again, or create a new one with `kvorum token create`"
                .into(),
        ))
    }
}

/// Rejects a request that does not match the token's role. The error names the correct command.
fn check_role(
    ca_state: &CaState,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<(), CaRequestError> {
    let for_client = matches!(request.role(), TokenRole::Client | TokenRole::Admin);
    let is_rejoin = request.role() == TokenRole::Rejoin;
    let name = &token.name;
    let requested = &request.name;
    let purpose = match token.role() {
        TokenRole::Client | TokenRole::Admin if for_client => {
            validate::user(ca_state, name)?;
            if requested.is_empty() || requested == name {
                return Ok(());
            }
            format!("the user {name:?}, not for {requested:?}")
        }
        TokenRole::Client | TokenRole::Admin => format!(
            "a certificate of the client {name:?}, not for a member: use it with `kvorum app add NAME --token TOKEN`, or \
             create one with `kvorum token create --role member`"
        ),
        TokenRole::Voter | TokenRole::Learner | TokenRole::Arbiter if for_client || is_rejoin => {
            "a member, not for a client or a rejoin: use it with `kvorum join TOKEN` and the member's settings; create \
             other tokens with `kvorum app add NAME --remote` or `kvorum token create --role rejoin --member ID`"
                .into()
        }
        TokenRole::Rejoin if !is_rejoin => {
            "an existing member: use it with `kvorum member rejoin TOKEN` on its host, or create one with `kvorum token \
             create` for a new host"
                .into()
        }
        _ => return Ok(()),
    };
    let text = format!("wrong role: this token is for {purpose}");
    Err(rejected(JoinErrorCode::TokenRole, text))
}

/// Rejects a duplicate member name before the token is redeemed. The token's name overrides the requested one.
fn check_name(
    members: &[pb::Member],
    token: &JoinToken,
    requested: &str,
    own: MemberId,
) -> Result<(), CaRequestError> {
    let (name, remedy) = match token.name.as_str() {
        "" => (requested, "repeat this command with another --name"),
        name => (name, "create a token with another --name"),
    };
    let mut members = members.iter();
    match members.find(|member| !name.is_empty() && member.name == name && member.id != own.0) {
        Some(owner) => Err(rejected(
            JoinErrorCode::Member,
            format!(
                "the name {name:?} already belongs to member {:x}: if that member no longer exists, run `kvorum member remove \
                 {:x}` on another member first; otherwise {remedy}; the token stays valid",
                owner.id, owner.id
            ),
        )),
        None => Ok(()),
    }
}

/// Adds the joining member as a learner, unless an earlier attempt already did. A voter or arbiter is promoted once
/// it has caught up. Returns all members.
async fn add_member(
    handle: &MemberHandle,
    id: MemberId,
    requested_urls: &[String],
    role: Role,
) -> Result<Vec<pb::Member>, MembershipError> {
    handle.read_barrier().await?;
    let urls = handle.cluster().checked_urls(requested_urls, Some(id))?;
    let members = handle.members();
    let caller = AuthInfo::internal();
    match members.iter().find(|member| member.id == id.0) {
        None => {
            let add = member_op::Op::AddLearner(NewMember {
                id: id.0,
                peer_urls: urls,
                promote: role != Role::Learner,
                arbiter: role == Role::Arbiter,
            });
            let add = MemberOp { op: Some(add) };
            Ok(handle.cluster().change(&caller, vec![add]).await?)
        }
        Some(own) if peer_urls(&own.peer_urls).as_ref() == Ok(&urls) => Ok(members),
        // An earlier attempt had other peer URLs.
        Some(_) => handle.cluster().member_update(&caller, id, &urls).await,
    }
}

/// Turns a membership error into one that names the conflicting or unreachable member and the fix. A peer URL conflicts
/// if the host's data directory was wiped after it joined, or if two hosts share an address.
fn describe_conflict(
    handle: &MemberHandle,
    peer_urls: &[String],
    error: MembershipError,
) -> CaRequestError {
    let members = handle.members();
    let error = match error {
        MembershipError::Rejected(error) => error,
        error @ MembershipError::Url { .. } => return CaRequestError::Field(error.to_string()),
    };
    let text = match error {
        Error::PeerUrlExists => describe_owner(&members, peer_urls),
        Error::Unhealthy => {
            let unreachable = handle.cluster().unreachable_members();
            let unreachable = members
                .iter()
                .find(|member| unreachable.contains(&MemberId(member.id)));
            Some(match unreachable {
                Some(member) => format!(
                    "member {} is unreachable: restart it, or remove it with `kvorum member remove {:x}`",
                    member.name, member.id
                ),
                None => "a member connected only seconds ago".to_owned(),
            })
        }
        _ => None,
    };

    let error = CaRequestError::Rejected(error);
    match text {
        Some(text) => rejected(reason(&error), text),
        None => error,
    }
}

fn describe_owner(members: &[pb::Member], peer_urls: &[String]) -> Option<String> {
    let owner_of = |url: &String| members.iter().find(|member| member.peer_urls.contains(url));
    let (url, member) = peer_urls
        .iter()
        .find_map(|url| Some((url, owner_of(url)?)))?;
    let id = member.id;
    Some(format!(
        "{url} is the address of member {id:x}: if that member ran on this host before its data directory was wiped, run \
         `kvorum member remove {id:x}` on another member, then repeat this command; the token stays valid for this \
         directory until it expires"
    ))
}

/// Signs a member certificate, or a client certificate if the token is for a user.
async fn sign(
    handle: &MemberHandle,
    incoming: &IncomingJoin,
    token: &JoinToken,
    origin: ClientKey,
    id: MemberId,
    members: Vec<pb::Member>,
) -> Result<JoinAccepted, CaRequestError> {
    // The state includes the redemption of the token.
    let keys = handle.ca().keys().await?;
    let ca_state = handle.ca().state();
    let request = &incoming.request;
    let csr_der = &request.csr_der;
    let accepted = JoinAccepted {
        name: token.name.clone(),
        ..accepted_by(handle)
    };

    let kind = match token.role() {
        TokenRole::Client => Some(CertificateKind::Client),
        TokenRole::Admin => Some(CertificateKind::Admin),
        _ => None,
    };
    if let Some(kind) = kind {
        let key = ClientKey {
            kind: kind.into(),
            user: token.name.clone(),
            issued_by: Some(IssuedBy::Token(token.id.clone())),
            renewal: KeyRenewal::Timer.into(),
            ..origin
        };

        let order = ClientCertificateOrder {
            csr_der: csr_der.clone(),
            lifetime_s: default_lifetime_s(&key, keys.lifetimes),
            key,
            renews: Bytes::new(),
        };
        let signed = handle.ca().issue_to_client(&keys, &ca_state, order);
        return Ok(JoinAccepted {
            chain_der: to_bytes(&signed.await?.certificates),
            members,
            ..accepted
        });
    }

    let own = members
        .iter()
        .find(|member| member.id == id.0)
        .ok_or(Error::MemberNotFound)?;

    // Names come from the token and the member list, never from the signing request.
    let names = [&token.name, &own.name, &request.name];
    let name = names
        .into_iter()
        .find(|name| !name.is_empty())
        .cloned()
        .unwrap_or_default();
    let chain_der = handle.ca().sign_member(csr_der, own, &name).await?;

    if token.role() == TokenRole::Rejoin {
        // Peers reject a member for as long as its last reported certificate is revoked.
        let chain = CertificateChain::new(chain_der.iter().map(der).collect())?;
        let status = MemberCaStatus {
            member_id: id.0,
            bundle_version: ca_state.bundle_version(),
            root: ca_state.issuer().map_or(0, |issuer| issuer.root),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after.unix_s(),
            key_sha256: key_digest(&chain),
            ..MemberCaStatus::default()
        };
        handle
            .ca()
            .propose_ca_change(Op::MemberStatus(status))
            .await?;
    }

    let issued = TokenRedeemed {
        id: token.id.clone(),
        member_id: id.0,
    };
    handle
        .ca()
        .propose_ca_change(Op::TokenRedeemed(issued))
        .await?;

    Ok(JoinAccepted {
        chain_der,
        member_id: id.0,
        members,
        name,
        stays_learner: token.role() == TokenRole::Learner,
        is_arbiter: token.role() == TokenRole::Arbiter,
        ..accepted
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_conflict_names_owner_and_fix() {
        let member = |id, url: &str| pb::Member {
            id,
            peer_urls: vec!["https://x:1".to_owned(), url.to_owned()],
            ..pb::Member::default()
        };
        let members = [member(10, "https://a:2380"), member(255, "https://b:2380")];
        let describe =
            |url: &str| describe_owner(&members, &["https://c:1".to_owned(), url.to_owned()]);
        let text = describe("https://b:2380").expect("is taken");

        for part in [
            "https://b:2380",
            "`kvorum member remove ff`",
            "repeat",
            "token stays valid",
        ] {
            assert!(text.contains(part), "{text}");
        }

        assert_eq!(describe("https://d:2380"), None);
    }
}
