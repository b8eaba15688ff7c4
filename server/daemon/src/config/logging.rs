//! Logging settings.

use std::io::IsTerminal as _;

use kvorum_settings as catalog;
use tracing::Level;

use super::parser::ConfigParser;
use crate::logging::{LogConfig, LogFormat, is_journal};

pub(crate) fn read(parser: &mut ConfigParser) -> Option<LogConfig> {
    let is_configured = parser.is_set(catalog::LOG_LEVEL) || parser.is_set(catalog::LOG_FORMAT);
    let welcome = if parser.is_set(catalog::WELCOME) {
        parser.flag(catalog::WELCOME)?
    } else {
        !is_configured && std::io::stderr().is_terminal()
    };

    let level = parser.choice(catalog::LOG_LEVEL);
    // People read the journal, but collectors of etcd's log expect JSON there too.
    let format = if parser.is_set(catalog::LOG_FORMAT) {
        parser.choice(catalog::LOG_FORMAT)
    } else if welcome || (is_journal() && parser.etcd.is_none()) {
        Some("text")
    } else {
        Some("json")
    };
    let level = match level? {
        // The welcome message should not be buried in log lines.
        _ if welcome && !parser.is_set(catalog::LOG_LEVEL) => Level::WARN,
        "debug" => Level::DEBUG,
        "warn" => Level::WARN,
        "error" => Level::ERROR,
        _ => Level::INFO,
    };
    let format = match format? {
        "text" => LogFormat::Text,
        _ => LogFormat::Json,
    };

    Some(LogConfig {
        level,
        format,
        welcome,
    })
}
