//! Ring buffer of recent log lines for the console.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_admin_api::{LogLine, LogPage, LogRequest};
use kvorum_types::Timestamp;

const LINES_MAX: usize = 4096;
/// Maximum total size of the buffered text.
const BYTES_MAX: usize = 1 << 20;
/// Longer lines are truncated.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// A response contains at most this many of the most recent lines.
const PAGE_LINES_MAX: usize = 1000;

static RECENT: RecentLines = RecentLines::new();

pub(super) fn record(line: LogLine) {
    RECENT.record(line);
}

pub(crate) fn read(request: &LogRequest) -> LogPage {
    RECENT.read(request)
}

struct RecentLines(Mutex<Ring>);

struct Ring {
    /// Oldest first. Readers clone only the pointers under the lock, so they barely delay writers.
    lines: VecDeque<Arc<LogLine>>,
    bytes: usize,
    /// Sequence number of the latest line; 0 if there is none.
    last: u64,
}

impl RecentLines {
    const fn new() -> Self {
        Self(Mutex::new(Ring {
            lines: VecDeque::new(),
            bytes: 0,
            last: 0,
        }))
    }

    fn record(&self, mut line: LogLine) {
        if line.text.len() > TEXT_BYTES_MAX {
            line.text
                .truncate(line.text.floor_char_boundary(TEXT_BYTES_MAX));
            line.text.push('…');
        }

        let mut ring = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ring.last = match ring.last {
            0 => first_number(),
            last => last + 1,
        };
        ring.bytes += line.text.len();
        ring.lines.push_back(Arc::new(line));

        while ring.lines.len() > LINES_MAX || ring.bytes > BYTES_MAX {
            let Some(oldest) = ring.lines.pop_front() else {
                return;
            };
            ring.bytes -= oldest.text.len();
        }
    }

    fn read(&self, request: &LogRequest) -> LogPage {
        let ring = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = ring.last;

        // A higher sequence number comes from an earlier process, before the clock was set back.
        let new = last.checked_sub(request.after).unwrap_or(last);
        let new = usize::try_from(new).unwrap_or(usize::MAX);
        let has_gap = new > ring.lines.len();
        let first = ring.lines.len().saturating_sub(new);
        let lines: Vec<Arc<LogLine>> = ring.lines.range(first..).cloned().collect();
        drop(ring);

        let text = request.text.to_lowercase();
        // Times sort as text, and a fraction sorts before the `Z` of its whole second.
        let end_of = |unix_s: i64| Timestamp::from_unix_s(unix_s).to_string();
        let after = request.from.map(|from| end_of(i64::from(from) - 1));
        let until = request.to.map(|to| end_of(to.into()));
        let matches_filter = |line: &&Arc<LogLine>| {
            line.level >= request.level
                && after.as_ref().is_none_or(|after| line.time > *after)
                && until.as_ref().is_none_or(|until| line.time <= *until)
                && (request.component.is_empty() || line.component == request.component)
                && (text.is_empty() || line.text.to_lowercase().contains(&text))
        };
        let mut matching = lines.iter().rev().filter(matches_filter);
        let latest = matching.by_ref().take(PAGE_LINES_MAX);
        let mut lines: Vec<LogLine> = latest.map(|line| LogLine::clone(line)).collect();
        lines.reverse();

        LogPage {
            lines,
            last,
            is_truncated: request.after > 0 && (has_gap || matching.next().is_some()),
        }
    }
}

/// Returns the first sequence number: the current time in microseconds. Numbers therefore increase across restarts, as
/// long as fewer than a million lines are logged per second.
fn first_number() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let micros = u64::try_from(since.unwrap_or_default().as_micros());
    micros.unwrap_or_default().max(1)
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::LogLevel;

    use super::*;

    fn line(text: impl Into<String>, level: LogLevel) -> LogLine {
        LogLine {
            level,
            component: "member".into(),
            text: text.into(),
            ..LogLine::default()
        }
    }

    fn texts(page: &LogPage) -> Vec<&str> {
        page.lines.iter().map(|line| &*line.text).collect()
    }

    #[test]
    fn reader_resumes_and_detects_gaps() {
        let recent = RecentLines::new();
        let read = |request: &LogRequest| recent.read(request);
        assert_eq!(read(&LogRequest::default()), LogPage::default());

        recent.record(line("Disk is slow", LogLevel::Warn));
        recent.record(line("ready", LogLevel::Info));
        let first = read(&LogRequest::default());
        assert_eq!(texts(&first), ["Disk is slow", "ready"]);

        let next = |after| LogRequest {
            after,
            ..LogRequest::default()
        };
        assert_eq!(texts(&read(&next(first.last))), [""; 0]);

        recent.record(line("more", LogLevel::Info));
        let second = read(&next(first.last));
        assert_eq!((texts(&second), second.is_truncated), (vec!["more"], false));

        for (request, expected) in [
            (("disk", "", LogLevel::Debug), &["Disk is slow"][..]),
            (("", "member", LogLevel::Warn), &["Disk is slow"]),
            (("", "admin", LogLevel::Debug), &[]),
        ] {
            let (text, component, level) = request;
            let request = LogRequest {
                level,
                component: component.into(),
                text: text.into(),
                ..LogRequest::default()
            };
            assert_eq!(texts(&read(&request)), expected, "{request:?}");
        }

        // Sequence numbers from an earlier and a later process.
        for after in [1, u64::MAX] {
            let all = read(&next(after));
            assert_eq!((all.lines.len(), all.is_truncated), (3, true));
        }

        for number in 0..LINES_MAX {
            recent.record(line(number.to_string(), LogLevel::Info));
        }
        let late = read(&next(first.last));
        assert!(late.is_truncated, "the next line was evicted");
        assert_eq!(late.lines.len(), PAGE_LINES_MAX);
        assert_eq!(texts(&late).last(), Some(&"4095"));
    }

    #[test]
    fn truncates_long_lines_and_bounds_memory() {
        let recent = RecentLines::new();
        for _ in 0..LINES_MAX {
            recent.record(line("ä".repeat(TEXT_BYTES_MAX), LogLevel::Info));
        }
        let ring = recent.0.lock().expect("not poisoned");
        assert!(ring.bytes <= BYTES_MAX && ring.lines.len() > 1000);
        let texts = ring.lines.iter().map(|line| line.text.len());
        assert_eq!(texts.sum::<usize>(), ring.bytes);
        assert!(ring.lines[0].text.ends_with("ä…"));
    }
}
