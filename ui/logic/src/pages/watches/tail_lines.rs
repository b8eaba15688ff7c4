//! Live tail buffer: the latest events, with markers where events were missed.

use std::collections::VecDeque;
use std::sync::Arc;

use kvorum_admin_api::{TailEvent, TailMessage, ValuePreview, format};

use crate::text::{bytes, value_text};

/// Maximum number of retained lines.
const LINES_MAX: usize = 500;
const INTERRUPTED: &str = "Events may be missing: the connection was lost or the tab was hidden.";

/// Line of the live tail.
#[derive(Clone, Debug, PartialEq)]
pub struct TailLine {
    /// Sequence number, starting at 1.
    pub id: u64,
    /// Unix time of arrival, in milliseconds.
    pub unix_ms: u64,
    pub content: TailContent,
}

/// What a line of the live tail shows.
#[derive(Clone, Debug, PartialEq)]
pub enum TailContent {
    Event(Arc<TailEvent>),
    /// Note about missing events.
    Gap(String),
}

/// Lines, oldest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TailLines {
    lines: VecDeque<TailLine>,
    /// Sequence number of the latest line.
    pub last: u64,
    /// Whether the stream has connected before.
    was_connected: bool,
}

impl TailLines {
    /// Adds the events of a message.
    pub fn apply(&mut self, message: TailMessage, now_ms: u64) {
        if message.skipped > 0 {
            let skipped = format::plural(message.skipped, "event", "events");
            let note = format!("{skipped} skipped: rate too high to display");
            self.push(TailContent::Gap(note), now_ms);
        }
        for event in message.events {
            self.push(TailContent::Event(Arc::new(event)), now_ms);
        }
    }

    /// Handles a stream connection. After a reconnect, adds a marker for the events missed in between.
    pub fn connect(&mut self, now_ms: u64) {
        if std::mem::replace(&mut self.was_connected, true) {
            let note = TailContent::Gap(INTERRUPTED.to_owned());
            // Collapse consecutive markers.
            self.lines.pop_back_if(|latest| latest.content == note);
            self.push(note, now_ms);
        }
    }

    fn push(&mut self, content: TailContent, unix_ms: u64) {
        self.last += 1;
        self.lines.push_back(TailLine {
            id: self.last,
            unix_ms,
            content,
        });
        if self.lines.len() > LINES_MAX {
            self.lines.pop_front();
        }
    }

    /// Returns `true` if there are no lines.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns the lines whose key or value contains `filter`, newest first. Gap markers are always included.
    pub fn matching(&self, filter: &str) -> Vec<TailLine> {
        let matches = |line: &&TailLine| match &line.content {
            TailContent::Event(event) => contains(event, filter),
            TailContent::Gap(_) => true,
        };
        self.lines.iter().rev().filter(matches).cloned().collect()
    }
}

fn contains(event: &TailEvent, filter: &str) -> bool {
    let value = event.value.as_ref().map(|value| &value.start);
    let texts = [Some(&event.key), value];
    let texts = texts
        .into_iter()
        .flatten()
        .filter_map(|bytes| bytes.text.as_ref());
    let yaml = event.value.as_ref().and_then(|value| value.yaml.as_ref());
    let mut texts = texts.chain(yaml);
    filter.is_empty() || texts.any(|text| text.contains(filter))
}

/// Returns the event type and a single-line preview of the new value.
pub fn summarize(event: &TailEvent) -> (&'static str, String) {
    let Some(value) = &event.value else {
        return ("deleted", String::new());
    };

    let kind = match event.previous {
        Some(_) => "changed",
        None => "created",
    };
    let start = value.start.bytes();
    let text = match event.decoded.as_deref().or(bytes::readable(&start)) {
        _ if event.is_masked => bytes::MASKED.to_owned(),
        Some(text) => bytes::one_line(text),
        None => bytes::escaped(&start),
    };
    (kind, text)
}

/// Returns the values before and after an event decoded, as text, or as hex if either is binary.
pub fn both_values(event: &TailEvent) -> (String, String) {
    if let Some((before, after)) = both_decoded(event) {
        return (before.to_owned(), after.to_owned());
    }

    let value = |value: &Option<ValuePreview>| {
        let value = value.as_ref();
        value.map_or_else(Vec::new, |value| value.start.bytes())
    };
    value_text::comparable(&value(&event.previous), &value(&event.value))
}

/// Returns the YAML before and after an event, unless one of the values has none.
fn both_decoded(event: &TailEvent) -> Option<(&str, &str)> {
    let values = [&event.previous, &event.value].map(Option::as_ref);
    let [before, after] = values.map(|value| value.map_or(Some(""), |value| value.yaml.as_deref()));
    before.zip(after)
}

/// Returns a note if either value is masked or truncated.
pub fn truncation_note(event: &TailEvent) -> Option<String> {
    if event.is_masked {
        return Some("The value is masked. Open the key to reveal it.".to_owned());
    }
    if both_decoded(event).is_some() {
        return None;
    }

    let values = [&event.previous, &event.value].into_iter().flatten();
    let truncated = values.filter(|value| value.bytes > value.start.bytes().len() as u64);
    let largest = truncated.map(|value| value.bytes).max()?;
    let size = format::bytes(largest);
    Some(format!("Diff is truncated: the full value is {size}."))
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::ByteString;

    use super::*;

    fn value(text: &str, bytes: u64) -> Option<ValuePreview> {
        let start = ByteString::new(text.as_bytes());
        Some(ValuePreview {
            start,
            bytes,
            yaml: None,
        })
    }

    fn event(key: &str, text: &str) -> TailEvent {
        TailEvent {
            revision: 7,
            key: ByteString::new(key.as_bytes()),
            value: value(text, text.len() as u64),
            ..TailEvent::default()
        }
    }

    #[test]
    fn retains_latest_lines_and_gap_markers() {
        let mut lines = TailLines::default();
        lines.connect(0);
        assert!(
            lines.is_empty(),
            "nothing is missing before the first event"
        );

        for number in 0..LINES_MAX as u64 {
            let message = TailMessage {
                events: vec![event("app/a", &number.to_string())],
                skipped: 0,
            };
            lines.apply(message, number);
        }

        let last = TailMessage {
            events: vec![event("app/b", "x"), event("zoo", "app/")],
            skipped: 4,
        };
        lines.apply(last, 9);
        lines.connect(9);
        assert_eq!(lines.matching("").len(), LINES_MAX);

        let found = |filter| -> Vec<u64> {
            let found = lines.matching(filter).into_iter();
            found.map(|line| line.id).collect()
        };
        assert_eq!(found("app/b"), [504, 502, 501]);
        assert_eq!(found("zoo"), [504, 503, 501]);
        assert_eq!(found("499"), [504, 501, 500]);

        lines.connect(10);
        assert_eq!(lines.matching("499").len(), 3, "markers are collapsed");
    }

    #[test]
    fn summarizes_event_types() {
        let mut changed = event("a", "{\n  \"b\": 1 }");
        assert_eq!(summarize(&changed), ("created", "{ \"b\": 1 }".into()));
        assert_eq!(truncation_note(&changed), None);
        changed.previous = value("old", 9000);
        assert_eq!(summarize(&changed).0, "changed");
        assert_eq!(both_values(&changed).0, "old");
        assert!(truncation_note(&changed).is_some_and(|note| note.contains("8.79 KiB")));
        changed.value = None;
        assert_eq!(summarize(&changed), ("deleted", String::new()));
    }
}
