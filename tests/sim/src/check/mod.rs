//! Correctness checks.
//!
//! `log_oracle` checks Raft's safety properties at every step, and `promises` each message against its sender's disk.
//! `history` checks the responses to clients at the end of a run. `known_stall` recognizes the one accepted exception
//! to progress. Start at `final_check` in `run.rs`, which shows the order of the checks.

pub(crate) mod history;
pub(crate) mod known_stall;
pub(crate) mod log_oracle;
pub(crate) mod promises;

/// Violation of a guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

pub(crate) type Checked = Result<(), Violation>;

/// Returns a violation as an error.
pub(crate) fn fail<T>(text: impl Into<String>) -> Result<T, Violation> {
    Err(Violation(text.into()))
}
