//! A short finding.

/// A text with the level of its marker: `good`, `unknown`, `warning` or `critical`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub level: &'static str,
    pub text: String,
}
