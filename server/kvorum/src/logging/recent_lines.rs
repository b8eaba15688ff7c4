//! Newest lines of the log in memory, for the console. Writing one costs about as much as a line for the output.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_console_api::{LogLine, LogPage, LogRequest};

/// Maximum number of lines.
const LINES_MAX: usize = 4096;
/// Maximum size of all texts, bytes.
const BYTES_MAX: usize = 1 << 20;
/// Maximum size of one text, bytes. The rest of a longer one is left out.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// Maximum number of lines in an answer; the newest ones.
const PAGE_LINES_MAX: usize = 1000;

static RECENT: RecentLines = RecentLines::new();

/// Adds a line.
pub(super) fn record(line: LogLine) {
    RECENT.record(line);
}

/// Returns the newest lines of this process.
pub(crate) fn read(request: &LogRequest) -> LogPage {
    RECENT.read(request)
}

struct RecentLines(Mutex<Ring>);

struct Ring {
    /// Lines, oldest first. Readers copy the pointers, so that they hold up nobody who writes.
    lines: VecDeque<Arc<LogLine>>,
    bytes: usize,
    /// Number of the newest line; 0 before the first.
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

        // A greater number is that of an earlier process, before the clock was set back.
        let new = last.checked_sub(request.after).unwrap_or(last);
        let new = usize::try_from(new).unwrap_or(usize::MAX);
        let is_gone = new > ring.lines.len();
        let first = ring.lines.len().saturating_sub(new);
        let lines: Vec<Arc<LogLine>> = ring.lines.range(first..).cloned().collect();
        drop(ring);

        let text = request.text.to_lowercase();
        let is_wanted = |line: &&Arc<LogLine>| {
            line.level >= request.level
                && (request.part.is_empty() || line.part == request.part)
                && (text.is_empty() || line.text.to_lowercase().contains(&text))
        };
        let mut wanted = lines.iter().rev().filter(is_wanted);
        let newest = wanted.by_ref().take(PAGE_LINES_MAX);
        let mut lines: Vec<LogLine> = newest.map(|line| LogLine::clone(line)).collect();
        lines.reverse();

        LogPage {
            lines,
            last,
            is_cut: request.after > 0 && (is_gone || wanted.next().is_some()),
        }
    }
}

/// Returns the number of the first line. Those of a later process are greater, as no process writes a million lines per
/// second.
fn first_number() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let micros = u64::try_from(since.unwrap_or_default().as_micros());
    micros.unwrap_or_default().max(1)
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::LogLevel;

    use super::*;

    fn line(text: impl Into<String>, level: LogLevel) -> LogLine {
        LogLine {
            level,
            part: "member".into(),
            text: text.into(),
            ..LogLine::default()
        }
    }

    fn texts(page: &LogPage) -> Vec<&str> {
        page.lines.iter().map(|line| &*line.text).collect()
    }

    #[test]
    fn a_reader_goes_on_where_it_was_and_learns_what_it_has_missed() {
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
        assert_eq!((texts(&second), second.is_cut), (vec!["more"], false));

        for (request, expected) in [
            (("disk", "", LogLevel::Debug), &["Disk is slow"][..]),
            (("", "member", LogLevel::Warn), &["Disk is slow"]),
            (("", "admin", LogLevel::Debug), &[]),
        ] {
            let (text, part, level) = request;
            let request = LogRequest {
                level,
                part: part.into(),
                text: text.into(),
                after: 0,
            };
            assert_eq!(texts(&read(&request)), expected, "{request:?}");
        }

        // Numbers of another process, before and after this one.
        for after in [1, u64::MAX] {
            let all = read(&next(after));
            assert_eq!((all.lines.len(), all.is_cut), (3, true));
        }

        for number in 0..LINES_MAX {
            recent.record(line(number.to_string(), LogLevel::Info));
        }
        let late = read(&next(first.last));
        assert!(late.is_cut, "its next line is gone");
        assert_eq!(late.lines.len(), PAGE_LINES_MAX);
        assert_eq!(texts(&late).last(), Some(&"4095"));
    }

    #[test]
    fn long_lines_are_cut_and_do_not_fill_the_memory() {
        let recent = RecentLines::new();
        for _ in 0..LINES_MAX {
            recent.record(line("ä".repeat(TEXT_BYTES_MAX), LogLevel::Info));
        }
        let ring = recent.0.lock().expect("nobody has panicked");
        assert!(ring.bytes <= BYTES_MAX && ring.lines.len() > 1000);
        let texts = ring.lines.iter().map(|line| line.text.len());
        assert_eq!(texts.sum::<usize>(), ring.bytes);
        assert!(ring.lines[0].text.ends_with("ä…"));
    }
}
