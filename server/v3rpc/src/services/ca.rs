//! Service `kvorumpb.Trust`: join tokens, certificates, revocations and root rotation of the cluster CA.
//!
//! The access rule has admitted the caller as an administrator before a call arrives here.

use bytes::Bytes;
use kvorum_core::{
    Error,
    ca::{CaError, RotationStage},
};
use kvorum_member::ca::{CaChange, CaRequestError};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CaStatusResponse, CertificateEntry, CertificateIssueRequest,
    CertificateIssueResponse, CertificateKind, CertificateListRequest, CertificateListResponse,
    JoinToken, RevocationListRequest, RevocationListResponse, RevokeCertificateRequest,
    RevokeCertificateResponse, RotateAction, RotateCaRequest, RotateCaResponse, TokenCreateRequest,
    TokenCreateResponse, TokenListRequest, TokenListResponse, TokenRevokeRequest,
    TokenRevokeResponse, revocation::Subject as Revoked, revoke_certificate_request::Subject,
};
use tonic::{Request, Response};

use crate::error::{Code, Status};
use crate::generated::kvorumpb::trust_server::Trust;
use crate::services::caller::{Caller, Reply, to_status, unpack};
use crate::services::service_context::ServiceContext;

impl From<CaRequestError> for Status {
    fn from(error: CaRequestError) -> Self {
        let code = match error {
            CaRequestError::Rejected(error) => return error.into(),
            CaRequestError::Request(_) | CaRequestError::Field(_) => Code::InvalidArgument,
            CaRequestError::Precondition(_) | CaRequestError::Join(..) => Code::FailedPrecondition,
            CaRequestError::Own(_) => Code::Internal,
        };
        Self::new(code, format!("kvorum: {error}"))
    }
}

/// Returns the name of the administrator. It is set only after the access check.
fn admin_name(caller: &Caller) -> Result<String, Status> {
    let name = caller.admin_name.clone();
    name.ok_or_else(|| Error::PermissionDenied.into())
}

impl ServiceContext {
    /// Applies a change and writes its audit record. Returns the join token, if one was created.
    async fn change_ca(
        &self,
        caller: &Caller,
        change: CaChange,
    ) -> Result<Option<TokenCreateResponse>, Status> {
        let handle = self.handle.clone();
        let admin = admin_name(caller)?;
        let description = change.describe();
        let apply = async move { Ok(handle.ca().change(&admin, change).await?) };
        self.run_audited(caller, description, apply).await
    }

    /// Revokes or unrevokes a certificate or a user.
    async fn change_revocation(
        &self,
        request: Request<RevokeCertificateRequest>,
        change: fn(Revoked) -> CaChange,
    ) -> Reply<RevokeCertificateResponse> {
        let (caller, request) = unpack(request)?;
        let subject = match request.subject {
            Some(Subject::Serial(serial)) => Revoked::Serial(serial),
            Some(Subject::User(user)) => Revoked::User(user),
            None => return Err(to_status(Error::Ca(CaError::Malformed))),
        };
        self.change_ca(&caller, change(subject)).await?;
        let header = self.header();
        Ok(Response::new(RevokeCertificateResponse { header }))
    }
}

#[tonic::async_trait]
impl Trust for ServiceContext {
    async fn token_create(
        &self,
        request: Request<TokenCreateRequest>,
    ) -> Reply<TokenCreateResponse> {
        let (caller, request) = unpack(request)?;
        let created = self
            .change_ca(&caller, CaChange::CreateToken(request))
            .await?;
        Ok(Response::new(TokenCreateResponse {
            header: self.header(),
            ..created.unwrap_or_default()
        }))
    }

    async fn token_list(&self, _request: Request<TokenListRequest>) -> Reply<TokenListResponse> {
        let (ca_state, is_stale) = self.handle.ca().last_known_state().await;
        let without_secret = |token: &JoinToken| JoinToken {
            secret_sha256: Bytes::new(),
            ..token.clone()
        };

        Ok(Response::new(TokenListResponse {
            is_stale,
            header: self.header(),
            tokens: ca_state.tokens.values().map(without_secret).collect(),
        }))
    }

    async fn token_revoke(
        &self,
        request: Request<TokenRevokeRequest>,
    ) -> Reply<TokenRevokeResponse> {
        let (caller, TokenRevokeRequest { id }) = unpack(request)?;
        self.change_ca(&caller, CaChange::RevokeToken(id)).await?;
        let header = self.header();
        Ok(Response::new(TokenRevokeResponse { header }))
    }

