//! Server side of joining by token. The token is redeemed through the log before anything is signed.

use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CaError, CaState, TOKEN_LIFETIME_MAX_S};
use kvorum_core::command_result::CommandResult;
use kvorum_core::membership::peer_urls;
use kvorum_core::{Error, MemberId};
use kvorum_pki::{CertificateChain, csr};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    AuditEvent, CertificateEntry, CertificateKind, JoinAccepted, JoinErrorCode, JoinFailure,
    JoinRequest, JoinToken, MemberCaStatus, MemberOp, NewMember, Renewal, TokenRedeem,
    TokenRedeemed, TokenRole, ca_op::Op, join_response::Result as Joined, member_op,
};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::issue::ClientCertificateOrder;
use super::options::seconds;
use super::validate;
use crate::cluster::identity::first_eight;
use crate::cluster::membership::MembershipError;
use crate::handle::MemberHandle;
use crate::peer::JoinAsk;
use crate::runtime::ca_key_store::{CaRequestError, der, to_bytes};

/// Longest name of a member, bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of peer URLs of a member.
const URLS_MAX: usize = 16;

fn rejected(reason: JoinErrorCode, text: String) -> CaRequestError {
    CaRequestError::Join(reason, text)
}

/// Returns what the joining machine can do about an error.
fn reason(error: &CaRequestError) -> JoinErrorCode {
    match error {
        CaRequestError::Join(reason, _) => *reason,
        CaRequestError::Refused(Error::Ca(CaError::TokenUnknown)) => JoinErrorCode::TokenUnknown,
        CaRequestError::Refused(Error::Ca(CaError::TokenExpired)) => JoinErrorCode::TokenExpired,
        CaRequestError::Refused(Error::Ca(CaError::TokenUsed)) => JoinErrorCode::TokenUsed,
        CaRequestError::Refused(Error::Ca(CaError::TokenRole)) => JoinErrorCode::TokenRole,
        CaRequestError::Refused(Error::Ca(CaError::NotInitialized | CaError::VersionMismatch)) => {
            JoinErrorCode::Later
        }
        CaRequestError::Refused(error) if error.is_temporary() => JoinErrorCode::Later,
        _ => JoinErrorCode::Member,
    }
}

/// Handles one join request.
pub(super) async fn answer(handle: MemberHandle, ask: JoinAsk) {
    if ask.request.renewal() != Renewal::None {
        return answer_renewal(&handle, ask).await;
    }

    let remote = ask.from.address;
    let joined = join(&handle, &ask.request, ask.from.is_client_port).await;
    let trust = handle.ca_state();
    let token = trust.tokens.get(&ask.request.token_id);

    // Unknown ids may be anything.
    let id = token.map_or("none", |token| &token.id);
    let event = |what: &str, result: &str, detail| AuditEvent {
        who: format!("token {id}"),
        from: remote.ip().to_canonical().to_string(),
        what: what.to_owned(),
        result: result.to_owned(),
        detail,
        ..AuditEvent::default()
    };
    let (result, event) = match joined {
        Ok(granted) => {
            let name = &granted.name;
            let (what, whom) = match granted.member_id {
                0 => (
                    "certificate issued by a token",
                    format!("for client {name}"),
                ),
                id => (
                    "member let in by a token",
                    format!("member {id:x} ({name})"),
                ),
            };
            tracing::info!(%remote, token = id, whom, "{what}");
            (Joined::Granted(granted), Some(event(what, "ok", whom)))
        }
        Err(error) => {
            let reason = reason(&error);
            let text = error.to_string();

            // Anybody can send requests without a valid token, as many as they like.
            let has_secret =
                token.is_some_and(|token| check_secret(token, &ask.request.secret).is_ok());
            let complaint = format!("{} {id} {text}", remote.ip());
            if has_secret || handle.shared.peers.should_log(complaint) {
                tracing::warn!(%remote, token = id, reason = text, "rejected a join request");
            }

            // Two machines know the secret, so the token may have been stolen.
            let event = (reason == JoinErrorCode::TokenUsed).then(|| {
                let detail = describe_second_use(token.map_or(0, |token| token.member_id));
                event("join token used a second time", "refused", detail)
            });
            let reason = reason.into();
            (Joined::Refused(JoinFailure { reason, text }), event)
        }
    };
    ask.answer(result);
    if let Some(event) = event {
        record(&handle, event).await;
    }
}

