//! Deliberate bugs that the checkers must detect: a checker that never fails proves nothing.

pub use kvorum_core::mutants::Mutant;
