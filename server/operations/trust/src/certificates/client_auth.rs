//! Client certificate authentication, at the handshake and for the lifetime of the connection. [`verdict`](super::verdict)
//! decides.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_core::ca::{CaState, access_end};
use kvorum_member::{AdminIdentity, MemberHandle};
use kvorum_peer::WallClock;
use kvorum_pki::tls::ClientCheck;
use kvorum_pki::{CertificateError, CertificateIdentity, ClientClaim, IdentityKind, TrustStore};
use kvorum_proto::kvorumpb::PresentedKey;
use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;
use tokio::time::timeout;

use super::keys_in_use::{KeysInUse, OpenConnection};
use super::options::ROOT_USER;
use super::unrecorded::Sightings;
use super::verdict::{Holder, Presented, Signature, Verdict, judge};

/// Time for which a connection waits for the record of a key that may be a member's own. A member records its key after it has
/// written the files.
const OWN_KEY_WAIT: Duration = Duration::from_secs(5);

/// Client identified by a certificate from the cluster CA.
#[derive(Debug)]
pub struct VerifiedClient {
    identity: CertificateIdentity,
    key: Arc<PresentedKey>,
    chain: Vec<CertificateDer<'static>>,
    claim: ClientClaim,
    /// The trust store of the last verdict, and what it says about the chain.
    signature: RefCell<(Arc<TrustStore>, Signature)>,
    address: IpAddr,
    /// End of its access as of the last verdict. A renewal moves it.
    end: Cell<Timestamp>,
    _connection: OpenConnection,
}

impl VerifiedClient {
    /// Returns the user of the certificate; `None` if it names no user.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.identity.user()
    }

    /// Returns the administrator identity if this is an administrator certificate. Its user may have lost the root role.
    #[must_use]
    pub fn administrator(&self) -> Option<AdminIdentity> {
        let user = self.user().filter(|_| self.identity.is_admin())?;
        Some(AdminIdentity {
            user: user.to_owned(),
            serial: self.identity.serial.to_string(),
        })
    }

    /// Returns the key, for a later check against the replicated state.
    #[must_use]
    pub const fn key(&self) -> &Arc<PresentedKey> {
        &self.key
    }
}

/// Verifies client certificates at the handshake and again while the connection is open.
#[derive(Clone, Debug)]
pub struct ClientCertAuthenticator {
    trust: watch::Receiver<Arc<TrustStore>>,
    /// The replicated state, once the member runs.
    ca_state: Arc<OnceLock<watch::Receiver<Arc<CaState>>>>,
    pub(crate) in_use: KeysInUse,
    pub(crate) sightings: Sightings,
    clock: WallClock,
}

impl ClientCertAuthenticator {
    pub(crate) fn new(trust: watch::Receiver<Arc<TrustStore>>, clock: WallClock) -> Self {
        Self {
            trust,
            ca_state: Arc::default(),
            in_use: KeysInUse::default(),
            sightings: Sightings::default(),
            clock,
        }
    }

    /// Judges all keys by this state from now on.
    pub(crate) fn follow(&self, ca_state: watch::Receiver<Arc<CaState>>) {
        self.ca_state.get_or_init(|| ca_state);
    }

    fn ca_state(&self) -> Arc<CaState> {
        let current = self.ca_state.get().map(|state| state.borrow().clone());
        current.unwrap_or_default()
    }

