//! Renews the certificate that a client has connected with.

use kvorum_core::ca::CaError;
use kvorum_member::MemberHandle;
use kvorum_peer::IncomingJoin;
use kvorum_pki::CertificateChain;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::{
    AuditEvent, CertificateKind, ClientKey, JoinAccepted, JoinFailure, Renewal,
};

use super::rejection::reason;
use crate::certificates::issue::{ClientCertificateOrder, KeyOrigin, audit};
use crate::handle::MemberCa as _;
use crate::key_store::{CaRequestError, key_digest, to_bytes};

/// Handles a client's request to renew the certificate that it connected with.
pub(super) async fn handle_renewal(handle: &MemberHandle, join_request: IncomingJoin) {
    let remote = join_request.from.address;
    match renew(handle, &join_request).await {
        Ok(accepted) => {
            if !accepted.chain_der.is_empty() {
                tracing::info!(%remote, user = accepted.name, "renewed a client certificate");
            }
            join_request.respond(JoinResult::Accepted(accepted));
        }
        Err(error) => {
            let reason = reason(&error).into();
            let text = error.to_string();
            if handle
                .transport()
                .should_log(format!("{} {text}", remote.ip()))
            {
                tracing::warn!(%remote, reason = text, "rejected a certificate renewal");
            }

            join_request.respond(JoinResult::Rejected(JoinFailure { reason, text }));
        }
    }
}

async fn renew(
    handle: &MemberHandle,
    join_request: &IncomingJoin,
) -> Result<JoinAccepted, CaRequestError> {
    let presented = join_request
        .from
        .certificate
        .clone()
        .ok_or(CaError::Malformed)?;
    let presented = kvorum_pki::CertificateChain::new(vec![presented])?;
    let (keys, ca_state) = handle.ca().keys_and_state().await?;
    let time = handle.time();
    let old = ca_state.renewable(&key_digest(&presented), time.now.unix_s())?;

    let mut chain_der = Vec::new();
    if join_request.request.renewal() == Renewal::Now
        || ca_state.is_due_for_renewal(old, presented.serial.as_bytes(), time.now.unix_s())
    {
        let origin = KeyOrigin::Address(join_request.from.address.ip());
        let order = ClientCertificateOrder {
            csr_der: join_request.request.csr_der.clone(),
            lifetime_s: old.not_after_unix_s - old.issued_unix_s,
            key: ClientKey {
                kind: old.kind,
                user: old.user.clone(),
                ..handle.ca().key_from(origin).await
            },
            renews: old.sha256.clone(),
        };
        let chain = handle.ca().issue_to_client(&keys, &ca_state, order).await?;
        chain_der = to_bytes(&chain.certificates);

        if let Some(event) = renewal_event(old, &chain, join_request) {
            audit(handle, event).await;
        }
    }

    Ok(JoinAccepted {
        chain_der,
        bundle_der: ca_state.root_bundle().cloned().collect(),
        domain: keys.domain.0.to_vec().into(),
        name: old.user.clone(),
        members: handle.members(),
        ..JoinAccepted::default()
    })
}

/// Returns the audit event of a renewal. Those of an application with the same key are routine, and have none.
fn renewal_event(
    old: &ClientKey,
    renewed: &CertificateChain,
    request: &IncomingJoin,
) -> Option<AuditEvent> {
    let (holder, key) = match (old.kind(), key_digest(renewed) == old.sha256) {
        (CertificateKind::Admin, true) => ("administrator", "the same"),
        (CertificateKind::Admin, false) => ("administrator", "a new"),
        (_, false) => ("client", "a new"),
        (_, true) => return None,
    };

    Some(AuditEvent {
        actor: old.user.clone(),
        from: request.from.address.ip().to_canonical().to_string(),
        operation: AuditOperation::CertificateIssued.into(),
        result: "ok".to_owned(),
        detail: format!(
            "for {holder} {}, renewed by its holder with {key} key",
            old.user
        ),
        ..AuditEvent::default()
    })
}
