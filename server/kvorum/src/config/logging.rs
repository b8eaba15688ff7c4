//! Logging settings.

use std::io::IsTerminal as _;

use tracing::Level;

use super::options;
use super::parser::ConfigParser;
use crate::logging::{LogConfig, LogFormat};

pub(super) fn read(parser: &mut ConfigParser) -> Option<LogConfig> {
    let is_configured = parser.is_set(options::LOG_LEVEL) || parser.is_set(options::LOG_FORMAT);
    let welcome = if parser.is_set(options::WELCOME) {
        parser.flag(options::WELCOME)?
    } else {
        !is_configured && std::io::stderr().is_terminal()
    };

    let level = parser.read(options::LOG_LEVEL, |text| match text {
        "debug" => Ok(Level::DEBUG),
        "info" => Ok(Level::INFO),
        "warn" => Ok(Level::WARN),
        "error" => Ok(Level::ERROR),
        _ => Err("use debug, info, warn or error".into()),
    });

    let format = parser.read(options::LOG_FORMAT, |text| match text {
        "json" => Ok(LogFormat::Json),
        "text" => Ok(LogFormat::Text),
        _ => Err("use json or text".into()),
    });
    let level = level?;
    let format = format?;

    // The welcome message should not be buried in JSON lines, so it changes the defaults.
    let use_interactive_default = |is_set: bool| welcome && !is_set;

    Some(LogConfig {
        level: if use_interactive_default(parser.is_set(options::LOG_LEVEL)) {
            Level::WARN
        } else {
            level
        },
        format: if use_interactive_default(parser.is_set(options::LOG_FORMAT)) {
            LogFormat::Text
        } else {
            format
        },
        welcome,
    })
}