    fn read(&self, chain: &[CertificateDer<'_>]) -> Result<ClientClaim, CertificateError> {
        let domain = self.trust.borrow().domain;
        ClientClaim::read(chain, domain)
    }

    fn judge(&self, chain: &[CertificateDer<'_>], claim: &ClientClaim, now: Timestamp) -> Verdict {
        let trust = self.trust.borrow().clone();
        let signature = &Signature::new();
        judge(
            Presented {
                chain,
                claim,
                signature,
            },
            &self.ca_state(),
            &trust,
            now,
        )
    }

    /// Returns the check of the listeners' handshakes.
    ///
    /// A handshake cannot wait for this member to catch up. So a key without a record passes it, until [`identify`](Self::identify)
    /// has confirmed that the record is missing.
    pub(crate) fn handshake_check(&self) -> ClientCheck {
        let this = self.clone();
        Arc::new(move |chain, now| {
            let claim = this.read(chain)?;
            match this.judge(chain, &claim, now).accepted() {
                Err(CertificateError::Unrecorded)
                    if !this.sightings.is_rejected(&claim.key_sha256) =>
                {
                    Ok(())
                }
                verdict => verdict.map(drop),
            }
        })
    }

    /// Returns the check of the handshakes for a renewal. The renewal itself is judged after a read barrier, and tells the
    /// client why its access has ended.
    pub(crate) fn renewal_check(&self) -> ClientCheck {
        let this = self.clone();
        Arc::new(
            move |chain, now| match this.judge(chain, &this.read(chain)?, now).accepted() {
                Err(
                    CertificateError::Unrecorded
                    | CertificateError::AccessEnded
                    | CertificateError::Expired { .. },
                ) => Ok(()),
                verdict => verdict.map(drop),
            },
        )
    }

    /// Returns the digest of each key that was connected in the last day, with the last time at which it was.
    #[must_use]
    pub fn last_connections(&self, now: Timestamp) -> Vec<([u8; 32], Timestamp)> {
        self.in_use.last_connections(now)
    }

    /// Returns the client of a handshake with `address`. For a key without a record, this waits until the member has caught
    /// up, so that a key which was just issued works on every member.
    pub async fn identify(
        &self,
        member: &MemberHandle,
        chain: &[CertificateDer<'static>],
        address: IpAddr,
    ) -> Result<VerifiedClient, CertificateError> {
        let address = address.to_canonical();
        let claim = self.read(chain)?;
        let mut verdict = self.judge(chain, &claim, self.clock.time().now);

        let is_unrecorded =
            |verdict: &Verdict| verdict.rejection == Some(CertificateError::Unrecorded);
        if is_unrecorded(&verdict) {
            // Boxed, so that this rare path does not enlarge the future of every connection.
            let is_current = Box::pin(wait_for_record(member, &claim)).await;
            verdict = self.judge(chain, &claim, self.clock.time().now);

            let holder = verdict.holder.as_ref();
            if let Some(holder) = holder.filter(|_| is_current && is_unrecorded(&verdict)) {
                self.note_unrecorded(holder, address, true);
            }
        }

        let holder = verdict.accepted()?;
        self.note_if_unlisted(&holder, address);

        let Holder { identity, key } = holder;
        let now = self.clock.time().now;
        Ok(VerifiedClient {
            key: Arc::new(key),
            _connection: self.in_use.connect(identity.key_sha256, address, now),
            end: Cell::new(identity.not_after),
            chain: chain.to_vec(),
            claim,
            signature: RefCell::new((self.trust.borrow().clone(), Signature::new())),
            address,
            identity,
        })
    }

    /// Notes a client that owes its access, or the end of it, only to the signature on its certificate.
    fn note_if_unlisted(&self, holder: &Holder, address: IpAddr) {
        let ca_state = self.ca_state();
        let record = ca_state.client_keys.get(&holder.key.sha256);
        let end_unix_s = holder.identity.not_after.unix_s();

        if !holder.key.is_declared && record.is_none_or(|key| access_end(key) < end_unix_s) {
            self.note_unrecorded(holder, address, false);
        }
    }

    fn note_unrecorded(&self, holder: &Holder, address: IpAddr, is_rejected: bool) {
        let root = self.ca_state().issuer().map_or(0, |issuer| issuer.root);
        let now = self.clock.time().now;
        self.sightings.add(holder, root, address, now, is_rejected);
    }

    /// Returns the holder of a rejected chain if that is a revoked or expired certificate of the cluster CA, and `true`
    /// if it has expired. The client has not proven that it has the key.
    #[must_use]
    pub fn ended_client(
        &self,
        chain: &[CertificateDer<'static>],
    ) -> Option<(CertificateIdentity, bool)> {
        let claim = self.read(chain).ok()?;
        let Verdict { holder, rejection } = self.judge(chain, &claim, self.clock.time().now);
        let rejection = rejection.filter(CertificateError::is_ended_access)?;

        // The signature was verified before a certificate without a record was found to be revoked.
        let identity = holder.map(|holder| holder.identity).or(claim.identity.ok());
        let is_expired = matches!(rejection, CertificateError::Expired { .. });
        Some((identity?, is_expired))
    }

    /// Judges the client of an open connection again.
    pub fn check(&self, client: &VerifiedClient) -> Result<(), CertificateError> {
        let trust = self.trust.borrow().clone();
        let mut cached = client.signature.borrow_mut();
        if !Arc::ptr_eq(&cached.0, &trust) {
            *cached = (Arc::clone(&trust), Signature::new());
        }

        let presented = Presented {
            chain: &client.chain,
            claim: &client.claim,
            signature: &cached.1,
        };
        let now = self.clock.time().now;
        let holder = judge(presented, &self.ca_state(), &trust, now).accepted()?;

        // The list may have been full when the client connected.
        self.note_if_unlisted(&holder, client.address);

        // A section can move the key to another user.
        if holder.identity.kind != client.identity.kind {
            return Err(CertificateError::WrongHolder);
        }
        client.end.set(holder.identity.not_after);
        Ok(())
    }

    /// Returns `true` if the client's access has ended since it was last judged, unless it was extended meanwhile.
    #[must_use]
    pub fn is_past_its_end(&self, client: &VerifiedClient) -> bool {
        client.end.get() < self.clock.time().now.whole_second()
    }

    /// Waits for the trusted roots or the TLS configuration to change. Returns `false` if the certificate manager has stopped.
    pub async fn changed(&mut self) -> bool {
        self.trust.changed().await.is_ok()
    }
}

/// Waits until this member has the record of a key if there is one. Returns `false` if it cannot tell, for lack of a quorum.
async fn wait_for_record(member: &MemberHandle, claim: &ClientClaim) -> bool {
    let is_recorded = |state: &Arc<CaState>| state.client_keys.contains_key(&claim.key_sha256[..]);
    let mut ca_state = member.watch_ca_state();
    let is_current = tokio::select! {
        _ = ca_state.wait_for(is_recorded) => return true,
        barrier = member.read_barrier_across_elections() => barrier.is_ok(),
    };

    let own = IdentityKind::Admin(ROOT_USER.to_owned());
    let claimed = claim.identity.as_ref();
    if claimed.is_ok_and(|claimed| claimed.kind == own) {
        let _ = timeout(OWN_KEY_WAIT, ca_state.wait_for(is_recorded)).await;
    }
    is_current
}
