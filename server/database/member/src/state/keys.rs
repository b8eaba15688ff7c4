//! What a member knows about keys and certificates. Components above it provide all of this.

use std::sync::{Arc, OnceLock};

use kvorum_core::ca::CaState;
use kvorum_peer::ClusterTime;
use kvorum_pki::Validity;
use kvorum_pki::age_keys::PublicKey;
use kvorum_pki::seal::ClusterKey;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster_key::ClusterKeySource;

#[derive(Debug, Default)]
pub(crate) struct MemberKeys {
    /// Unset without a cluster CA.
    source: OnceLock<Arc<dyn ClusterKeySource>>,
    /// Public half of the recovery key, to which snapshots encrypt the cluster key.
    recovery_recipient: watch::Sender<Option<PublicKey>>,
    /// Validity of the certificate of the client listener, if it has one.
    server_certificate: Mutex<Option<Validity>>,
}

impl MemberKeys {
    pub(crate) fn set_source(&self, source: Arc<dyn ClusterKeySource>) {
        self.source.get_or_init(|| source);
    }

    pub(crate) fn source(&self) -> Option<&Arc<dyn ClusterKeySource>> {
        self.source.get()
    }

    pub(crate) fn cluster_key(&self, ca_state: &CaState) -> Option<ClusterKey> {
        self.source()?.open_cluster_key(ca_state)
    }

    pub(crate) fn set_recovery_recipient(&self, recipient: Option<PublicKey>) {
        self.recovery_recipient.send_replace(recipient);
    }

    pub(crate) fn recovery_recipient(&self) -> Option<PublicKey> {
        self.recovery_recipient.borrow().clone()
    }

    pub(crate) async fn wait_for_recovery_recipient(&self) {
        let mut changes = self.recovery_recipient.subscribe();
        let waited = changes.wait_for(Option::is_some).await;
        waited.expect("`self` keeps the sender alive");
    }

    pub(crate) fn set_server_certificate(&self, validity: Validity) {
        *self.server_certificate.lock() = Some(validity);
    }

    /// Returns the reason why clients with a correct clock would reject the client listener's certificate, if any.
    pub(crate) fn server_certificate_error(&self, time: ClusterTime) -> Option<String> {
        let validity = (*self.server_certificate.lock())?;
        (time.is_known && !validity.contains(time.now)).then(|| {
            let (from, until) = (validity.not_before, validity.not_after);
            format!("The server certificate is only valid from {from} to {until}. Renew it, or set the clock.")
        })
    }
}
