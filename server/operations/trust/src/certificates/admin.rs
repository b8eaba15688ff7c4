//! Cluster CA administration. Callers must check permissions first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_admin_api::BrowserCertificate;
use kvorum_core::Error;
use kvorum_core::ca::{CaError, CaState, serials};
use kvorum_core::membership::PeerUrl;
use kvorum_member::Admission;
use kvorum_pki::{CertificateChain, JoinToken, RootPin, Serial, Validity, certificates_to_pem};
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    CertificateIssueRequest, CertificateIssueResponse, CertificateKind, ClientKey,
    JoinToken as StoredToken, KeyRenewal, ManagedCertificate, RotationForce, RotationProgress,
    TokenCreateRequest, TokenCreateResponse, TokenRole,
};
use kvorum_proto::{AuditOperation, etcdserverpb as pb};
use kvorum_storage::data_dir::PKI;
use kvorum_types::Timestamp;
use sha2::{Digest as _, Sha256};

use super::issue::{ClientCertificateOrder, KeyOrigin, default_lifetime_s};
use super::managed::{Managed, blocking};
use super::options::ROOT_USER;
use super::pki_dir::PkiDir;
use super::{rotation, validate};
use crate::handle::CaHandle;
use crate::key_store::{CaKeyStore, CaRequestError, der, to_bytes};

const DAY_S: i64 = 24 * 3600;
/// Default TTLs of a join token and of an administrator token.
const TOKEN_TTL_S: i64 = 30 * 60;
const ADMIN_TOKEN_TTL_S: i64 = 10 * 60;
/// Maximum number of addresses in a join token.
const ADDRESSES_MAX: usize = 3;
/// Default and maximum time until a CRL's next update.
const CRL_LIFETIME_S: i64 = 7 * DAY_S;
const CRL_LIFETIME_MAX_S: i64 = 366 * DAY_S;
/// Lifetime of the certificate for browsers, which stays in their trust stores after the cluster is gone.
const BROWSER_CERT_LIFETIME: Duration = Duration::from_secs(730 * 24 * 3600);

/// Administrative change to the cluster CA.
#[derive(Clone, Debug, PartialEq)]
pub enum CaChange {
    /// Create a join token. Its secret is not stored. A TTL of 0 selects the default: 30 minutes, or 10 minutes for an
    /// administrator.
    CreateToken(TokenCreateRequest),
    /// Revoke a join token.
    RevokeToken(String),
    /// Revoke a certificate, or a user with all of its keys.
    Revoke(Subject),
    /// Undo a revocation. The keys of a user stay revoked, and those of a deleted user cannot be reinstated.
    Unrevoke(Subject),
    /// Start a root CA rotation, which the leader then drives to completion.
    Rotate,
    /// Continue a rotation without the members that the leader cannot reach.
    SkipUnreachable,
}

impl CaChange {
    /// Returns the operation and the detail of the audit event, without secrets.
    #[must_use]
    pub fn describe(&self) -> (AuditOperation, String) {
        let describe = |subject: &Subject| match subject {
            Subject::Serial(serial) => format!("certificate {serial:x}"),
            Subject::User(user) => format!("user {user}"),
        };
        match self {
            Self::CreateToken(request) => {
                (AuditOperation::JoinTokenCreated, describe_token(request))
            }
            Self::RevokeToken(id) => (AuditOperation::JoinTokenRevoked, id.clone()),
            Self::Revoke(subject) => (AuditOperation::CertificateRevoked, describe(subject)),
            Self::Unrevoke(subject) => (AuditOperation::RevocationRemoved, describe(subject)),
            Self::Rotate => (AuditOperation::RootCaRotationStarted, String::new()),
            Self::SkipUnreachable => (
                AuditOperation::RootCaRotationForced,
                "without unreachable members".to_owned(),
            ),
        }
    }
}

fn describe_token(request: &TokenCreateRequest) -> String {
    let role = match request.role() {
        TokenRole::Voter => "voter",
        TokenRole::Learner => "learner",
        TokenRole::Arbiter => "arbiter",
        TokenRole::Client => "client",
        TokenRole::Admin => "administrator",
        TokenRole::Rejoin => "rejoining member",
        TokenRole::Unspecified => "unspecified role",
    };
    match (request.member_id, &*request.name) {
        (0, "") => format!("for any {role}"),
        (0, name) => format!("for {role} {name}"),
        (id, _) => format!("for {role}, {id:x}"),
    }
}

