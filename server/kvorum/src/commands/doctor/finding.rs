//! Result of one check.

use std::fmt;

use crate::error_chain::error_chain;

/// What a passed check found, or the problem and its remedy.
pub(super) type Verdict = anyhow::Result<String>;

#[derive(Debug)]
pub(super) struct Finding {
    /// What was checked: a file, or a name such as `disk`.
    pub(super) subject: String,
    pub(super) verdict: Verdict,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (label, detail) = outcome(&self.verdict);
        write!(f, "{label} {}: {detail}", self.subject)
    }
}

/// Returns `PASS` or `FAIL`, and the details.
pub(super) fn outcome(verdict: &Verdict) -> (&'static str, String) {
    match verdict {
        Ok(detail) => ("PASS", detail.clone()),
        Err(error) => ("FAIL", error_chain(error)),
    }
}
