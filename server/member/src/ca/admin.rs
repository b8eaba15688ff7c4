//! Administration of the cluster CA. Callers have checked the permissions before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::ca::{CaError, CaState};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::membership::PeerUrl;
use kvorum_pki::{CertificateChain, JoinToken, RootPin, Serial};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificateIssueRequest, CertificateIssueResponse, CertificateKind,
    JoinToken as StoredToken, ManagedCertificate, Revocation, RotateCaResponse, RotationForce,
    TokenCreateRequest, TokenCreateResponse, TokenRole, ca_op::Op, revocation::Subject,
};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use super::issue::ClientCertificateOrder;
use super::managed::{MANAGED_ISSUER, Managed, blocking};
use super::options::{ROOT_USER, seconds};
use super::pki_dir::{PKI, PkiDir};
use super::{rotation, validate};
use crate::handle::MemberHandle;
use crate::runtime::ca_key_store::{CaKeyStore, CaRequestError, der, to_bytes};

const DAY_S: i64 = 24 * 3600;
/// Time from the first election of a new cluster to its CA in the log.
const FOUNDING_TIME: Duration = Duration::from_secs(3);
/// Time for which a listing waits for the quorum before it reports the last known state.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// Default lifetime of a join token, and of one for an administrator.
const TOKEN_LIFE_S: i64 = 30 * 60;
const ADMIN_TOKEN_LIFE_S: i64 = 10 * 60;
/// Addresses in a join token.
const ADDRESSES_MAX: usize = 3;
/// Default time until the next revocation list is due, and the longest one.
const CRL_LIFE_S: i64 = 7 * DAY_S;
const CRL_LIFE_MAX_S: i64 = 366 * DAY_S;

/// Change of the cluster CA by an administrator.
#[derive(Clone, Debug, PartialEq)]
pub enum CaChange {
    /// Create a join token, whose text is not stored. With a lifetime of 0 s it is valid for half an hour, or ten minutes
    /// for an administrator.
    CreateToken(TokenCreateRequest),
    /// Revoke a join token.
    RevokeToken(String),
    /// Revoke a certificate or a user.
    Revoke(Subject),
    /// Undo a revocation.
    Unrevoke(Subject),
    /// Start a rotation of the root CA, which the leader then continues.
    Rotate {
        /// Grace period for clients; 0 to wait until no valid certificate needs the old root.
        grace_s: i64,
    },
    /// Continue a waiting rotation.
    ForceRotation {
        /// Do so without unreachable members, which the leader names.
        without_members: bool,
        /// Do so without the rest of the grace period.
        end_grace: bool,
    },
}

impl CaChange {
    /// Returns event and detail for the audit log, without secrets.
    #[must_use]
    pub fn describe(&self) -> (&'static str, String) {
        let named = |subject: &Subject| match subject {
            Subject::Serial(serial) => format!("certificate {serial:x}"),
            Subject::User(user) => format!("user {user}"),
        };
        match self {
            Self::CreateToken(request) => ("join token made", describe_token(request)),
            Self::RevokeToken(id) => ("join token revoked", id.clone()),
            Self::Revoke(subject) => ("certificate revoked", named(subject)),
            Self::Unrevoke(subject) => ("revocation taken back", named(subject)),
            Self::Rotate { .. } => ("change of the root begun", String::new()),
            Self::ForceRotation {
                without_members,
                end_grace,
            } => {
                let without = [
                    (*without_members, "members that cannot be reached"),
                    (*end_grace, "the rest of the grace period"),
                ];
                let without = without.iter().filter(|(is_so, _)| *is_so);
                let without = without.map(|(_, what)| *what).collect::<Vec<_>>();
                let detail = format!("without {}", without.join(" and "));
                ("change of the root forced on", detail)
            }
        }
    }
}

fn describe_token(request: &TokenCreateRequest) -> String {
    let role = match request.role() {
        TokenRole::Voter => "voter",
        TokenRole::Learner => "learner",
        TokenRole::Client => "client",
        TokenRole::Admin => "administrator",
        TokenRole::Rejoin => "member that is back",
        TokenRole::Unspecified => "nobody",
    };
    match (request.member_id, &*request.name) {
        (0, "") => format!("for any {role}"),
        (0, name) => format!("for {role} {name}"),
        (id, _) => format!("for {role}, {id:x}"),
    }
}

