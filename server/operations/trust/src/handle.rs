//! Access to the cluster CA of a running member.

use std::any::Any;
use std::sync::Arc;

use kvorum_core::ca::default_cluster_name;
use kvorum_member::MemberHandle;
use kvorum_pki::age_keys::PrivateKey;

use crate::key_store::CaKeyStore;

/// API for the cluster CA and its certificates. Its methods are in the modules of their topics.
#[derive(Clone, Copy, Debug)]
pub struct CaHandle<'a> {
    pub(crate) handle: &'a MemberHandle,
}

/// Adds [`ca`](Self::ca) to a member.
pub trait MemberCa {
    /// Returns the API for the cluster CA and its certificates.
    fn ca(&self) -> CaHandle<'_>;
}

impl MemberCa for MemberHandle {
    fn ca(&self) -> CaHandle<'_> {
        CaHandle { handle: self }
    }
}

impl CaHandle<'_> {
    /// Returns the name of the cluster for when none is configured; `None` without a cluster CA.
    #[must_use]
    pub fn default_cluster_name(self) -> Option<String> {
        // A new member has the trust domain in its files before it has received the replicated state.
        default_cluster_name(self.handle.ca_state().trust_domain())
            .or_else(|| default_cluster_name(&self.key_store()?.domain.0))
    }

    /// Returns the key of `pki/member.key`; `None` without a cluster CA.
    #[must_use]
    pub fn member_key(self) -> Option<PrivateKey> {
        Some(self.key_store()?.member_key.clone())
    }

    /// Returns the keys that the certificate manager has given to the member; `None` without a cluster CA.
    pub(crate) fn key_store(self) -> Option<Arc<CaKeyStore>> {
        let source: Arc<dyn Any + Send + Sync> = self.handle.key_source()?;
        Some(
            source
                .downcast()
                .expect("only the certificate manager sets the key source"),
        )
    }
}