/// Handles the request of a client to renew the certificate of its connection.
async fn answer_renewal(handle: &MemberHandle, ask: JoinAsk) {
    let remote = ask.from.address;
    match renew(handle, &ask).await {
        Ok(granted) => {
            if !granted.chain_der.is_empty() {
                tracing::info!(%remote, user = granted.name, "renewed a client certificate");
            }
            ask.answer(Joined::Granted(granted));
        }
        Err(error) => {
            let reason = reason(&error).into();
            let text = error.to_string();
            if handle
                .shared
                .peers
                .should_log(format!("{} {text}", remote.ip()))
            {
                tracing::warn!(%remote, reason = text, "rejected a certificate renewal");
            }

            ask.answer(Joined::Refused(JoinFailure { reason, text }));
        }
    }
}

async fn renew(handle: &MemberHandle, ask: &JoinAsk) -> Result<JoinAccepted, CaRequestError> {
    let serial = ask.from.certificate.as_ref().ok_or(CaError::Malformed)?;
    let (keys, trust) = handle.ca().await?;
    let time = handle.time();
    let old = trust.renewable(
        &serial.as_bytes().to_vec().into(),
        time.now_s(),
        time.settled_s(),
    )?;

    let mut chain_der = Vec::new();
    if ask.request.renewal() == Renewal::Now || trust.is_due_for_renewal(old, time.now_s()) {
        let order = ClientCertificateOrder::renewal(old, ask.request.csr_der.clone());
        chain_der = to_bytes(
            &handle
                .issue_to_client(&keys, &trust, order)
                .await?
                .certificates,
        );
    }

    Ok(JoinAccepted {
        chain_der,
        bundle_der: trust.roots.values().map(|root| root.der.clone()).collect(),
        domain: keys.domain.0.to_vec().into(),
        name: old.subject.clone(),
        members: handle.members(),
        ..JoinAccepted::default()
    })
}

fn describe_second_use(first_member: u64) -> String {
    let by = match first_member {
        0 => String::new(),
        id => format!(" If member {id:x} is not the machine that you expected, remove it."),
    };
    format!("with another key than the first time: was it stolen?{by}")
}

/// Records the result of a join request in the audit log. A repeated result is recorded only once.
async fn record(handle: &MemberHandle, event: AuditEvent) {
    let is_same = |known: &AuditEvent| known.who == event.who && known.what == event.what;
    if handle.console().events(u64::MAX).any(is_same) {
        return;
    }
    let what = event.what.clone();
    if let Err(error) = handle.audit(event).await {
        tracing::warn!(%error, what, "an event could not be recorded");
    }
}