impl MemberHandle {
    /// Makes a change for the administrator `by`. Returns the join token, if one was created.
    pub async fn change_ca(
        &self,
        by: &str,
        change: CaChange,
    ) -> Result<Option<TokenCreateResponse>, CaRequestError> {
        let revocation = |subject| Revocation {
            subject: Some(subject),
            denied_by: by.to_owned(),
            ..Revocation::default()
        };
        let op = match change {
            CaChange::CreateToken(request) => {
                return self.create_join_token(by, request).await.map(Some);
            }
            CaChange::RevokeToken(id) => Op::TokenRevoke(id),
            CaChange::Revoke(Subject::User(user)) if user == ROOT_USER => {
                return Err(CaRequestError::Field(
                    "the user root cannot be revoked as a whole, as no administrator could undo that: revoke its \
                     certificates by their serial numbers"
                        .into(),
                ));
            }
            CaChange::Revoke(Subject::Serial(serial)) => {
                return self.revoke_series(&serial, revocation).await.map(|()| None);
            }
            CaChange::Unrevoke(Subject::Serial(serial)) => {
                let trust = self.newest_ca_state().await?;
                let others = trust.series(&serial).into_iter().rev();
                for other in
                    others.filter(|other| *other != serial && trust.is_serial_revoked(other))
                {
                    self.trust_change(Op::Allow(revocation(Subject::Serial(other))))
                        .await?;
                }
                Op::Allow(revocation(Subject::Serial(serial)))
            }
            CaChange::Revoke(subject) => Op::Deny(revocation(subject)),
            CaChange::Unrevoke(subject) => Op::Allow(revocation(subject)),
            CaChange::Rotate { grace_s } => {
                let (keys, trust) = self.ca().await?;
                let grace_s = (grace_s != 0).then_some(grace_s);
                rotation::begin(&keys, &trust, self.feature_level().level, grace_s, by)?
            }
            CaChange::ForceRotation {
                without_members,
                end_grace,
            } => Op::RotationForce(RotationForce {
                after: self.newest_ca_state().await?.version(),
                without_unreached: without_members,
                end_grace,
                ..RotationForce::default()
            }),
        };
        self.trust_change(op).await?;
        Ok(None)
    }

    /// Revokes a certificate with its series, and the series that it has replaced. The first one of a series ends all
    /// renewals; those that were listed before that are known afterward.
    async fn revoke_series(
        &self,
        serial: &Bytes,
        revocation: impl Fn(Subject) -> Revocation,
    ) -> Result<(), CaRequestError> {
        let revoke = |serial| self.trust_change(Op::Deny(revocation(Subject::Serial(serial))));
        let lineage = self.newest_ca_state().await?.lineage(serial);

        for first in lineage {
            revoke(first.clone()).await?;
            let trust = self.ca_state();
            for renewal in trust.series(&first) {
                if !trust.is_serial_revoked(&renewal) {
                    revoke(renewal).await?;
                }
            }
        }

        Ok(())
    }

    async fn create_join_token(
        &self,
        by: &str,
        request: TokenCreateRequest,
    ) -> Result<TokenCreateResponse, CaRequestError> {
        let (keys, trust) = self.ca().await?;
        let life_s = match (request.ttl_s, request.role()) {
            (0, TokenRole::Admin) => ADMIN_TOKEN_LIFE_S,
            (0, _) => TOKEN_LIFE_S,
            (life_s, _) => life_s,
        };
        validate::token(&trust, &request, life_s)?;
        if request.member_id != 0 && !self.members().iter().any(|m| m.id == request.member_id) {
            return Err(Error::MemberNotFound.into());
        }

        let root = trust
            .issuer()
            .and_then(|issuer| trust.roots.get(&issuer.root));
        let root = root.ok_or(CaError::NotInitialized)?;
        let is_for_client = matches!(request.role(), TokenRole::Client | TokenRole::Admin);
        let addresses = self.join_addresses(is_for_client && keys.serves_clients);
        if addresses.is_empty() {
            return Err(CaRequestError::Precondition(
                "no member advertises an https:// address that a new machine could join at: start this one with \
                 --advertise and its address"
                    .into(),
            ));
        }

        let token = JoinToken::generate(RootPin::from_certificate(&der(&root.der))?, &addresses)?;
        let now_s = self.time().now_s();
        let expires_unix_s = now_s + life_s;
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
        self.propose_ca_op(rotation::at(now_s, Op::TokenCreate(stored)))
            .await?;

        Ok(TokenCreateResponse {
            header: None,
            token: token.to_text().to_string(),
            id: token.id,
            expires_unix_s,
        })
    }