    async fn certificate_issue(
        &self,
        request: Request<CertificateIssueRequest>,
    ) -> Reply<CertificateIssueResponse> {
        let (caller, request) = unpack(request)?;
        if !request.managed_dir.is_empty() && !caller.is_local {
            let text = "kvorum: a managed certificate requires the member's Unix socket: run this on its host, without --endpoints";
            return Err(Status::new(Code::PermissionDenied, text).into());
        }

        let kind = match request.kind() {
            CertificateKind::Admin => "administrator",
            _ => "client",
        };
        let description = (
            AuditOperation::CertificateIssued,
            format!("for {kind} {}", request.user),
        );
        let handle = self.handle.clone();
        let admin = admin_name(&caller)?;
        let issue = async move { Ok(handle.ca().issue_certificate(&admin, &request).await?) };
        let issued = self.run_audited(&caller, description, issue).await?;

        Ok(Response::new(CertificateIssueResponse {
            header: self.header(),
            ..issued
        }))
    }

    async fn certificate_list(
        &self,
        _request: Request<CertificateListRequest>,
    ) -> Reply<CertificateListResponse> {
        let (ca_state, is_stale) = self.handle.ca().last_known_state().await;
        let members = ca_state
            .member_statuses
            .values()
            .map(|ack| CertificateEntry {
                serial: ack.serial.clone(),
                kind: CertificateKind::Node.into(),
                subject: format!("{:x}", ack.member_id),
                not_after_unix_s: ack.not_after_unix_s,
                root: ack.root,
                ..CertificateEntry::default()
            });

        let revocations = ca_state
            .revoked_serials()
            .chain(ca_state.revoked_users.values());
        Ok(Response::new(CertificateListResponse {
            is_stale,
            header: self.header(),
            certificates: members
                .chain(ca_state.certificates.values().cloned())
                .collect(),
            revocations: revocations.cloned().collect(),
        }))
    }

    async fn revoke(
        &self,
        request: Request<RevokeCertificateRequest>,
    ) -> Reply<RevokeCertificateResponse> {
        self.change_revocation(request, CaChange::Revoke).await
    }

    async fn unrevoke(
        &self,
        request: Request<RevokeCertificateRequest>,
    ) -> Reply<RevokeCertificateResponse> {
        self.change_revocation(request, CaChange::Unrevoke).await
    }

    async fn rotate_ca(&self, request: Request<RotateCaRequest>) -> Reply<RotateCaResponse> {
        let (caller, request) = unpack(request)?;
        let change = match request.action() {
            RotateAction::Status => None,
            RotateAction::Start => Some(CaChange::Rotate {
                grace_s: request.grace_s,
            }),
            RotateAction::Force => Some(CaChange::ForceRotation {
                without_members: request.without_members,
                end_grace: request.end_grace,
            }),
        };
        match change {
            Some(change) => drop(self.change_ca(&caller, change).await?),
            None => drop(self.handle.ca().last_known_state().await),
        }

        let mut progress = self.handle.ca().rotation_progress();
        if progress.stage() == RotationStage::RemoveOldRoot {
            // The last stage also waits for members that are not reachable.
            let ca_state = self.handle.ca().state();
            let skipped = ca_state
                .rotation()
                .map(|rotation| &rotation.without_members[..]);
            let unreachable = self
                .handle
                .cluster()
                .unreachable_members()
                .into_iter()
                .map(|id| id.0);
            let unreachable = unreachable.filter(|id| !skipped.is_some_and(|all| all.contains(id)));
            progress.waiting_members.extend(unreachable);
        }

        progress.header = self.header();
        Ok(Response::new(progress))
    }

    async fn trust_status(&self, _request: Request<CaStatusRequest>) -> Reply<CaStatusResponse> {
        let (ca_state, is_stale) = self.handle.ca().last_known_state().await;
        let issuer = ca_state.issuer().cloned().unwrap_or_default();
        Ok(Response::new(CaStatusResponse {
            is_stale,
            header: self.header(),
            domain: ca_state.trust_domain().clone(),
            bundle_der: ca_state
                .roots
                .values()
                .map(|root| root.der.clone())
                .collect(),
            issuer_der: issuer.der,
            members: ca_state.member_statuses.values().cloned().collect(),
            bundle: ca_state.bundle_version(),
            stage: self.handle.ca().rotation_progress().stage,
        }))
    }

    async fn revocation_list(
        &self,
        request: Request<RevocationListRequest>,
    ) -> Reply<RevocationListResponse> {
        let request = request.into_inner();
        let pem = self.handle.ca().revocation_list(request.lifetime_s).await;
        Ok(Response::new(RevocationListResponse {
            header: self.header(),
            pem: pem.map_err(to_status)?,
        }))
    }
}
