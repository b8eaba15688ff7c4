//! A member's responses to the hosts that have its bootstrap secret.

use kvorum_core::ca::CaError;
use kvorum_core::formation::{DeclaredHost, HostState, plan_admission};
use kvorum_core::{Error, MemberId};
use kvorum_member::MemberHandle;
use kvorum_peer::IncomingFormation;
use kvorum_pki::csr;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::formation_response::Result as FormationResult;
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::{
    FormationRequest, HostAdmission, JoinAccepted, JoinErrorCode, JoinFailure, JoinResponse,
    MemberHost,
};
use kvorum_types::shell_quote;

use super::own_state::OwnState;
use super::waiting_host::query;
use crate::handle::{CaHandle, MemberCa as _};
use crate::join::rejection::{reason, rejected};
use crate::join::server::{accepted_by, new_member_id};
use crate::key_store::CaRequestError;

/// Maximum length of an unlisted name in a message.
const NAME_CHARS_MAX: usize = 64;

/// Reports that this host has a cluster, which needs no quorum, or admits the sender to it.
pub(crate) async fn respond(own: OwnState, incoming: IncomingFormation) {
    let handle = &own.handle;
    if incoming.request.csr_der.is_empty() {
        let sender = MemberId(incoming.request.member_id);
        let has_removed_sender = handle.cluster().is_removed(sender);
        let state = MemberHost {
            has_removed_sender,
            ..own.get()
        };
        return incoming.respond(FormationResult::Member(state));
    }

    let remote = incoming.from;
    let result = match admit(handle, &incoming).await {
        Ok(accepted) => {
            tracing::info!(%remote, name = accepted.name, "admitted a declared host");
            JoinResult::Accepted(accepted)
        }
        Err(error) => {
            let text = error.to_string();
            if handle
                .transport()
                .should_log(format!("{} {text}", remote.ip()))
            {
                // The host retries. If that lasts, it and the health checks warn.
                if reason(&error) == JoinErrorCode::Unavailable {
                    tracing::info!(%remote, reason = text, "deferred a declared host");
                } else {
                    tracing::warn!(%remote, reason = text, "rejected a declared host");
                }
            }
            JoinResult::Rejected(JoinFailure {
                reason: reason(&error).into(),
                text,
            })
        }
    };
    incoming.respond(FormationResult::Join(JoinResponse {
        result: Some(result),
    }));
}

async fn admit(
    handle: &MemberHandle,
    incoming: &IncomingFormation,
) -> Result<JoinAccepted, CaRequestError> {
    // Address and role come from this member's list, never from the request.
    let request = &incoming.request;
    let Some(host) = incoming.options.hosts.get(&request.name) else {
        let name: String = request.name.chars().take(NAME_CHARS_MAX).collect();
        let text = format!(
            "{name:?} is not in the members' list: add it to members on their hosts, and reload them"
        );
        return Err(rejected(JoinErrorCode::Member, text));
    };
    let id = new_member_id(&csr::key_sha256(&request.csr_der)?);

    // A member that cannot sign yet must not change the membership.
    let keys = handle.ca().keys().await?;
    let can_sign = keys.issuer(&handle.ca().state()).is_ok();
    if !can_sign {
        return Err(rejected(
            JoinErrorCode::Unavailable,
            "it has not caught up with its cluster".into(),
        ));
    }

    let applied_index = add(handle, incoming, host, id).await?;

    let members = handle.members();
    let own = members
        .iter()
        .find(|member| member.id == id.0)
        .ok_or(Error::MemberNotFound)?;
    Ok(JoinAccepted {
        chain_der: handle
            .ca()
            .sign_member(&request.csr_der, own, &host.name)
            .await?,
        member_id: id.0,
        members,
        name: host.name.clone(),
        is_arbiter: host.is_arbiter,
        applied_index,
        ..accepted_by(handle)
    })
}