    /// Returns the addresses for joining machines: this member's first, then those of other voters.
    fn join_addresses(&self, on_client_port: bool) -> Vec<String> {
        let own = self.shared.identity.member_id.0;
        let mut members = self.members();
        members.retain(|m| m.id == own || !m.is_learner);
        members.sort_by_key(|m| m.id != own);

        let first_of = |m: &pb::Member| {
            let urls = match on_client_port {
                // A member publishes its client URLs a moment after it has started.
                true if m.id == own => self.shared.options.client_urls.iter(),
                true => m.client_ur_ls.iter(),
                false => m.peer_ur_ls.iter(),
            };
            let mut urls = urls.filter_map(|url| PeerUrl::parse(url).ok());
            let PeerUrl { host, port, .. } = urls.find(|url| url.is_https)?;
            Some(if host.contains(':') {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            })
        };
        let addresses = members.iter().filter_map(first_of);
        addresses.take(ADDRESSES_MAX).collect()
    }

    /// Returns the CA state as applied by this member.
    #[must_use]
    pub fn ca_state(&self) -> Arc<CaState> {
        self.shared.trust.borrow().clone()
    }

    /// Returns the CA state with all changes that other members have made. Waits shortly for the CA of a new cluster.
    pub async fn newest_ca_state(&self) -> Result<Arc<CaState>, Error> {
        // A cluster without a CA has a state, too.
        let _none = self.ca_keys().await;
        self.read_barrier().await?;
        Ok(self.ca_state())
    }

    /// Returns the newest CA state or, without a quorum, the last known one and `true`.
    pub async fn last_known_ca_state(&self) -> (Arc<CaState>, bool) {
        let _none = self.ca_keys().await;
        let is_current = matches!(
            timeout(QUORUM_TIMEOUT, self.read_barrier()).await,
            Ok(Ok(()))
        );
        (self.ca_state(), !is_current)
    }

    /// Returns the CA's keys, after waiting shortly for the CA of a new cluster.
    pub(super) async fn ca_keys(&self) -> Result<Arc<CaKeyStore>, CaError> {
        let keys = self.shared.ca_keys.get().cloned();
        let keys = keys.ok_or(CaError::NotInitialized)?;
        let mut changes = self.shared.trust.subscribe();
        let ready = changes.wait_for(|trust| trust.is_initialized());
        match timeout(FOUNDING_TIME, ready).await {
            Ok(Ok(_)) => Ok(keys),
            _ => Err(CaError::NotInitialized),
        }
    }

    /// Returns the CA's keys and its newest state.
    pub(super) async fn ca(&self) -> Result<(Arc<CaKeyStore>, Arc<CaState>), CaRequestError> {
        Ok((self.ca_keys().await?, self.newest_ca_state().await?))
    }

    /// Issues a client certificate. One that it replaces must belong to the same user, and determines the kind.
    pub async fn issue_certificate(
        &self,
        by: &str,
        request: &CertificateIssueRequest,
    ) -> Result<CertificateIssueResponse, CaRequestError> {
        let (keys, trust) = self.ca().await?;
        validate::user(&trust, &request.user)?;
        let mut kind = request.kind();
        let replaced = trust.certificates.get(&request.replaces);
        if let Some(old) = replaced {
            let is_same_kind = kind == CertificateKind::Unspecified || kind == old.kind();
            if old.subject != request.user || !is_same_kind {
                return Err(CaError::Malformed.into());
            }
            kind = old.kind();
        }

        let life_s = match request.ttl_s {
            ..=0 => replaced.map_or_else(
                || seconds(keys.lives.client),
                |old| old.not_after_unix_s - old.issued_unix_s,
            ),
            wanted => wanted,
        };
        if request.no_renewal && self.feature_level().level < FeatureLevel::UNATTENDED {
            let text = "--no-renewal requires feature level 3: run `kvorum upgrade --finalize`";
            return Err(CaRequestError::Precondition(text.into()));
        }

        let order = ClientCertificateOrder {
            csr_der: request.csr_der.clone(),
            lifetime_s: life_s,
            entry: CertificateEntry {
                kind: kind.into(),
                subject: request.user.clone(),
                issued_by: by.to_owned(),
                replaces: replaced.map(|old| old.serial.clone()).into_iter().collect(),
                no_renewal: request.no_renewal || replaced.is_some_and(|old| old.no_renewal),
                ..CertificateEntry::default()
            },
        };
        let chain = match request.managed_dir.as_str() {
            "" => self.issue_to_client(&keys, &trust, order).await?,
            dir => self.issue_managed(&keys, &trust, order, dir).await?,
        };

        Ok(CertificateIssueResponse {
            header: None,
            chain_der: to_bytes(&chain.certificates),
            bundle_der: trust.roots.values().map(|root| root.der.clone()).collect(),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after_unix,
        })
    }

