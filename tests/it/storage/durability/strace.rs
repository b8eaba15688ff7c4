//! Runs processes under `strace -f -yy -xx`, and parses its output.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kvorum_tests::cli::Host;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;

/// Records named traces in the directory of a test.
pub(super) struct Tracer {
    command: Vec<String>,
    dir: TestDir,
}

impl Tracer {
    /// `options` select the system calls. Returns `None`, after reporting a skip, if strace is not installed.
    pub(super) fn new(dir: &TestDir, options: &[&str]) -> Option<Self> {
        let program = program_or_skip("strace")?.display().to_string();
        let format = [
            &*program,
            "-f",
            "-yy",
            "-xx",
            "--seccomp-bpf",
            "--signal=none",
            // Without root, strace could otherwise not read the server's buffers and paths.
            "--env=KVORUM_TEST_INSPECTABLE=1",
        ];
        let command = format.iter().chain(options).map(|word| (*word).to_owned());
        Some(Self {
            command: command.collect(),
            dir: dir.clone(),
        })
    }

    /// Returns the words to put before a command so that it is traced. They overwrite an earlier trace of this name.
    pub(super) fn wrapper(&self, name: &str) -> Vec<String> {
        let output = format!("--output={}", self.path(name).display());
        self.command.iter().cloned().chain([output]).collect()
    }

    /// Returns a local command that traces the program and arguments of `command`.
    pub(super) fn command(&self, name: &str, command: &Command) -> Command {
        let host = Host {
            prefix: self.wrapper(name),
            ..Host::LOCAL
        };
        let mut traced = host.command(command.get_program());
        traced.args(command.get_args());
        traced
    }

    /// Returns the calls of a process that has exited.
    pub(super) fn calls(&self, name: &str) -> Vec<Call> {
        parse(&fs::read_to_string(self.path(name)).expect("strace wrote its trace"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.trace"))
    }
}

/// One finished system call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) thread: u32,
    /// `fdatasync`, `sendto`, …
    pub(super) name: String,
    /// Target of the file descriptor: a path, or both ends of a connection.
    pub(super) file: String,
    /// Absolute paths in the arguments of a call that opens, renames or removes a file.
    pub(super) paths: Vec<PathBuf>,
    /// An `open` that creates the file if it is missing.
    pub(super) creates: bool,
    /// The bytes read or written, truncated to the return value.
    pub(super) bytes: Vec<u8>,
    /// Line numbers in the trace at which the call started and ended.
    pub(super) started: usize,
    pub(super) ended: usize,
    /// Return value.
    pub(super) result: i64,
    /// A write that is durable on return, through `O_DSYNC`, `RWF_DSYNC` or their `SYNC` variants.
    pub(super) synchronous: bool,
}

/// All calls of the trace, in the order in which they ended.
pub(super) fn parse(trace: &str) -> Vec<Call> {
    let mut calls = Vec::new();
    let mut files = OpenFiles::default();
    for (thread, text, started, ended) in join_split_calls(trace) {
        files.opened(&text);
        let call = call(&text, started, ended);
        calls.extend(call.map(|call| Call {
            thread,
            synchronous: files.synchronous(&text),
            ..call
        }));
    }

    calls
}

/// Descriptors of files whose writes are durable when they return.
#[derive(Default)]
struct OpenFiles(HashSet<String>);

impl OpenFiles {
    /// Records `openat(…, FLAGS, …) = DESCRIPTOR<path>`. Descriptor numbers are reused after a close.
    fn opened(&mut self, text: &str) {
        if !text.starts_with("open") {
            return;
        }
        let Some((arguments, result)) = text.rsplit_once(" = ") else {
            return;
        };

        let descriptor = result.split('<').next().unwrap_or_default().to_owned();
        if arguments.contains("O_DSYNC") || arguments.contains("O_SYNC") {
            self.0.insert(descriptor);
        } else {
            self.0.remove(&descriptor);
        }
    }