impl CaHandle<'_> {
    /// Applies a change on behalf of the administrator `by`. Returns the join token, if one was created.
    pub async fn change(
        self,
        by: &str,
        change: CaChange,
    ) -> Result<Option<TokenCreateResponse>, CaRequestError> {
        let op = match change {
            CaChange::CreateToken(request) => {
                return self.create_join_token(by, request).await.map(Some);
            }
            CaChange::RevokeToken(id) => Op::TokenRevoke(id),
            CaChange::Revoke(Subject::User(user)) if user == ROOT_USER => {
                return Err(CaRequestError::Field(
                    "the root user cannot be revoked, because no administrator could undo it: revoke its certificates by \
                     serial number"
                        .into(),
                ));
            }
            CaChange::Revoke(Subject::User(user)) => {
                let mut keys = self.latest_state().await?.revoking_user(&user, by);
                self.propose_ca_change(keys.remove(0)).await?;

                // Administrators may revoke themselves, so the remaining steps cannot depend on the requester.
                Admission::default().scope(self.propose_all(keys)).await?;
                return Ok(None);
            }
            CaChange::Unrevoke(Subject::User(user)) => {
                let ca_state = self.latest_state().await?;
                self.propose_all(ca_state.unrevoking_user(&user, by)?)
                    .await?;
                return Ok(None);
            }
            CaChange::Revoke(Subject::Serial(serial)) => {
                let ca_state = self.latest_state().await?;
                validate::revocation(&ca_state, &self.handle.members(), &serial)?;
                ca_state.revoking_serial(&serial, by)
            }
            CaChange::Unrevoke(Subject::Serial(serial)) => {
                self.latest_state().await?.unrevoking_serial(&serial, by)?
            }
            CaChange::Rotate => {
                self.replace_exposed_cluster_key().await?;
                let (keys, ca_state) = self.keys_and_state().await?;
                rotation::start_op(&keys, &ca_state, by)?
            }
            CaChange::SkipUnreachable => Op::RotationForce(RotationForce {
                expected_version: self.latest_state().await?.version(),
                skip_unreachable: true,
                ..RotationForce::default()
            }),
        };
        self.propose_ca_change(op).await?;
        Ok(None)
    }

    /// Permanently ends the access of all keys and tokens that `user` has now, for the deletion of that user. Can be
    /// repeated after a failure. Does nothing in a cluster without a CA.
    pub async fn end_keys_of(self, user: &str) -> Result<(), CaRequestError> {
        let ca_state = self.latest_state().await?;
        // etcd's API can create a user whose name fits into no certificate.
        if !ca_state.is_initialized() || kvorum_pki::check_subject_name(user).is_err() {
            return Ok(());
        }

        // Until a key is revoked, its holder can obtain another one.
        loop {
            let changes = self.state().deleting_user(user);
            let has_keys = changes
                .iter()
                .any(|change| matches!(change, Op::Revoke(_) | Op::TokenRevoke(_)));
            self.propose_all(changes).await?;
            if !has_keys {
                return Ok(());
            }
        }
    }

    async fn create_join_token(
        self,
        by: &str,
        request: TokenCreateRequest,
    ) -> Result<TokenCreateResponse, CaRequestError> {
        let (keys, ca_state) = self.keys_and_state().await?;
        let lifetime_s = match (request.ttl_s, request.role()) {
            (0, TokenRole::Admin) => ADMIN_TOKEN_TTL_S,
            (0, _) => TOKEN_TTL_S,
            (lifetime_s, _) => lifetime_s,
        };
        validate::token(&ca_state, &request, lifetime_s)?;
        if request.role() == TokenRole::Admin {
            self.check_new_administrator(&request.name)?;
        }
        if request.member_id != 0
            && !self
                .handle
                .members()
                .iter()
                .any(|member| member.id == request.member_id)
        {
            return Err(Error::MemberNotFound.into());
        }

        let root = ca_state
            .issuer()
            .and_then(|issuer| ca_state.roots.get(&issuer.root))
            .ok_or(CaError::NotInitialized)?;
        let is_for_client = matches!(request.role(), TokenRole::Client | TokenRole::Admin);
        let addresses = self.join_addresses(is_for_client && keys.serves_clients);
        if addresses.is_empty() {
            return Err(CaRequestError::Precondition(
                "no member advertises an https:// address that a new host could join: start this member with \
                 --advertise and its address"
                    .into(),
            ));
        }

        let token = JoinToken::generate(RootPin::from_certificate(&der(&root.der))?, &addresses)?;
        let now = self.handle.time().now;
        let expires_unix_s = now.unix_s() + lifetime_s;
        let stored = StoredToken {
            id: token.id.clone(),
            secret_sha256: Sha256::digest(*token.secret).to_vec().into(),
            expires_unix_s,
            created_by: by.to_owned(),
            role: request.role,
            name: request.name,
            member_id: request.member_id,
            ..StoredToken::default()
        };
        self.propose_ca_op(rotation::at(now, Op::TokenCreate(stored)))
            .await?;

        Ok(TokenCreateResponse {
            token: token.to_text().to_string(),
            id: token.id,
            expires_unix_s,
        })
    }

    /// Returns the addresses to put into a join token: this member's first, then those of the other voters.
    fn join_addresses(self, on_client_port: bool) -> Vec<String> {
        let own = self.handle.identity().member_id.0;
        let mut members = self.handle.members();
        members.retain(|member| member.id == own || !member.is_learner);
        members.sort_by_key(|member| member.id != own);

        let first_address = |member: &pb::Member| {
            let candidates = if !on_client_port {
                member.peer_urls.iter()
            } else if member.id == own {
                // A member publishes its client URLs only shortly after startup.
                self.handle.options().client_urls.iter()
            } else {
                member.client_urls.iter()
            };
            let mut urls = candidates.filter_map(|url| PeerUrl::parse(url).ok());
            let PeerUrl { host, port, .. } = urls.find(|url| url.is_https)?;
            Some(if host.contains(':') {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            })
        };
        let addresses = members.iter().filter_map(first_address);
        addresses.take(ADDRESSES_MAX).collect()
    }

    /// Returns the CA state as applied by this member.
    #[must_use]
    pub fn state(self) -> Arc<CaState> {
        self.handle.ca_state()
    }

    /// Returns the CA state after a read barrier. A new cluster or member first waits for its cluster key.
    pub async fn latest_state(self) -> Result<Arc<CaState>, Error> {
        self.handle.wait_for_cluster_key().await;
        self.handle.read_barrier().await?;
        Ok(self.state())
    }

    /// Returns the CA keys. A new cluster or member first waits for its cluster key.
    pub(crate) async fn keys(self) -> Result<Arc<CaKeyStore>, CaError> {
        let keys = self.key_store().ok_or(CaError::NotInitialized)?;
        self.handle.wait_for_cluster_key().await;
        let is_initialized = self.state().is_initialized();
        is_initialized
            .then_some(keys)
            .ok_or(CaError::NotInitialized)
    }

    /// Returns the CA keys and the latest CA state.
    pub(crate) async fn keys_and_state(
        self,
    ) -> Result<(Arc<CaKeyStore>, Arc<CaState>), CaRequestError> {
        let keys = self.keys().await?;
        self.handle.read_barrier().await?;
        Ok((keys, self.state()))
    }

    /// Issues the first certificate of a client's key.
    pub async fn issue_certificate(
        self,
        by: IssuedBy,
        origin: KeyOrigin,
        request: &CertificateIssueRequest,
    ) -> Result<CertificateIssueResponse, CaRequestError> {
        let (keys, ca_state) = self.keys_and_state().await?;
        validate::user(&ca_state, &request.user)?;
        if request.kind() == CertificateKind::Admin {
            self.check_new_administrator(&request.user)?;
        }

        // Whoever chooses a date for an administrator means the end of the access, which its holder must not move.
        let has_end = request.kind() == CertificateKind::Admin && request.ttl_s > 0;
        let renewal = match (request.no_renewal, request.managed_dir.is_empty()) {
            (false, false) => KeyRenewal::Managed,
            (false, true) if !has_end => KeyRenewal::Holder,
            _ => KeyRenewal::None,
        };
        let key = ClientKey {
            kind: request.kind,
            user: request.user.clone(),
            issued_by: Some(by),
            renewal: renewal.into(),
            ..self.key_from(origin).await
        };

        let order = ClientCertificateOrder {
            csr_der: request.csr_der.clone(),
            lifetime_s: match request.ttl_s {
                ..=0 => default_lifetime_s(&key, keys.lifetimes),
                requested => requested,
            },
            key,
            renews: Bytes::new(),
        };
        let chain = match request.managed_dir.as_str() {
            "" => self.issue_to_client(&keys, &ca_state, order).await?,
            dir => self.issue_managed(&keys, &ca_state, order, dir).await?,
        };

        Ok(CertificateIssueResponse {
            chain_der: to_bytes(&chain.certificates),
            bundle_der: ca_state.root_bundle().cloned().collect(),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after.unix_s(),
        })
    }

    /// Issues a certificate into a directory on this host and registers it for automatic renewal.
    pub(crate) async fn issue_managed(
        self,
        keys: &CaKeyStore,
        ca_state: &Arc<CaState>,
        order: ClientCertificateOrder,
        dir: &str,
    ) -> Result<CertificateChain, CaRequestError> {
        if !dir.starts_with('/') || order.key.user.contains('/') {
            return Err(CaError::Malformed.into());
        }

        let mut managed = Managed(ManagedCertificate {
            dir: dir.to_owned(),
            user: order.key.user.clone(),
            kind: order.key.kind,
            lifetime_s: order.lifetime_s,
            csr_der: order.csr_der.clone(),
            ..ManagedCertificate::default()
        });

        // The roots come first, so that no certificate is issued for a directory that the member cannot write to.
        let unwritable = |error| {
            CaRequestError::Precondition(format!(
                "failed to write to the directory ({error})\nWith --out-dir, choose a new directory below /etc/kvorum or /srv, which the service may write to."
            ))
        };
        let (probe, state) = (managed.clone(), ca_state.clone());
        blocking(move || probe.install_roots(&state))
            .await
            .map_err(unwritable)?;

        let chain = self.issue_to_client(keys, ca_state, order).await?;
        managed.observe(&self.state())?;

        let installed = chain.clone();
        let files = PkiDir::open(&self.handle.options().data_dir.join(PKI))?;
        let saved = blocking(move || {
            managed.install(&installed)?;
            managed.save(&files)
        });
        saved.await.map_err(unwritable)?;
        Ok(chain)
    }

    /// Returns a certificate for browsers to trust, valid only for the names that the members have reported.
    pub async fn browser_certificate(self) -> Result<BrowserCertificate, CaRequestError> {
        let (keys, ca_state) = self.keys_and_state().await?;
        let statuses = ca_state.member_statuses.values();
        let names: BTreeSet<String> = statuses.flat_map(|status| status.names.clone()).collect();
        if names.is_empty() {
            let text = "no member has reported its names yet: retry in a few seconds";
            return Err(CaRequestError::Precondition(text.into()));
        }

        let issuer = ca_state.issuer().ok_or(CaError::NotInitialized)?;
        let validity = Validity::from_now(self.handle.time().now, BROWSER_CERT_LIFETIME);
        let root = keys.root(&ca_state, issuer.root)?;
        let certificate = root.constrained_to(&keys.domain, &names, validity)?;
        Ok(BrowserCertificate {
            pem: certificates_to_pem([certificate]),
            names: names.into_iter().collect(),
            not_after_unix_s: validity.not_after.unix_s(),
        })
    }

    /// Returns the progress of a root CA rotation.
    #[must_use]
    pub fn rotation_progress(self) -> RotationProgress {
        self.state()
            .rotation_progress(&self.handle.cluster().member_table())
    }

    /// Returns the current revocation list (X.509 CRL) as PEM, for verifiers outside of the cluster; members use the
    /// replicated CA state. `lifetime_s` is the time until the next list is due, 0 for a week.
    pub async fn revocation_list(self, lifetime_s: i64) -> Result<String, CaRequestError> {
        let (keys, ca_state) = self.keys_and_state().await?;
        let lifetime_s = if lifetime_s == 0 {
            CRL_LIFETIME_S
        } else {
            lifetime_s
        };
        if !(1..=CRL_LIFETIME_MAX_S).contains(&lifetime_s) {
            return Err(CaError::Malformed.into());
        }

        let (issuer, _) = keys.issuer(&ca_state)?;
        let now = self.handle.time().now;
        let next = now + Duration::from_secs(lifetime_s.unsigned_abs());

        // CRL numbers must increase; deriving them from the time avoids a stored counter.
        let number = self.handle.time().settled.unix_ms().unsigned_abs() * 1000;
        Ok(issuer.crl_pem(&revoked(&ca_state), number, now, next)?)
    }
}

/// Returns the serial and revocation time of each revoked certificate, including those of revoked users.
fn revoked(ca_state: &CaState) -> Vec<(Serial, Timestamp)> {
    let mut all = BTreeMap::new();
    for revocation in ca_state
        .revoked_users
        .values()
        .chain(ca_state.revoked_serials())
    {
        let keys = ca_state
            .client_keys
            .values()
            .filter(|key| match &revocation.subject {
                Some(Subject::Serial(series)) => key.series == series,
                Some(Subject::User(user)) => key.user == *user,
                None => false,
            });
        let named = match &revocation.subject {
            Some(Subject::Serial(serial)) => Some(serial),
            _ => None,
        };

        for serial in keys.flat_map(serials).chain(named) {
            all.insert(
                Serial::from_bytes(serial),
                Timestamp::from_unix_s(revocation.since_unix_s),
            );
        }
    }

    all.into_iter().collect()
}
