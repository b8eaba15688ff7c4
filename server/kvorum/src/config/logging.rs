//! Settings of the log.

use std::io::IsTerminal as _;

use tracing::Level;

use super::options;
use super::parser::ConfigParser;

/// Level and format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogConfig {
    /// Lowest level that is written.
    pub(crate) level: Level,
    /// Format of a line.
    pub(crate) format: LogFormat,
    /// Prints the next steps for people once the member serves.
    pub(crate) welcome: bool,
}

/// Format of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    /// One JSON object with etcd's field names.
    Json,
    /// Text.
    Text,
}

/// Parses both settings.
pub(super) fn read(reader: &mut ConfigParser) -> Option<LogConfig> {
    let is_chosen = reader.is_set(options::LOG_LEVEL) || reader.is_set(options::LOG_FORMAT);
    let welcome = if reader.is_set(options::WELCOME) {
        reader.flag(options::WELCOME)?
    } else {
        !is_chosen && std::io::stderr().is_terminal()
    };

    let level = reader.read(options::LOG_LEVEL, |text| match text {
        "debug" => Ok(Level::DEBUG),
        "info" => Ok(Level::INFO),
        "warn" => Ok(Level::WARN),
        "error" => Ok(Level::ERROR),
        _ => Err("use debug, info, warn or error".to_owned()),
    });

    let format = reader.read(options::LOG_FORMAT, |text| match text {
        "json" => Ok(LogFormat::Json),
        "text" => Ok(LogFormat::Text),
        _ => Err("use json or text".to_owned()),
    });
    let level = level?;
    let format = format?;
    let for_people = |is_set: bool| welcome && !is_set;
    Some(LogConfig {
        level: if for_people(reader.is_set(options::LOG_LEVEL)) {
            Level::WARN
        } else {
            level
        },
        format: if for_people(reader.is_set(options::LOG_FORMAT)) {
            LogFormat::Text
        } else {
            format
        },
        welcome,
    })
}
