//! The versions of a key that are edited and compared.

use kvorum_admin_api::{KeyDetail, LeaseId};
use serde::{Deserialize, Serialize};

use crate::text::bytes::{self, is_kubernetes_key};

/// Version of a key with its complete value. The default is a key that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub value: Vec<u8>,
    /// Decoded form of a Kubernetes object.
    pub yaml: Option<String>,
    /// Modification revision; 0 if the key does not exist.
    pub revision: i64,
    /// ID of the attached lease, or empty.
    pub lease: Option<LeaseId>,
    /// Whether the key is masked, and this value was revealed.
    pub is_revealed: bool,
}

impl From<KeyDetail> for Version {
    fn from(detail: KeyDetail) -> Self {
        let value = detail.value.bytes();
        let is_object =
            bytes::readable(&value).is_none() || is_kubernetes_key(&detail.summary.key.bytes());
        Self {
            value,
            yaml: detail.yaml.filter(|_| is_object),
            revision: detail.summary.mod_revision,
            lease: detail.summary.lease,
            is_revealed: detail.is_revealed,
        }
    }
}