async fn join(
    handle: &MemberHandle,
    request: &JoinRequest,
    is_client_port: bool,
) -> Result<JoinAccepted, CaRequestError> {
    if request.name.len() > NAME_BYTES_MAX || request.peer_urls.len() > URLS_MAX {
        return Err(CaError::Malformed.into());
    }

    if !request.name.is_empty() {
        kvorum_pki::check_subject_name(&request.name)?;
    }

    let (_, trust) = handle.ca().await?;
    let token = trust.tokens.get(&request.token_id);
    let token = token.ok_or(CaError::TokenUnknown)?;
    check_secret(token, &request.secret)?;
    check_role(&trust, token, request)?;

    if is_client_port && !matches!(token.role(), TokenRole::Client | TokenRole::Admin) {
        return Err(rejected(
            JoinErrorCode::TokenRole,
            "members join on the peer port".into(),
        ));
    }

    // A clock that was ahead has dated it.
    if token.created_unix_s > handle.time().now_s() + TOKEN_LIFETIME_MAX_S {
        return Err(CaError::TokenExpired.into());
    }

    let key_sha256 = csr::key_sha256(&request.csr_der)?;
    // A retry with the same key gets the same id. The id 0 means "no member".
    let id = Sha256::new_with_prefix(b"kvorum member ").chain_update(key_sha256);
    let id = MemberId(first_eight(&id.finalize()).max(1));
    if matches!(token.role(), TokenRole::Voter | TokenRole::Learner) {
        check_name(&handle.members(), token, &request.name, id)?;
    }

    let redeem = Op::TokenRedeem(TokenRedeem {
        id: request.token_id.clone(),
        key_sha256: key_sha256.to_vec().into(),
        role: request.role,
    });
    let CommandResult::TokenRedeemed(token) = handle.trust_change(redeem).await? else {
        return Err(Error::Stopped.into());
    };

    check_not_revoked(&handle.ca_state(), &token)?;
    match token.role() {
        role @ (TokenRole::Voter | TokenRole::Learner) => {
            let votes = role == TokenRole::Voter;
            let joined = add_member(handle, id, &request.peer_urls, votes).await;
            let members = joined.map_err(|e| describe_conflict(handle, &request.peer_urls, e))?;
            sign(handle, request, &token, id, members).await
        }
        // For a client, there is no member with the id.
        _ => {
            sign(
                handle,
                request,
                &token,
                MemberId(token.member_id),
                handle.members(),
            )
            .await
        }
    }
}

/// Checks the secret, in constant time. A wrong one does not use up the token.
fn check_secret(token: &JoinToken, secret: &[u8]) -> Result<(), CaRequestError> {
    if Sha256::digest(secret)[..]
        .ct_eq(&token.secret_sha256)
        .into()
    {
        Ok(())
    } else {
        Err(rejected(
            JoinErrorCode::Secret,
            "the secret of the token is wrong: copy the whole line again, or create another token with `kvorum token \
             create`"
                .into(),
        ))
    }
}

