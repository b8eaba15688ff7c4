//! Client certificate issuance and renewal. Every certificate is recorded in the CA state before it is returned, so
//! that it can be revoked.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use kvorum_core::ca::{APPLICATION_LIFETIME_S, CaError, CaState, RenewalError};
use kvorum_core::membership::PeerUrl;
use kvorum_member::MemberHandle;
use kvorum_pki::{CertificateChain, CertificateSubject, Validity};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::{
    AuditEvent, CertificateIssued, CertificateKind, ClientKey, KeyHost, KeyRenewal,
};
use kvorum_types::Timestamp;

use super::options::seconds;
use crate::handle::CaHandle;
use crate::key_store::{CaKeyStore, CaRequestError, CertificateLifetimes, key_digest};

/// Where a client's key was generated. A lockout needs it to tell which keys the thief of a host has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOrigin {
    /// On this member's host.
    ThisHost,
    /// On the host that has sent the request from this address.
    Address(IpAddr),
}

/// Client certificate to be issued.
#[derive(Debug)]
pub(crate) struct ClientCertificateOrder {
    /// Signing request with the public key.
    pub(crate) csr_der: Bytes,
    pub(crate) lifetime_s: i64,
    /// Grant and origin of the key.
    pub(crate) key: ClientKey,
    /// Digest of the key whose holder requests a renewal; otherwise empty.
    pub(crate) renews: Bytes,
}

impl ClientCertificateOrder {
    /// Signs the certificate and returns it with the operation that records it.
    pub(crate) fn sign(
        self,
        keys: &CaKeyStore,
        ca_state: &CaState,
        now: Timestamp,
    ) -> Result<(CertificateChain, Op), CaRequestError> {
        let user = self.key.user.clone();
        let subject = match self.key.kind() {
            CertificateKind::Client => CertificateSubject::Client { user },
            CertificateKind::Admin => CertificateSubject::Admin { user },
            _ => return Err(CaError::Malformed.into()),
        };

        let lifetime = Duration::from_secs(self.lifetime_s.max(0).unsigned_abs());
        let validity = Validity::from_now(now, lifetime);
        let (chain, root) = keys.sign(ca_state, &self.csr_der, &subject, validity)?;
        let op = record_op(&chain, ClientKey { root, ..self.key }, self.renews);
        Ok((chain, op))
    }
}

/// Returns the lifetime of a key's first certificate unless an administrator chooses one, in seconds.
pub(crate) fn default_lifetime_s(key: &ClientKey, lifetimes: CertificateLifetimes) -> i64 {
    match (key.kind(), key.renewal()) {
        // Files that are copied to an application's host are usually never touched again.
        (CertificateKind::Client, KeyRenewal::Holder) => APPLICATION_LIFETIME_S,
        _ => seconds(lifetimes.client),
    }
}

/// Returns the operation that records a certificate. `key` supplies the fields that the certificate lacks.
pub(crate) fn record_op(chain: &CertificateChain, key: ClientKey, renews: Bytes) -> Op {
    let key = ClientKey {
        sha256: key_digest(chain),
        serial: chain.serial.as_bytes().to_vec().into(),
        not_after_unix_s: chain.validity.not_after.unix_s(),
        ..key
    };
    Op::CertificateIssued(CertificateIssued {
        key: Some(key),
        renews,
    })
}

/// Writes an audit event for a change that has taken effect, and so stands if that fails.
pub(crate) async fn audit(handle: &MemberHandle, event: AuditEvent) {
    let AuditEvent {
        operation, detail, ..
    } = event.clone();
    if let Err(error) = handle.audit(event).await {
        tracing::warn!(%error, operation, detail, "failed to write audit event");
    }
}

impl CaHandle<'_> {
    /// Returns this member as the host of a key.
    pub(crate) fn own_host(self) -> KeyHost {
        let own = self.handle.identity();
        KeyHost {
            member_name: own.name.clone(),
            member_id: own.member_id.0,
        }
    }

    /// Returns the addresses of a member's host, whether its URLs have them or a host name.
    pub async fn addresses_of(self, member: &pb::Member) -> Vec<IpAddr> {
        let (peer, client) = self.resolve_member(member).await;
        [peer, client].concat()
    }

    /// Returns the addresses of a member's peer URLs, and those of its client URLs.
    async fn resolve_member(self, member: &pb::Member) -> (Vec<IpAddr>, Vec<IpAddr>) {
        join(
            self.resolve(&member.peer_urls),
            self.resolve(&member.client_urls),
        )
        .await
    }

    async fn resolve(self, urls: &[String]) -> Vec<IpAddr> {
        let urls = Vec::from_iter(urls.iter().filter_map(|url| PeerUrl::parse(url).ok()));

        let mut lookups = Vec::new();
        for url in &urls {
            lookups.push(self.handle.transport().addresses_of(url));
        }
        join_all(lookups).await.concat()
    }

    /// Returns the member whose host has this address.
    async fn host_at(self, address: IpAddr) -> Option<KeyHost> {
        let members = self.handle.members();
        let mut lookups = Vec::new();
        for member in &members {
            lookups.push(self.resolve_member(member));
        }
        let addresses = join_all(lookups).await;

        // A client URL can have a name that all members share, so a peer URL counts more. Members that share a host also share
        // its address, and this member then stands for all of them.
        let own = self.own_host();
        let candidates = members.into_iter().zip(addresses);
        let best = candidates
            .filter(|(_, (peer, client))| peer.contains(&address) || client.contains(&address))
            .max_by_key(|(member, (peer, _))| {
                (peer.contains(&address), member.id == own.member_id)
            });

        let found = best.map(|(member, _)| KeyHost {
            member_name: member.name,
            member_id: member.id,
        });
        // A host's own name often resolves to another loopback address than the one that its requests come from.
        found.or(address.is_loopback().then_some(own))
    }

    /// Returns a record that has only the origin of a key. Without a name server, this takes seconds.
    pub(crate) async fn key_from(self, origin: KeyOrigin) -> ClientKey {
        let KeyOrigin::Address(address) = origin else {
            return ClientKey {
                hosts: vec![self.own_host()],
                ..ClientKey::default()
            };
        };

        let address = address.to_canonical();
        ClientKey {
            hosts: Vec::from_iter(self.host_at(address).await),
            address: address.to_string(),
            ..ClientKey::default()
        }
    }

    /// Signs and records a client or administrator certificate.
    pub(crate) async fn issue_to_client(
        self,
        keys: &CaKeyStore,
        ca_state: &CaState,
        mut order: ClientCertificateOrder,
    ) -> Result<CertificateChain, CaRequestError> {
        order.key.uses_role = self.must_use_role(&order.key);

        // Use the same timestamp for both, so that the recorded lifetime is exact and does not drift across renewals.
        let now = self.handle.time().now;
        let (chain, op) = order.sign(keys, ca_state, now)?;
        self.propose_ca_op(super::rotation::at(now, op)).await?;
        Ok(chain)
    }
}

impl From<RenewalError> for CaRequestError {
    fn from(error: RenewalError) -> Self {
        Self::Precondition(format!(
            "{error}: get a new one with `kvorum app add NAME --remote` or `kvorum admin add NAME --remote` on a member's host"
        ))
    }
}
