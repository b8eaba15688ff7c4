//! Choice of the lease that the editor attaches to a key.

use kvorum_admin_api::{LeaseId, format};
use serde::{Deserialize, Serialize};

/// TTL that is suggested for a new lease, in seconds.
pub const DEFAULT_TTL_S: i64 = 3600;

/// Lease of the key after saving.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseChoice {
    /// The current lease, if there is one.
    #[default]
    Keep,
    Detach,
    /// The lease with this ID.
    Existing(LeaseId),
    /// A new lease with this TTL in seconds.
    New(i64),
}

impl LeaseChoice {
    /// Returns the value of the `option` element.
    pub fn option(&self) -> String {
        match self {
            Self::Keep => "keep".to_owned(),
            Self::Detach => "none".to_owned(),
            Self::Existing(id) => id.to_string(),
            Self::New(_) => "new".to_owned(),
        }
    }

    pub fn from_option(option: &str) -> Self {
        match option {
            "keep" => Self::Keep,
            "none" => Self::Detach,
            "new" => Self::New(DEFAULT_TTL_S),
            id => id.parse().map(Self::Existing).unwrap_or_default(),
        }
    }

    /// Returns the option of `etcdctl put` with its leading space.
    pub fn flag(&self, key_exists: bool) -> String {
        match self {
            Self::Keep if key_exists => " --ignore-lease".to_owned(),
            Self::Keep | Self::Detach => String::new(),
            Self::Existing(id) => format!(" --lease={id}"),
            Self::New(ttl_s) => format!(" --lease=$(etcdctl lease grant {ttl_s} | cut -d' ' -f2)"),
        }
    }

    /// Describes the consequence of the choice; `None` if nothing changes.
    pub fn describe(&self) -> Option<String> {
        match self {
            Self::Keep => None,
            Self::Detach => {
                Some("The key is detached from its lease and no longer expires.".to_owned())
            }
            Self::Existing(id) => Some(format!(
                "The key is deleted when lease {id} expires or is revoked."
            )),
            Self::New(ttl_s) => {
                let ttl = format::duration(ttl_s.unsigned_abs().saturating_mul(1000));
                Some(format!(
                    "The key is deleted after {ttl} unless its new lease is renewed."
                ))
            }
        }
    }
}
