//! Configuration errors. Each is one line that names the setting, its value and source, and the remedy.

use std::fmt;

pub(crate) use kvorum_member::settings::values::InvalidValue;
use kvorum_pki::redact;

/// Quoted values are truncated to this many characters.
const VALUE_CHARS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{key}: {} ({origin}): {reason}", quote_setting(.key, .value))]
    Value {
        key: String,
        value: String,
        /// The flag, variable or file that set the value.
        origin: String,
        reason: String,
    },
    /// `advertise` is `auto`, and the network may not be up yet.
    #[error(
        "advertise: failed to select an address: found none, or several and no default route; specify one"
    )]
    NoAddress,
    /// A problem that is not about a single value, such as a conflict or an unknown setting.
    #[error("{0}")]
    Other(String),
}

impl ConfigError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self::Other(redact::message(&message.into()))
    }

    pub(crate) fn invalid_value(
        key: &str,
        source: &impl fmt::Display,
        value: &str,
        reason: &str,
    ) -> Self {
        Self::Value {
            key: key.to_owned(),
            value: value.to_owned(),
            origin: source.to_string(),
            reason: redact::message(reason),
        }
    }
}

/// Like [`quote_value`], but hides the whole value of a setting that is a secret.
pub(crate) fn quote_setting(name: &str, value: &str) -> String {
    match kvorum_settings::host_setting(name) {
        Some(setting) if setting.is_secret => redact::HIDDEN.to_owned(),
        _ => quote_value(value),
    }
}

/// Formats a value for a message: without secrets, quoted, escaped and shortened.
pub(crate) fn quote_value(value: &str) -> String {
    let value = redact::input(value);
    let mut cut: String = value.chars().take(VALUE_CHARS_MAX).collect();
    if cut.len() < value.len() {
        cut.push('…');
    }
    format!("{cut:?}")
}
