//! Routes of the cluster CA.

use kvorum_admin::{Actor, Admin, ca};
use kvorum_admin_api::queries::CrlQuery;
use kvorum_admin_api::{
    BrowserCertificate, CaResponse, Empty, ErrorCode, IssueCertificateRequest, IssuedCertificate,
    PublicCertificateStatus, RevocationList, RevokeJoinTokenRequest, Timestamp,
};
use kvorum_member::{AdminError, Administrator};
use kvorum_pki::acme::AcmeStatus;
use kvorum_trust::KeyOrigin;

use crate::call::Call;
use crate::login::ConsoleCaller;

pub(crate) async fn status(Call { console, .. }: Call, _: Empty) -> Result<CaResponse, AdminError> {
    let public = console.public.as_ref();
    Ok(CaResponse {
        cluster_ca: ca::status(&console.admin).await,
        public: public.map(|public| public_certificate(public.borrow().clone())),
    })
}

fn public_certificate(status: AcmeStatus) -> PublicCertificateStatus {
    PublicCertificateStatus {
        names: status.names,
        directory_url: status.directory_url,
        ordering: status.ordering,
        not_after_unix_s: status.not_after.map(Timestamp::unix_s),
        next_attempt_unix_s: status.next_attempt.unix_s(),
        failures: status.failures,
        last_error: status.last_error,
    }
}

pub(crate) async fn revoke_token(
    admin: Admin,
    actor: Actor,
    request: RevokeJoinTokenRequest,
) -> Result<(), AdminError> {
    ca::revoke_token(admin, actor, request.id).await
}

pub(crate) async fn issue(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: IssueCertificateRequest,
) -> Result<IssuedCertificate, AdminError> {
    let (admin, actor) = (console.admin.clone(), caller.actor(&peer)?);
    let is_socket = matches!(
        caller,
        ConsoleCaller::Administrator(Administrator::Local(_), _)
    );

    // The member would write to a path that a remote caller chose.
    if request.managed_dir.is_some() && !is_socket {
        let message = "a managed certificate requires the member's Unix socket: run this on its host, without --endpoints";
        return Err(AdminError::new(ErrorCode::Forbidden, message));
    }

    let origin = if is_socket || peer.local_address == Some(peer.address) {
        KeyOrigin::ThisHost
    } else {
        KeyOrigin::Address(peer.address)
    };
    ca::issue(admin, actor, origin, request).await
}

pub(crate) async fn revocation_list(
    Call { console, .. }: Call,
    query: CrlQuery,
) -> Result<RevocationList, AdminError> {
    ca::revocation_list(&console.admin, query.ttl_s).await
}

pub(crate) async fn browser_certificate(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<BrowserCertificate, AdminError> {
    ca::browser_certificate(&console.admin).await
}