/// Rejects a request that does not match the token's role, with the command that the token is valid for.
fn check_role(
    trust: &CaState,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<(), CaRequestError> {
    let for_client = matches!(request.role(), TokenRole::Client | TokenRole::Admin);
    let is_rejoin = request.role() == TokenRole::Rejoin;
    let name = &token.name;
    let wanted = &request.name;
    let purpose = match token.role() {
        TokenRole::Client | TokenRole::Admin if for_client => {
            validate::user(trust, name)?;
            if wanted.is_empty() || wanted == name {
                return Ok(());
            }
            format!("the user {name:?}, not for {wanted:?}")
        }
        TokenRole::Client | TokenRole::Admin => format!(
            "a certificate of the client {name:?}, not for a member: use it with `kvorum join TOKEN --out-dir DIR`, or \
             create one with `kvorum token create --role member`"
        ),
        TokenRole::Voter | TokenRole::Learner if for_client || is_rejoin => {
            "a member, not for a client, and for a new machine: use it with `kvorum join TOKEN` and the settings of the \
             member; `kvorum token create --role client --name USER` and `--role rejoin --member ID` create others"
                .into()
        }
        TokenRole::Rejoin if !is_rejoin => {
            "an existing member: use it with `kvorum rejoin TOKEN` on its machine, or create one with `kvorum token \
             create` for a new machine"
                .into()
        }
        _ => return Ok(()),
    };
    let text = format!("wrong role: this token is for {purpose}");
    Err(rejected(JoinErrorCode::TokenRole, text))
}

/// Returns `issued_by` of the client certificates for this token.
fn issuer_name(token: &JoinToken) -> String {
    format!("token {}", token.id)
}

/// Rejects the repeated request of a client whose certificate was revoked: its key would get a new one.
fn check_not_revoked(trust: &CaState, token: &JoinToken) -> Result<(), CaRequestError> {
    let issuer = issuer_name(token);
    let mut issued = trust
        .certificates
        .values()
        .filter(|c| c.issued_by == issuer);
    if issued.any(|certificate| trust.is_serial_revoked(&certificate.serial)) {
        Err(rejected(
            JoinErrorCode::TokenUnknown,
            "the certificate for this token was revoked: create another token with `kvorum token create`".into(),
        ))
    } else {
        Ok(())
    }
}

/// Rejects a name that another member has, before the token is redeemed. A name in the token goes before the wanted one.
fn check_name(
    members: &[pb::Member],
    token: &JoinToken,
    wanted: &str,
    own: MemberId,
) -> Result<(), CaRequestError> {
    let (name, remedy) = match token.name.as_str() {
        "" => (wanted, "repeat this command with another --name"),
        name => (name, "create a token with another --name"),
    };
    let mut members = members.iter();
    match members.find(|m| !name.is_empty() && m.name == name && m.id != own.0) {
        Some(owner) => Err(rejected(
            JoinErrorCode::Member,
            format!(
                "the name {name:?} belongs to member {:x} already: if that one is gone, run `kvorum member remove {:x}` on \
                 another member first, or else {remedy}; the token stays valid",
                owner.id, owner.id
            ),
        )),
        None => Ok(()),
    }
}

/// Adds a member for its own join request, or finds it if it was added before. With `votes` it becomes a voter once it
/// has caught up. Returns all members.
async fn add_member(
    handle: &MemberHandle,
    id: MemberId,
    wanted_urls: &[String],
    votes: bool,
) -> Result<Vec<pb::Member>, MembershipError> {
    handle.read_barrier().await?;
    let urls = handle.checked_urls(wanted_urls, Some(id))?;
    let members = handle.members();
    let caller = AuthInfo::internal();
    match members.iter().find(|m| m.id == id.0) {
        None => {
            let add = member_op::Op::AddLearner(NewMember {
                id: id.0,
                peer_urls: urls,
                promote: votes,
            });
            let add = MemberOp { op: Some(add) };
            Ok(handle.change(&caller, vec![add]).await?)
        }
        Some(own) if peer_urls(&own.peer_ur_ls).as_ref() == Ok(&urls) => Ok(members),
        // An earlier attempt had other peer URLs.
        Some(_) => handle.member_update(&caller, id, &urls).await,
    }
}

/// Names the member that has the peer URL or does not answer, with the remedy. The machine's data directory may have been
/// emptied after it had joined, or two machines have the same address.
fn describe_conflict(
    handle: &MemberHandle,
    peer_urls: &[String],
    error: MembershipError,
) -> CaRequestError {
    let members = handle.members();
    let error = match error {
        MembershipError::Refused(error) => error,
        error @ MembershipError::Url { .. } => return CaRequestError::Field(error.to_string()),
    };
    let text = match error {
        Error::PeerUrlExists => describe_owner(&members, peer_urls),
        Error::Unhealthy => {
            let silent = handle.unreachable_members();
            let silent = members.iter().find(|m| silent.contains(&MemberId(m.id)));
            Some(match silent {
                Some(m) => format!(
                    "member {} does not answer: start it again, or remove it with `kvorum member remove {:x}`",
                    m.name, m.id
                ),
                None => "one of its members has connected only seconds ago".to_owned(),
            })
        }
        _ => None,
    };

    let error = CaRequestError::Refused(error);
    match text {
        Some(text) => rejected(reason(&error), text),
        None => error,
    }
}

fn describe_owner(members: &[pb::Member], peer_urls: &[String]) -> Option<String> {
    let of = |url: &String| members.iter().find(|m| m.peer_ur_ls.contains(url));
    let (url, member) = peer_urls.iter().find_map(|url| Some((url, of(url)?)))?;
    let id = member.id;
    Some(format!(
        "{url} is the address of member {id:x}: if that was this machine before its directory was emptied, run `kvorum \
         member remove {id:x}` on a member, then repeat this command: its token stays valid for this directory until \
         it expires"
    ))
}

/// Signs the certificate of a member or, for a token of a user, of a client.
async fn sign(
    handle: &MemberHandle,
    request: &JoinRequest,
    token: &JoinToken,
    id: MemberId,
    members: Vec<pb::Member>,
) -> Result<JoinAccepted, CaRequestError> {
    // The state includes the redemption of the token.
    let keys = handle.ca_keys().await?;
    let trust = handle.ca_state();
    let csr_der = &request.csr_der;
    let accepted = JoinAccepted {
        bundle_der: trust.roots.values().map(|root| root.der.clone()).collect(),
        domain: keys.domain.0.to_vec().into(),
        cluster_id: handle.identity().cluster_id.0,
        name: token.name.clone(),
        ..JoinAccepted::default()
    };

    let kind = match token.role() {
        TokenRole::Client => Some(CertificateKind::Client),
        TokenRole::Admin => Some(CertificateKind::Admin),
        _ => None,
    };
    if let Some(kind) = kind {
        let entry = CertificateEntry {
            kind: kind.into(),
            subject: token.name.clone(),
            issued_by: issuer_name(token),
            ..CertificateEntry::default()
        };

        let order = ClientCertificateOrder {
            csr_der: csr_der.clone(),
            lifetime_s: seconds(keys.lives.client),
            entry,
        };
        let signed = handle.issue_to_client(&keys, &trust, order);
        return Ok(JoinAccepted {
            chain_der: to_bytes(&signed.await?.certificates),
            members,
            ..accepted
        });
    }

    let own = members.iter().find(|m| m.id == id.0);
    let own = own.ok_or(Error::MemberNotFound)?;

    // Names come from the token and the member list, never from the signing request.
    let names = [&token.name, &own.name, &request.name];
    let name = names.into_iter().find(|name| !name.is_empty());
    let name = name.cloned().unwrap_or_default();
    let chain_der = handle.sign_member(csr_der, own, &name).await?;

    if token.role() == TokenRole::Rejoin {
        // Peers reject a member for as long as its last reported certificate is revoked.
        let chain = CertificateChain::new(chain_der.iter().map(der).collect())?;
        let status = MemberCaStatus {
            member_id: id.0,
            bundle: trust.bundle_version(),
            root: trust.issuer().map_or(0, |issuer| issuer.root),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after_unix,
        };
        handle.trust_change(Op::Ack(status)).await?;
    }

    let issued = TokenRedeemed {
        id: token.id.clone(),
        member_id: id.0,
    };
    handle.trust_change(Op::TokenIssued(issued)).await?;

    Ok(JoinAccepted {
        chain_der,
        seal_key: keys.seal_key.as_bytes().to_vec().into(),
        member_id: id.0,
        members,
        name,
        stays_learner: token.role() == TokenRole::Learner,
        ..accepted
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_of_an_address_is_named_with_the_way_out() {
        let member = |id, url: &str| pb::Member {
            id,
            peer_ur_ls: vec!["https://x:1".to_owned(), url.to_owned()],
            ..pb::Member::default()
        };
        let members = [member(10, "https://a:2380"), member(255, "https://b:2380")];
        let asked =
            |url: &str| describe_owner(&members, &["https://c:1".to_owned(), url.to_owned()]);
        let text = asked("https://b:2380").expect("is taken");

        for part in [
            "https://b:2380",
            "`kvorum member remove ff`",
            "repeat",
            "token stays valid",
        ] {
            assert!(text.contains(part), "{text}");
        }

        assert_eq!(asked("https://d:2380"), None);
    }
}
