//! Logging settings.

use std::io::IsTerminal as _;

use kvorum_settings as catalog;
use tracing::Level;

use super::parser::ConfigParser;
use crate::logging::{LogConfig, LogFormat};

pub(crate) fn read(parser: &mut ConfigParser) -> Option<LogConfig> {
    let is_configured = parser.is_set(catalog::LOG_LEVEL) || parser.is_set(catalog::LOG_FORMAT);
    let welcome = if parser.is_set(catalog::WELCOME) {
        parser.flag(catalog::WELCOME)?
    } else {
        !is_configured && std::io::stderr().is_terminal()
    };

    let level = parser.choice(catalog::LOG_LEVEL);
    let format = parser.choice(catalog::LOG_FORMAT);
    let level = match level? {
        "debug" => Level::DEBUG,
        "warn" => Level::WARN,
        "error" => Level::ERROR,
        _ => Level::INFO,
    };
    let format = match format? {
        "text" => LogFormat::Text,
        _ => LogFormat::Json,
    };

    // The welcome message should not be buried in JSON lines, so it changes the defaults.
    let use_interactive_default = |is_set: bool| welcome && !is_set;

    Some(LogConfig {
        level: if use_interactive_default(parser.is_set(catalog::LOG_LEVEL)) {
            Level::WARN
        } else {
            level
        },
        format: if use_interactive_default(parser.is_set(catalog::LOG_FORMAT)) {
            LogFormat::Text
        } else {
            format
        },
        welcome,
    })
}