    fn synchronous(&self, text: &str) -> bool {
        let descriptor = text
            .split_once('(')
            .and_then(|(_, rest)| rest.split('<').next());
        let has_sync_flag = text.contains("RWF_DSYNC") || text.contains("RWF_SYNC");
        has_sync_flag || descriptor.is_some_and(|descriptor| self.0.contains(descriptor))
    }
}

/// Joins the two halves of interrupted calls. Returns each call with its thread, and its start and end line.
fn join_split_calls(trace: &str) -> Vec<(u32, String, usize, usize)> {
    let mut calls = Vec::new();
    // A thread has at most one call in progress. strace splits it when another thread's output intervenes.
    let mut open: HashMap<u32, (usize, String)> = HashMap::new();
    for (position, line) in trace.lines().enumerate() {
        let Some((thread, text)) = line.trim_start().split_once(char::is_whitespace) else {
            continue;
        };

        let thread = thread.parse().expect("a line starts with its thread");
        let text = text.trim_start();
        if let Some(first) = text.strip_suffix("<unfinished ...>") {
            open.insert(thread, (position, first.trim_end().to_owned()));
        } else if text.starts_with("<... ") {
            let Some((started, first)) = open.remove(&thread) else {
                continue;
            };
            let rest = text.split_once("resumed>").map_or("", |(_, rest)| rest);
            calls.push((thread, format!("{first}{rest}"), started, position));
        } else {
            calls.push((thread, text.to_owned(), position, position));
        }
    }

    calls
}

/// Parses `name(descriptor<target>, arguments) = result`.
fn call(text: &str, started: usize, ended: usize) -> Option<Call> {
    let (name, rest) = text.split_once('(')?;
    let (arguments, result) = rest.rsplit_once(" = ")?;
    let arguments = arguments.trim_end();
    let result: i64 = match result.split([' ', '<']).next()? {
        "?" if name.starts_with("exit") => 0,
        number => number.parse().ok()?,
    };
    let (descriptor, data) = match arguments.split_once(">,") {
        Some(parts) => parts,
        None => (arguments, ""),
    };
    let file = descriptor
        .split_once('<')
        .map_or("", |(_, file)| file)
        .trim_end_matches([')', '>']);

    let mut bytes = Vec::new();
    // Every second piece between quotes is a string. The descriptor argument has no quotes.
    for chunk in data.split('"').skip(1).step_by(2) {
        bytes.extend(unescape(chunk));
    }

    // Peeked bytes will be read again.
    let moved = if data.contains("MSG_PEEK") { 0 } else { result };
    bytes.truncate(usize::try_from(moved).unwrap_or(0));
    let file = String::from_utf8_lossy(&unescape(file)).into_owned();

    let has_paths = ["open", "rename", "unlink"]
        .iter()
        .any(|verb| name.starts_with(verb));
    Some(Call {
        name: name.to_owned(),
        paths: if has_paths {
            paths(arguments)
        } else {
            Vec::new()
        },
        creates: arguments.contains("O_CREAT"),
        file,
        bytes,
        started,
        ended,
        result,
        ..Call::default()
    })
}

/// Returns the strings among the arguments, each relative to the directory descriptor before it.
fn paths(arguments: &str) -> Vec<PathBuf> {
    let decode = |text: &str| PathBuf::from(&*String::from_utf8_lossy(&unescape(text)));

    let mut dir = PathBuf::new();
    let mut paths = Vec::new();
    for argument in arguments.trim_end_matches(')').split(", ") {
        if argument.starts_with('"') {
            paths.push(dir.join(decode(argument.trim_matches('"'))));
        } else if let Some((_, target)) = argument.split_once('<') {
            dir = decode(target.trim_end_matches('>'));
        }
    }

    paths
}

/// Turns `\x6b\x65\x79` into bytes and leaves anything else as it is.
fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len() / 4);
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        let digits = tail
            .strip_prefix(b"x")
            .and_then(|tail| tail.get(..2))
            .and_then(|digits| std::str::from_utf8(digits).ok());
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match (first, byte) {
            (b'\\', Some(byte)) => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            _ => {
                bytes.push(*first);
                rest = tail;
            }
        }
    }

    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_file_write() {
        let calls = parse(r#"12 pwrite64(7</data/log/1>, "\x6b\x31", 2, 4096) = 2"#);
        assert_eq!(calls.len(), 1);
        assert_eq!(
            (calls[0].name.as_str(), calls[0].file.as_str()),
            ("pwrite64", "/data/log/1")
        );

        assert_eq!(
            (calls[0].bytes.as_slice(), calls[0].result),
            (&b"k1"[..], 2)
        );
    }

    #[test]
    fn parses_vectored_socket_write() {
        let line = concat!(
            r#"12    writev(9<TCP:[127.0.0.1:1->127.0.0.1:2]>, "#,
            r#"[{iov_base="\x61\x62", iov_len=2}, {iov_base="\x63", iov_len=1}], 2) = 3"#,
        );
        let calls = parse(line);
        assert_eq!(calls[0].file, "TCP:[127.0.0.1:1->127.0.0.1:2]");
        assert_eq!(calls[0].bytes, b"abc");
    }

    #[test]
    fn joins_interrupted_call() {
        let trace = "12 fdatasync(7</log/1> <unfinished ...>\n\
                     13 write(8</other>, \"\\x61\", 1) = 1\n\
                     12 <... fdatasync resumed>)          = 0\n\
                     12 read(9<pipe:[5]>, <unfinished ...>\n\
                     13 <... write resumed>) = 1\n\
                     12 <... read resumed>\"\\x62\", 8) = 1\n";
        let calls = parse(trace);
        let positions: Vec<_> = calls
            .iter()
            .map(|call| (call.name.as_str(), call.started, call.ended))
            .collect();
        assert_eq!(
            positions,
            [("write", 1, 1), ("fdatasync", 0, 2), ("read", 3, 5)]
        );
        assert_eq!(calls[1].file, "/log/1");
        assert_eq!(calls[2].bytes, b"b");
    }

    #[test]
    fn tracks_dsync_until_descriptor_reuse() {
        let trace = "1 openat(AT_FDCWD</>, \"\\x2f\", O_WRONLY|O_DIRECT|O_DSYNC) = 7</log/1>\n\
                     1 pwrite64(7</log/1>, \"\\x61\", 1, 0) = 1\n\
                     1 pwrite64(8</log/2>, \"\\x61\", 1, 0) = 1\n\
                     1 openat(AT_FDCWD</>, \"\\x2f\", O_WRONLY) = 7</log/3>\n\
                     1 pwrite64(7</log/3>, \"\\x61\", 1, 0) = 1\n\
                     1 pwritev2(7</log/3>, [{iov_base=\"\\x61\", iov_len=1}], 1, 0, RWF_DSYNC) = 1\n";
        let writes: Vec<bool> = parse(trace)
            .iter()
            .filter(|call| call.name.starts_with("pwrite"))
            .map(|call| call.synchronous)
            .collect();
        assert_eq!(writes, [true, false, false, true]);
    }

    #[test]
    fn counts_only_transferred_bytes() {
        assert_eq!(parse(r#"1 write(7</f>, "\x61\x62", 2) = 1"#)[0].bytes, b"a");
        let failed =
            parse(r#"1 write(7</f>, "\x61", 1) = -1 EAGAIN (Resource temporarily unavailable)"#);
        assert_eq!((failed[0].bytes.len(), failed[0].result), (0, -1));
        let peeked = r#"1 recvfrom(7<TCP:[a->b]>, "\x50", 1, MSG_PEEK, NULL, NULL) = 1"#;
        assert_eq!(parse(peeked)[0].bytes, b"");
        assert_eq!(parse("1 +++ exited with 0 +++"), []);
    }
}
