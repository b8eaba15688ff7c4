//! Asynchronous log output: a bounded queue and one thread that writes to standard error. A blocked reader of the log
//! does not block other threads; lines beyond the limit are dropped, and their number is logged.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Maximum size of the queued lines, about ten thousand of them.
const BYTES_MAX: usize = 4 << 20;
/// How long an exiting process waits for a blocked reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static SINK: LogQueue = LogQueue::new(BYTES_MAX);

/// Starts the writer thread and returns its queue, or `None` if the thread cannot be started. `dropped` formats the
/// line that reports dropped lines.
pub(super) fn start(dropped: fn(u64) -> Vec<u8>) -> Option<&'static LogQueue> {
    let write = move || SINK.write_to(&mut io::stderr(), dropped);
    let thread = std::thread::Builder::new().name("kvorum-log".into());
    thread.spawn(write).ok().map(|_| &SINK)
}

/// Waits until all lines are written, before the process exits.
pub(crate) fn flush() {
    SINK.flush(FLUSH_TIMEOUT);
}

pub(super) struct LogQueue {
    state: Mutex<State>,
    /// Notified when a line was added.
    has_lines: Condvar,
    /// Notified when all lines are written.
    idle: Condvar,
    bytes_max: usize,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Number of lines dropped since the last one in the queue.
    dropped: u64,
    /// Lines were taken from the queue and are not written yet.
    busy: bool,
}

impl LogQueue {
    const fn new(bytes_max: usize) -> Self {
        Self {
            state: Mutex::new(State {
                lines: VecDeque::new(),
                bytes: 0,
                dropped: 0,
                busy: false,
            }),
            has_lines: Condvar::new(),
            idle: Condvar::new(),
            bytes_max,
        }
    }

    /// Locks the state. Code that holds the lock does not panic, so that it is never poisoned.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        // After a dropped line all further ones are dropped until their number is logged, to preserve the order.
        if state.dropped > 0 || state.bytes.saturating_add(line.len()) > self.bytes_max {
            state.dropped += 1;
        } else {
            state.bytes += line.len();
            state.lines.push_back(line.to_vec());
        }

        drop(state);
        self.has_lines.notify_one();
    }

    /// Writes lines until the process exits. Write errors, such as a closed pipe, are ignored.
    fn write_to(&self, out: &mut impl Write, dropped: impl Fn(u64) -> Vec<u8>) {
        loop {
            let (lines, dropped_count) = self.take();
            for line in lines {
                let _ = out.write_all(&line);
            }
            if dropped_count > 0 {
                let _ = out.write_all(&dropped(dropped_count));
            }
        }
    }

    /// Waits for lines and takes them all. Lines taken before have been written.
    fn take(&self) -> (VecDeque<Vec<u8>>, u64) {
        let mut state = self.lock();
        state.busy = false;
        while state.lines.is_empty() && state.dropped == 0 {
            self.idle.notify_all();
            state = self
                .has_lines
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }

        state.busy = true;
        state.bytes = 0;
        (
            std::mem::take(&mut state.lines),
            std::mem::take(&mut state.dropped),
        )
    }

    fn flush(&self, timeout: Duration) {
        let start = Instant::now();
        let mut state = self.lock();
        while state.busy || !state.lines.is_empty() || state.dropped > 0 {
            let left = timeout.saturating_sub(start.elapsed());
            if left.is_zero() {
                return;
            }
            let waited = self.idle.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// Writer for one line.
#[derive(Clone, Copy)]
pub(super) enum LogWriter {
    Queued(&'static LogQueue),
    Direct,
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self {
            Self::Queued(sink) => sink.push(line),
            Self::Direct => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _};

    use super::*;

    fn leaked(bytes_max: usize) -> &'static LogQueue {
        Box::leak(Box::new(LogQueue::new(bytes_max)))
    }

    /// Returns a pipe with the output of a queue.
    fn writer(sink: &'static LogQueue) -> io::PipeReader {
        let (reader, mut writer) = io::pipe().expect("create a pipe");
        std::thread::spawn(move || {
            sink.write_to(&mut writer, |dropped| {
                format!("lost {dropped}\n").into_bytes()
            });
        });
        reader
    }

    #[test]
    fn reports_dropped_lines_in_order() {
        let sink = leaked(4);
        for line in ["1\n", "2\n", "3\n", "4\n"] {
            sink.push(line.as_bytes());
        }
        let mut lines = BufReader::new(writer(sink)).lines();
        let mut next = || lines.next().expect("not the end").expect("readable");
        assert_eq!([next(), next(), next()], ["1", "2", "lost 2"]);
        sink.push(b"5\n");
        assert_eq!(next(), "5");
    }

    #[test]
    fn blocked_reader_does_not_block_logging() {
        let sink = leaked(1 << 20);
        let mut reader = writer(sink);

        // More than a pipe and the queue can hold.
        let line = [b'x'; 1 << 12];
        for _ in 0..2000 {
            sink.push(&line);
        }

        sink.flush(Duration::from_millis(1));
        // After the reader resumes, it receives the queued lines and the number of dropped ones.
        let mut text = String::new();
        let mut buffer = [0; 1 << 16];

        // The number may be logged in several parts, as the writer runs concurrently.
        let accounted = |text: &str| {
            let kept = text.bytes().filter(|byte| *byte == b'x').count() / line.len();
            let reports = text
                .split("lost ")
                .skip(1)
                .filter_map(|rest| rest.split_once('\n'));
            let dropped = reports.map(|(count, _)| count.parse::<usize>().expect("a number"));
            kept + dropped.sum::<usize>()
        };
        while accounted(&text) < 2000 {
            let count = reader.read(&mut buffer).expect("readable");
            text.push_str(&String::from_utf8_lossy(&buffer[..count]));
        }

        assert_eq!(accounted(&text), 2000);
        assert!(text.contains("lost "), "drops are reported");
        sink.flush(FLUSH_TIMEOUT * 60);
        let state = sink.lock();
        assert!(!state.busy && state.lines.is_empty() && state.dropped == 0);
    }

    #[test]
    fn flushes_before_abort() {
        use crate::logging::{LogConfig, LogFormat};
        const CHILD: &str = "KVORUM_TEST_ABORT";
        const NAME: &str = "logging::writer::tests::flushes_before_abort";

        if std::env::var_os(CHILD).is_some() {
            crate::logging::start(LogConfig {
                level: tracing::Level::INFO,
                format: LogFormat::Json,
                welcome: false,
            });
            crate::host::process::abort_on_panic();
            for number in 0..1000 {
                tracing::info!(number, "test line");
            }

            panic!("test panic");
        }

        let program = std::env::current_exe().expect("current_exe");
        let mut command = std::process::Command::new(program);
        command
            .args(["--exact", NAME, "--nocapture"])
            .env(CHILD, "1");

        let output = command.output().expect("starts");
        assert!(!output.status.success());
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        let lines: Vec<&str> = log.lines().filter(|line| line.starts_with('{')).collect();
        assert_eq!(lines.len(), 1001, "{log}");

        for (number, line) in lines[..1000].iter().enumerate() {
            assert!(line.ends_with(&format!("\"number\":{number}}}")), "{line}");
        }
        assert!(lines[1000].contains("this is a bug: test panic"), "{log}");
    }
}