    /// Issues a certificate into a directory of this host, and renews it there from now on.
    async fn issue_managed(
        &self,
        keys: &CaKeyStore,
        trust: &Arc<CaState>,
        mut order: ClientCertificateOrder,
        dir: &str,
    ) -> Result<CertificateChain, CaRequestError> {
        if !dir.starts_with('/') || order.entry.subject.contains('/') {
            return Err(CaError::Malformed.into());
        }

        order.entry.issued_by = MANAGED_ISSUER.to_owned();
        let mut managed = Managed(ManagedCertificate {
            dir: dir.to_owned(),
            user: order.entry.subject.clone(),
            kind: order.entry.kind,
            lifetime_s: order.lifetime_s,
            csr_der: order.csr_der.clone(),
            first_serial: Bytes::new(),
        });

        let chain = self.issue_to_client(keys, trust, order).await?;
        managed.0.first_serial = chain.serial.as_bytes().to_vec().into();

        let installed = chain.clone();
        let trust = trust.clone();
        let files = PkiDir::open(&self.shared.options.data_dir.join(PKI))?;
        let saved = blocking(move || {
            managed.install_roots(&trust)?;
            managed.install(&installed)?;
            managed.save(&files)
        });
        saved.await.map_err(|error| {
            CaRequestError::Precondition(format!(
                "the member cannot write to the directory ({error})\nUse a new directory below /etc/kvorum or /srv, which the service may write to."
            ))
        })?;
        Ok(chain)
    }

    /// Returns the progress of a root CA rotation.
    #[must_use]
    pub fn ca_rotation_progress(&self) -> RotateCaResponse {
        self.ca_state()
            .rotation_progress(&self.member_table(), self.time().settled_s())
    }

    /// Returns the current revocation list (X.509 CRL) as PEM, for verifiers outside of the cluster; members use the
    /// replicated CA state. `life_s` is the time until the next list is due, 0 for a week.
    pub async fn trust_revocation_list(&self, life_s: i64) -> Result<String, CaRequestError> {
        let (keys, trust) = self.ca().await?;
        let life_s = if life_s == 0 { CRL_LIFE_S } else { life_s };
        if !(1..=CRL_LIFE_MAX_S).contains(&life_s) {
            return Err(CaError::Malformed.into());
        }

        let (issuer, _) = keys.issuer(&trust)?;
        let now = self.time().now_s();

        // Increases from list to list without a stored counter.
        let number = self.time().settled_ms.unsigned_abs() * 1000;
        Ok(issuer.crl_pem(&revoked(&trust), number, now, now + life_s)?)
    }
}

/// Returns all revoked serials with the time: revoked certificates, and the certificates of revoked users.
fn revoked(trust: &CaState) -> Vec<(Serial, i64)> {
    let mut all = BTreeMap::new();
    for revocation in trust.revoked_users.values().chain(trust.revoked_serials()) {
        let since = revocation.since_unix_s;
        match &revocation.subject {
            Some(Subject::Serial(serial)) => drop(all.insert(Serial::from_bytes(serial), since)),
            Some(Subject::User(user)) => {
                let of_user = trust.certificates.values().filter(|c| c.subject == *user);
                all.extend(of_user.map(|c| (Serial::from_bytes(&c.serial), since)));
            }
            None => {}
        }
    }

    all.into_iter().collect()
}
