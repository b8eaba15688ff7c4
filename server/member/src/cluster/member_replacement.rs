//! Replacement requests of members that have lost their files: the member is replaced by itself under a new id.

use std::sync::{Arc, OnceLock};

use kvorum_core::MemberId;
use kvorum_core::auth::AuthInfo;
use kvorum_proto::kvorumpb::{
    PeerRedirect, PeerReplaceRequest, PeerReplaceResponse, peer_request::Ask, peer_response::Told,
};

use crate::cluster::membership::{MembershipError, Replacement};
use crate::handle::MemberHandle;
use crate::kv::watch_service::WatchService;
use crate::peer::PeerAsk;
use crate::runtime::replica_channel::ReplicaChannel;
use crate::runtime::state::MemberState;

/// Attempt numbers up to this value may be timestamps.
const ATTEMPT_GUESSED_MAX: u64 = 1 << 36;

/// Channel to the replica for replacement requests, opened for the first one. It is no `MemberHandle`, which would
/// keep the member alive.
#[derive(Debug, Default)]
pub(crate) struct ReplacementHandle(OnceLock<(Arc<ReplicaChannel>, Arc<WatchService>)>);

impl ReplacementHandle {
    /// Returns a handle, opened at the first call. Must be called on a runtime.
    fn handle(&self, shared: &Arc<MemberState>) -> Option<MemberHandle> {
        if self.0.get().is_none() {
            let handle = MemberHandle::new(shared.clone(), shared.open_port()?);
            let ends = (handle.port.clone(), handle.watching.clone());
            // All requests are on the same thread.
            if self.0.set(ends).is_ok() {
                tokio::spawn(handle.run());
            }
        }

        let (port, watching) = self.0.get()?;
        Some(MemberHandle {
            shared: shared.clone(),
            port: port.clone(),
            watching: watching.clone(),
        })
    }
}

/// Answers a replacement request.
pub(crate) fn answer(shared: &Arc<MemberState>, replacements: &ReplacementHandle, ask: PeerAsk) {
    let (Some(Ask::Replace(request)), Some(handle)) =
        (ask.request.ask.clone(), replacements.handle(shared))
    else {
        return ask.answer(Told::Refused("the member cannot handle the request".into()));
    };

    // A member may only replace itself. The requesting peer may have been removed since.
    if ask.from != Some(MemberId(request.old_member)) {
        return ask.answer(Told::Refused("a member can only replace itself".into()));
    }

    tokio::spawn(async move {
        let told = replace(&handle, &request, ask.certified).await;
        ask.answer(told.unwrap_or_else(Told::Refused));
    });
}

async fn replace(
    handle: &MemberHandle,
    request: &PeerReplaceRequest,
    is_certified: bool,
) -> Result<Told, String> {
    // Certificates are issued only to peers that are authenticated by one.
    let signs = is_certified && !request.csr_der.is_empty();

    // The number must be unpredictable. For replacements by an operator it is a timestamp, which others could guess.
    if signs && request.attempt <= ATTEMPT_GUESSED_MAX {
        return Err("a request for a certificate needs a random attempt number".into());
    }

    let old = MemberId(request.old_member);
    let name = &request.name;
    tracing::info!(
        old = format!("{:x}", old.0),
        name,
        "a member requests its replacement"
    );

    let wish = Replacement {
        old,
        peer_urls: request.peer_urls.clone(),
        attempt: request.attempt,
    };
    let added = match handle.member_replace(&AuthInfo::internal(), wish).await {
        Ok(added) => added,
        // The peer retries.
        Err(MembershipError::Refused(error)) if error.is_temporary() => {
            return Ok(Told::Redirect(PeerRedirect::default()));
        }
        Err(refused) => return Err(refused.to_string()),
    };

    let chain_der = match signs {
        false => Vec::new(),
        // A member that has started has its certificate, so this request comes from elsewhere.
        true if !added.member.name.is_empty() => {
            return Err("the replacement has started already".into());
        }
        true => {
            let signed = handle.sign_member(&request.csr_der, &added.member, name);
            signed.await.map_err(|error| error.to_string())?
        }
    };

    Ok(Told::Replace(PeerReplaceResponse {
        cluster_id: handle.identity().cluster_id.0,
        member: Some(added.member),
        members: added.members,
        chain_der,
    }))
}
