//! What must hold, whatever happens to a cluster.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    /// A stale or duplicate process stops, and all members have the same history.
    OneHistory,
    /// The history contains every acknowledged write, and explains every response.
    NoSilentLoss,
    /// An intact member is not removed, replaced or stopped, and no member crashes.
    NoHarm,
    /// Writes commit while a majority is intact and connected.
    Progress,
    /// "Healthy" is true, and advised commands work.
    TruthfulStatus,
}

impl Invariant {
    pub(crate) fn violated(self, detail: impl fmt::Display) -> Violation {
        Violation {
            invariant: self,
            detail: detail.to_string(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("violation of {invariant:?}: {detail}")]
pub(crate) struct Violation {
    pub(crate) invariant: Invariant,
    detail: String,
}

pub(crate) type Outcome<T = ()> = Result<T, Violation>;
