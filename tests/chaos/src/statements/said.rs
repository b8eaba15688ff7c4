//! What kvorum said, as an outsider reads it: JSON, exit codes, metrics and HTTP requests.
//!
//! A missing field reads as null, and so becomes a missing statement instead of an error.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::rules::{Level, Seconds};
use crate::model::HostId;

/// The number of hosts of the largest site.
pub(super) const HOSTS_MAX: usize = 3;
/// Path of the webhook.
pub(super) const ALERTS_PATH: &str = "/alerts";

/// Returns the Unix time.
pub(super) fn now() -> Seconds {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    elapsed.expect("the clock is set").as_secs_f64()
}

/// Returns the name of a host's member.
pub(super) fn name(host: HostId) -> String {
    format!("kv{host}")
}

/// Returns the path of a host's heartbeats.
pub(super) fn ping_path(host: HostId) -> String {
    format!("/ping/{host}")
}

/// Returns the elements of an array, and none for any other value.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns a string, which is empty for any other value.
pub(super) fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Converts a field with milliseconds.
pub(super) fn seconds_of(milliseconds: &Value) -> Option<Seconds> {
    milliseconds.as_f64().map(|number| number / 1000.0)
}

/// Converts a severity. Returns `None` for a good or an unknown one.
pub(super) fn level_of(severity: &Value) -> Option<Level> {
    match severity.as_str()? {
        "advice" => Some(Level::Advice),
        "warning" => Some(Level::Warning),
        "critical" => Some(Level::Critical),
        _ => None,
    }
}

/// Returns the series of a metric in Prometheus's text format, each as the value of `label` and its own value.
pub(super) fn series(metrics: &str, metric: &str, label: &str) -> Vec<(String, f64)> {
    let marker = format!("{label}=\"");
    let parse = |line: &str| {
        let (labels, value) = line.strip_prefix(metric)?.rsplit_once(' ')?;
        let labeled = labels.split_once(marker.as_str());
        let label_value = labeled.and_then(|(_, rest)| rest.split('"').next());
        let value = value.parse::<f64>().ok()?;
        Some((label_value.unwrap_or_default().to_owned(), value))
    };
    metrics.lines().filter_map(parse).collect()
}

/// An interval of Unix time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) start: Seconds,
    /// Infinite while the interval lasts.
    pub(super) end: Seconds,
}

impl Span {
    pub(super) const fn new(start: Seconds, end: Seconds) -> Self {
        Self { start, end }
    }

    pub(super) const fn at(time: Seconds) -> Self {
        Self::new(time, time)
    }

    pub(super) fn seconds(self) -> Seconds {
        self.end - self.start
    }

    pub(super) fn middle(self) -> Seconds {
        self.start + self.seconds() / 2.0
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }

    pub(super) fn contains(self, other: Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }

    /// Returns the interval with an earlier start.
    pub(super) fn reaching_back(self, seconds: Seconds) -> Self {
        Self::new(self.start - seconds, self.end)
    }
}

/// A statement that something is wrong.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) level: Level,
    /// False for the last known result of a check that cannot be evaluated.
    pub(super) is_current: bool,
    pub(super) text: String,
}

impl Alert {
    /// Reads the name, subject, title and detail of a check.
    pub(super) fn new(check: &Value, level: Level) -> Self {
        let parts = ["subject", "title", "detail"].map(|field| text_of(&check[field]));
        Self {
            name: text_of(&check["name"]).to_owned(),
            subject: text_of(&check["subject"]).to_owned(),
            level,
            is_current: true,
            text: parts.join(" | "),
        }
    }

    /// Returns `None` unless a check of `kvorum status` counts as a warning or worse.
    pub(super) fn of_check(check: &Value) -> Option<Self> {
        let current = level_of(&check["severity"]);
        let last = level_of(&check["last_severity"]).map(|level| level.min(Level::Warning));
        let level = current.or(last)?;

        (level >= Level::Warning && check["is_dismissed"] != true).then(|| Self {
            is_current: current.is_some(),
            ..Self::new(check, level)
        })
    }

    pub(super) fn names(&self, host: HostId) -> bool {
        self.text.contains(name(host).as_str())
    }

    pub(super) fn names_a_host(&self) -> bool {
        (1..=HOSTS_MAX).any(|host| self.names(host))
    }
}

/// One run of `kvorum status --json` on a host, and the metrics right after it.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) host: HostId,
    pub(super) span: Span,
    pub(super) exit_code: Option<i32>,
    /// Null if the command printed no JSON.
    pub(super) status: Value,
    /// The standard error of the command.
    pub(super) error: String,
    /// The lines of kvorum's own metrics.
    pub(super) metrics: String,
}

impl Sample {
    pub(super) fn alerts(&self) -> Vec<Alert> {
        let checks = items(&self.status["checks"]);
        checks.iter().filter_map(Alert::of_check).collect()
    }

    /// Returns the exit code and the summary, for a finding.
    pub(super) fn describe(&self) -> String {
        let health = &self.status["health"];
        format!(
            "status on {} exits with {:?}: {}: {}{}",
            name(self.host),
            self.exit_code,
            text_of(&health["title"]),
            text_of(&health["reason"]),
            self.error.trim()
        )
    }
}

/// A request to the webhook or to the receiver of heartbeats.
#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) time: Seconds,
    pub(super) path: String,
    pub(super) body: String,
}

impl Message {
    /// Returns the body of a request to the webhook, and null for any other.
    pub(super) fn webhook_body(&self) -> Value {
        let body = serde_json::from_str::<Value>(&self.body).ok();
        body.filter(|_| self.path == ALERTS_PATH)
            .unwrap_or_default()
    }

    /// Returns the changes that the message reports. A notification without checks counts as one change.
    pub(super) fn notifications(&self) -> Vec<Notification> {
        let body = self.webhook_body();
        if body.is_null() || body["status"] == "test" {
            return Vec::new();
        }

        let read = |check: &Value, event: &Value, severity: &Value| Notification {
            time: self.time,
            id: text_of(&body["id"]).to_owned(),
            is_resolved: *event == "resolved",
            alert: Alert::new(check, level_of(severity).unwrap_or(Level::Advice)),
        };

        let checks = items(&body["checks"]);
        if checks.is_empty() {
            return vec![read(&body, &body["status"], &body["status"])];
        }
        checks
            .iter()
            .map(|check| read(check, &check["event"], &check["severity"]))
            .collect()
    }

    /// Returns the sender of a heartbeat, and whether it reports a failure.
    pub(super) fn ping(&self) -> Option<(HostId, bool)> {
        let host = (1..=HOSTS_MAX).find(|host| self.path.starts_with(ping_path(*host).as_str()))?;
        Some((host, self.path.ends_with("/fail")))
    }
}

/// One change in a request to the webhook.
#[derive(Clone, Debug)]
pub(super) struct Notification {
    pub(super) time: Seconds,
    /// A notification that is sent again keeps its ID.
    pub(super) id: String,
    pub(super) is_resolved: bool,
    pub(super) alert: Alert,
}
