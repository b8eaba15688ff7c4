//! Logging to standard error, as JSON lines with etcd's field names (level, ts, caller, msg) or as text. Recent lines
//! are also kept in memory for the console.

mod recent_lines;
mod writer;

use std::fmt;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_admin_api::{LogLevel, LogLine};
use kvorum_member::AUDIT_LOG_TARGET;
use kvorum_pki::redact;
use kvorum_telemetry::member_names;
use kvorum_types::Timestamp;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, reload};

pub(crate) use recent_lines::read as read_recent;
use writer::LogWriter;
pub(crate) use writer::flush;

/// Handle for changing the log level at runtime, and the configuration at startup.
static FILTER: OnceLock<(reload::Handle<Targets, Registry>, LogConfig)> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogConfig {
    /// Least severe level that is logged.
    pub(crate) level: Level,
    pub(crate) format: LogFormat,
    /// Print getting-started instructions once the member is ready.
    pub(crate) welcome: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    /// One JSON object with etcd's field names.
    Json,
    /// Human-readable text.
    Text,
}

/// Returns the filter for a level. Libraries log only warnings and errors.
fn filter(level: Level, welcome: bool) -> Targets {
    let libraries = level.min(Level::WARN);
    // No level hides audit events from a log collector. With the instructions, the reader is a person at a terminal.
    let audit = if welcome { level } else { Level::INFO };

    Targets::new()
        .with_default(libraries)
        // h2 warns about the responses to our own pings.
        .with_target("h2", libraries.min(Level::ERROR))
        // rustls warns about each unusual handshake. The listeners log those that fail, at a limited rate.
        .with_target("rustls", libraries.min(Level::ERROR))
        .with_target("kvorum", level)
        .with_target(AUDIT_LOG_TARGET, audit)
}

pub(crate) fn set_level(level: Level) {
    if let Some((handle, logging)) = FILTER.get()
        && let Err(error) = handle.reload(filter(level, logging.welcome))
    {
        tracing::warn!(%error, "failed to change the log level");
    }
}

/// Installs the global subscriber.
pub(crate) fn start(logging: LogConfig) {
    let (targets, handle) = reload::Layer::new(filter(logging.level, logging.welcome));
    let dropped: fn(u64) -> Vec<u8> = match logging.format {
        LogFormat::Json => |count| dropped_line(count, LogFormat::Json),
        LogFormat::Text => |count| dropped_line(count, LogFormat::Text),
    };
    let output = writer::start(dropped).map_or(LogWriter::Direct, LogWriter::Queued);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(move || output)
        .event_format(LogFormatter {
            format: logging.format,
            has_priorities: is_journal(),
        });
    let subscriber = tracing_subscriber::registry().with(targets).with(lines);

    // Fails only if a subscriber is already installed, which then stays in use.
    if subscriber.try_init().is_ok() {
        let _ = FILTER.set((handle, logging));
    }
}

/// Returns `true` if standard error is connected to the journal. See `JOURNAL_STREAM` in systemd.exec(5).
pub(crate) fn is_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    let stderr = rustix::fs::fstat(std::io::stderr());
    stderr.is_ok_and(|stderr| stream == format!("{}:{}", stderr.st_dev, stderr.st_ino))
}

struct LogFormatter {
    format: LogFormat,
    /// Prefix each line with its priority for the journal. See sd-daemon(3).
    has_priorities: bool,
}

impl<S, N> FormatEvent<S, N> for LogFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        let caller = metadata.file().map(|file| {
            let file = file.rsplit_once("/src/").map_or(file, |(_, name)| name);
            format!("{file}:{}", metadata.line().unwrap_or_default())
        });

        let record = LogRecord {
            level: log_level(*metadata.level()),
            ts: timestamp(SystemTime::now()),
            caller: caller.unwrap_or_else(|| metadata.target().to_owned()),
            fields,
        };
        // The recent lines go into support bundles, and the console has its own page for audit events.
        if metadata.target() != AUDIT_LOG_TARGET {
            recent_lines::record(record.line(metadata.target())?);
        }

        if self.has_priorities {
            let priority = match record.level {
                LogLevel::Error => 3,
                LogLevel::Warn => 4,
                LogLevel::Info => 6,
                LogLevel::Debug => 7,
            };
            write!(writer, "<{priority}>")?;

            // The journal has the time and the level already.
            if self.format == LogFormat::Text {
                record.fields.write_text(&mut writer)?;
                return writer.write_char('\n');
            }
        }

        record.write(self.format, &mut writer)
    }
}

/// Returns the line that reports dropped lines.
fn dropped_line(count: u64, format: LogFormat) -> Vec<u8> {
    let mut fields = Fields {
        message: "log lines were dropped because the reader is slow or blocked".to_owned(),
        ..Fields::default()
    };
    fields.rest.insert("lines".to_owned(), count.into());

    let record = LogRecord {
        level: LogLevel::Warn,
        ts: timestamp(SystemTime::now()),
        caller: "log.rs".to_owned(),
        fields,
    };

    let mut line = String::new();
    // Cannot fail for a string.
    let _ = record.write(format, &mut Writer::new(&mut line));
    line.into_bytes()
}

struct LogRecord {
    level: LogLevel,
    ts: String,
    caller: String,
    fields: Fields,
}

