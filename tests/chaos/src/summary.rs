//! The verdict of a run, with safety apart from the accuracy of the status.

use std::fmt;

use crate::invariant::{Invariant, Violation};

/// What the checks of one or more rounds have found.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) violations: Vec<Violation>,
    /// Number of histories that were checked without a violation.
    pub(crate) histories: usize,
    /// Those among them in which the linearizability search has reached its step limit for a key.
    pub(crate) undecided: usize,
}

impl Summary {
    pub(crate) fn add(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.histories += other.histories;
        self.undecided += other.undecided;
    }

    /// Returns the number of violations of these invariants.
    pub(crate) fn count(&self, invariants: &[Invariant]) -> usize {
        let violations = self.violations.iter();
        violations
            .filter(|violation| invariants.contains(&violation.invariant))
            .count()
    }

    /// Returns why the run has failed; `None` if it has passed.
    pub(crate) fn failure(&self) -> Option<&'static str> {
        if !self.violations.is_empty() {
            Some("an invariant was violated")
        } else if self.histories == 0 {
            Some("no history was checked")
        } else if 2 * self.undecided > self.histories {
            Some("linearizability is undecided for most histories")
        } else {
            None
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let safety = [
            Invariant::OneHistory,
            Invariant::NoSilentLoss,
            Invariant::NoHarm,
        ];

        writeln!(
            f,
            "safety (lost writes, linearizability, watches, crashes): {} violations; {} histories checked, {} of them undecided",
            self.count(&safety),
            self.histories,
            self.undecided
        )?;
        writeln!(
            f,
            "progress: {} violations",
            self.count(&[Invariant::Progress])
        )?;
        write!(
            f,
            "accuracy of the status: {} violations",
            self.count(&[Invariant::TruthfulStatus])
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_fails_unless_half_of_its_histories_are_decided() {
        let has_passed = |histories, undecided| {
            let summary = Summary {
                histories,
                undecided,
                ..Summary::default()
            };
            summary.failure().is_none()
        };

        assert!(has_passed(4, 2));
        assert!(!has_passed(4, 3));
        assert!(!has_passed(0, 0));
    }
}