/// Adds the host as a learner. Returns an index that includes all writes that were committed before its request.
async fn add(
    handle: &MemberHandle,
    incoming: &IncomingFormation,
    host: &DeclaredHost,
    id: MemberId,
) -> Result<u64, CaRequestError> {
    let explain = |error| explain(handle, host, error);
    if handle.leader() == 0 {
        return Err(explain(Error::NoLeader));
    }

    let admission = HostAdmission {
        name: host.name.clone(),
        secret_id: incoming
            .options
            .secret_id()
            .expect("the host has proven this secret")
            .to_vec()
            .into(),
        from: incoming.from.ip().to_string(),
        unix_ms: handle.time().now.whole_second().unix_ms(),
    };
    // The state machine checks again. This covers a retry, and keeps a barred host from filling the log.
    let ca_state = handle.ca().latest_state().await.map_err(explain)?;
    ca_state
        .check_admission(&admission)
        .map_err(|error| explain(error.into()))?;
    let applied_index = handle.status().applied;

    let delay_ms = ca_state.replacement_delay_ms(&host.name, admission.unix_ms);
    let Some(change) = plan_admission(&handle.cluster().member_table(), host, id, admission) else {
        return Ok(applied_index);
    };
    if delay_ms > 0 {
        let name = shell_quote(&host.name);
        let text = format!(
            "{name} was replaced repeatedly, so its next replacement is delayed by up to an hour; check its disk, or run \
             `kvorum member admit {name}` on a member to end the delay"
        );
        return Err(rejected(JoinErrorCode::Unavailable, text));
    }
    check_address(handle, host, incoming.request.instance).await?;

    handle
        .cluster()
        .request_change(change)
        .await
        .map_err(explain)?;
    handle.read_barrier().await.map_err(explain)?;
    Ok(applied_index)
}

/// Checks that the listed address leads to the applicant. Otherwise a spare would evict a member that is restarting, and
/// could never get a vote.
async fn check_address(
    handle: &MemberHandle,
    host: &DeclaredHost,
    instance: u64,
) -> Result<(), CaRequestError> {
    let request = FormationRequest {
        name: handle.identity().name.clone(),
        ..FormationRequest::default()
    };
    let address = host.address();
    let state = query(handle.transport(), request, host).await;

    // No check reports this, and the applicant may have stolen the secret.
    let is_taken = matches!(state, HostState::Member(_));
    if is_taken
        && handle
            .transport()
            .should_log(format!("second {}", host.name))
    {
        tracing::warn!(
            name = host.name,
            "a second host with this name requests to join"
        );
    }

    let text = match state {
        HostState::Empty(found) if found.instance == instance => return Ok(()),
        HostState::Empty(_) | HostState::Member(_) | HostState::OtherSecret => {
            format!(
                "another host responds at {address}, the address of {}; stop one of the two",
                host.name
            )
        }
        HostState::Unknown(reason) => format!(
            "it cannot connect back to {address}: {reason}; check that this host has that address, and that its firewall allows that port"
        ),
    };
    Err(rejected(JoinErrorCode::Unavailable, text))
}

/// Adds the recommended action to the error of an admission.
fn explain(handle: &MemberHandle, host: &DeclaredHost, error: Error) -> CaRequestError {
    let name = shell_quote(&host.name);
    let unreachable = handle.cluster().unreachable_members();
    let mut connected = handle.members();
    connected.retain(|member| !unreachable.contains(&MemberId(member.id)));

    let text = match error {
        Error::Ca(CaError::NameBarred) => {
            format!("an administrator has removed {name}; to let it join again, run `kvorum member admit {name}` on a member")
        }
        Error::Unhealthy if connected.iter().any(|member| member.name == host.name) => {
            format!("a member named {name} is still connected; stop it, or give this host another name")
        }
        Error::Unhealthy | Error::NotEnoughStarted => "too few members have been connected for five seconds".to_owned(),
        Error::PeerUrlExists => format!(
            "a member with another name has the address {}; list this host as THAT_NAME={}, or remove that member",
            host.address(),
            host.host
        ),
        Error::NoLeader | Error::Timeout => {
            "its cluster has no quorum; start the other members, or if they are lost, run `kvorum recover plan` there".to_owned()
        }
        _ => return error.into(),
    };
    rejected(reason(&error.into()), text)
}

impl CaHandle<'_> {
    /// Lets the declared host `name` join again after its removal, or at once after repeated replacements.
    pub async fn admit_host(self, name: &str) -> Result<(), CaRequestError> {
        let formation = self.handle.transport().formation();
        let is_listed = formation.is_some_and(|options| options.hosts.get(name).is_some());
        if !is_listed && !self.latest_state().await?.is_barred(name) {
            return Err(CaRequestError::Field(format!(
                "{name:?} was never removed, and is not in the members setting: check the name"
            )));
        }

        self.propose_ca_change(Op::HostAdmit(name.to_owned()))
            .await?;
        Ok(())
    }

    /// Returns `true` if `members` is set, so that empty hosts join by themselves.
    #[must_use]
    pub fn is_declared(self) -> bool {
        self.handle.transport().formation().is_some()
    }

    /// Returns `true` if this member has a bootstrap secret that a lockout has disabled.
    #[must_use]
    pub fn has_disabled_secret(self) -> bool {
        let formation = self.handle.transport().formation();
        formation
            .and_then(|options| options.secret_id())
            .is_some_and(|id| self.state().is_secret_disabled(&id))
    }
}
