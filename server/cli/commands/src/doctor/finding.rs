//! Result of one check.

use std::fmt;

use kvorum_daemon::error_chain::error_chain;

use crate::output::terminal::Tone;

/// What a passed check found, or the problem and its remedy, or [`Skipped`].
pub(super) type Verdict = anyhow::Result<String>;

/// Reason why a check does not apply or cannot run. It neither passes nor fails.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Skipped(String);

pub(super) fn skip(reason: impl Into<String>) -> Verdict {
    Err(Skipped(reason.into()).into())
}

/// Advice about a setup that works, but could be safer. It neither passes nor fails.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Advice(String);

pub(super) fn advise(text: String) -> Verdict {
    Err(Advice(text).into())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Pass,
    Fail,
    Skip,
    Note,
}

impl Outcome {
    pub(super) fn of(verdict: &Verdict) -> Self {
        match verdict {
            Ok(_) => Self::Pass,
            Err(error) if error.is::<Skipped>() => Self::Skip,
            Err(error) if error.is::<Advice>() => Self::Note,
            Err(_) => Self::Fail,
        }
    }

    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
            Self::Skip => "SKIP",
            Self::Note => "NOTE",
        }
    }

    pub(super) const fn tone(self) -> Tone {
        match self {
            Self::Pass => Tone::Good,
            Self::Fail => Tone::Critical,
            Self::Skip => Tone::Muted,
            Self::Note => Tone::Note,
        }
    }
}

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

/// Returns `PASS`, `FAIL`, `SKIP` or `NOTE`, and the details.
pub(super) fn outcome(verdict: &Verdict) -> (&'static str, String) {
    let detail = match verdict {
        Ok(detail) => detail.clone(),
        Err(error) => error_chain(error),
    };
    (Outcome::of(verdict).label(), detail)
}