impl LogRecord {
    fn write(self, format: LogFormat, writer: &mut Writer<'_>) -> fmt::Result {
        match format {
            LogFormat::Json => self.write_json(writer),
            LogFormat::Text => self.write_text(writer),
        }
    }

    fn write_json(self, writer: &mut Writer<'_>) -> fmt::Result {
        let text = |text: String| Value::String(text);
        write!(
            writer,
            "{{\"level\":{:?},\"ts\":{:?},\"caller\":{},\"msg\":{}",
            self.level.name(),
            self.ts,
            text(self.caller),
            text(self.fields.message),
        )?;
        for (name, value) in self.fields.rest {
            write!(writer, ",{}:{value}", text(name))?;
        }

        writer.write_str("}\n")
    }

    fn write_text(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{} {:5} ", self.ts, self.level.name())?;
        self.fields.write_text(writer)?;
        writer.write_char('\n')
    }

    /// Returns the line for the console. `target` is the module that logged it.
    fn line(&self, target: &str) -> Result<LogLine, fmt::Error> {
        let mut text = String::new();
        self.fields.write_text(&mut Writer::new(&mut text))?;
        let component = target.split("::").next().unwrap_or_default();
        Ok(LogLine {
            time: self.ts.clone(),
            level: self.level,
            component: component.trim_start_matches("kvorum_").to_owned(),
            text,
        })
    }
}

/// Fields of one event. A repeated name replaces the earlier value.
#[derive(Default)]
struct Fields {
    message: String,
    rest: Map<String, Value>,
}

impl Fields {
    fn write_text(&self, writer: &mut Writer<'_>) -> fmt::Result {
        writer.write_str(&self.message)?;
        for (name, value) in &self.rest {
            // Clients choose some values, and must not be able to forge a line or control a terminal.
            let needs_quotes = |c: char| c == ' ' || c == '"' || c.is_control();
            match value {
                Value::String(text) if !text.contains(needs_quotes) => {
                    write!(writer, " {name}={text}")?;
                }
                value => write!(writer, " {name}={value}")?,
            }
        }

        Ok(())
    }

    fn put(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            (name, Value::String(id)) if member_names::LOG_FIELDS.contains(&name) => {
                let member = member_names::lookup(&id).unwrap_or(id);
                self.rest.insert(name.to_owned(), member.into());
            }
            (name, value) => {
                self.rest.insert(name.to_owned(), value);
            }
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = redact::message(&format!("{value:?}"));
        // A list of plain strings is formatted like JSON, and remains a list.
        let list = text
            .starts_with('[')
            .then(|| serde_json::from_str(&text).ok())
            .flatten();
        self.put(field, list.unwrap_or(Value::String(text)));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, Value::String(redact::message(value)));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value.into());
    }
}

fn log_level(level: Level) -> LogLevel {
    match level {
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        Level::DEBUG | Level::TRACE => LogLevel::Debug,
    }
}

/// Formats a time in UTC with microseconds, like etcd.
fn timestamp(now: SystemTime) -> String {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = (Timestamp::EPOCH + since).to_string();
    format!(
        "{}.{:06}Z",
        seconds.trim_end_matches('Z'),
        since.subsec_micros()
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn timestamps_match_etcd_format() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00.000007Z"),
            (951_782_400, "2000-02-29T00:00:00.000007Z"),
            (1_709_164_799, "2024-02-28T23:59:59.000007Z"),
            (1_798_761_600, "2027-01-01T00:00:00.000007Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000007Z"),
        ] {
            let time = UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_micros(7);
            assert_eq!(timestamp(time), expected);
        }
    }

    #[test]
    fn json_uses_etcd_fields_and_escapes_text() {
        let mut fields = Fields {
            message: "say \"hi\"\n".to_owned(),
            ..Fields::default()
        };
        fields
            .rest
            .insert("urls".to_owned(), "http://[::1]:1".into());
        fields.rest.insert("count".to_owned(), 3.into());

        let record = LogRecord {
            level: LogLevel::Info,
            ts: "T".to_owned(),
            caller: "a.rs:1".to_owned(),
            fields,
        };
        let recent = record.line("kvorum_peer::hub").expect("a line");
        assert_eq!(recent.component, "peer");
        assert_eq!(recent.text, "say \"hi\"\n count=3 urls=http://[::1]:1");

        let mut line = String::new();
        record
            .write_json(&mut Writer::new(&mut line))
            .expect("writes to a string");

        let value: Value = serde_json::from_str(&line).expect("is JSON");
        assert_eq!(value["level"], "info");
        assert_eq!(value["ts"], "T");
        assert_eq!(value["caller"], "a.rs:1");
        assert_eq!(value["msg"], "say \"hi\"\n");
        assert_eq!(value["urls"], "http://[::1]:1");
        assert_eq!(value["count"], 3);
    }

    #[test]
    fn handshakes_cannot_flood_the_log() {
        assert!(!filter(Level::INFO, false).would_enable("rustls::msgs::handshake", &Level::WARN));
    }

    #[test]
    fn only_the_instructions_hide_audit_events() {
        let shows =
            |level, welcome| filter(level, welcome).would_enable(AUDIT_LOG_TARGET, &Level::INFO);
        assert!(shows(Level::ERROR, false) && shows(Level::INFO, true));
        assert!(!shows(Level::WARN, true));
    }
}
