//! What any test process needs: a directory, ports, and a child with its log.

use std::{
    env,
    fs::{self, File},
    io::{self, BufRead, BufReader, PipeReader},
    net::{Ipv4Addr, TcpStream},
    ops::Range,
    os::linux::net::SocketAddrExt as _,
    os::unix::fs::symlink,
    os::unix::net::{SocketAddr, UnixDatagram},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Instant,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::admission;
use crate::until::{WAIT_TIMEOUT, until};

/// The readiness log line that etcd's test harnesses wait for.
pub const READY: &str = "ready to serve client requests";

/// A temporary directory for one test. It is removed with its last clone, unless the test fails.
#[derive(Clone, Debug)]
pub struct TestDir(Arc<RemovedOnDrop>);

#[derive(Debug)]
struct RemovedOnDrop {
    path: PathBuf,
}

impl TestDir {
    /// Creates an empty directory under `target/` rather than in a tmpfs, so that syncs reach a real disk.
    #[must_use]
    pub fn new(name: &str) -> Self {
        static COUNTER: AtomicU32 = AtomicU32::new(0);
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let dir_name = format!("{name}-{}-{number}", std::process::id());
        let path = repo_path("target/test-data").join(dir_name);
        fs::create_dir_all(&path).expect("the target directory is writable");
        Self(Arc::new(RemovedOnDrop { path }))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }
}

impl Drop for RemovedOnDrop {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("kept for inspection: {}", self.path.display());
        } else if let Err(error) = fs::remove_dir_all(&self.path) {
            eprintln!("failed to remove {}: {error}", self.path.display());
        }
    }
}

/// Returns the absolute path for a path that is relative to the root of the repository.
#[must_use]
pub fn repo_path(relative: impl AsRef<Path>) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    root.expect("tests/ has a parent").join(relative)
}

/// Creates `target/tools/NAME` for something that a test builds or installs, and locks it until the file is dropped.
#[must_use]
pub fn lock_tool_dir(name: &str) -> (PathBuf, File) {
    let dir = repo_path("target/tools").join(name);
    fs::create_dir_all(&dir).expect("the target directory is writable");

    // A test that waited with the lock would block the tests that it waits for.
    admission::wait();

    // A file lock, because each test has its own process.
    let lock =
        File::create(dir.with_added_extension("lock")).expect("the target directory is writable");
    lock.lock().expect("the file system supports locks");
    (dir, lock)
}

/// Returns the server under test: `$KVORUM_TEST_BIN`, or the binary that cargo has built for this test run.
///
/// # Panics
/// Unless cargo or xtask runs the test as a target of the package `kvorum`. Any other binary could be stale.
#[must_use]
pub fn kvorum_bin() -> PathBuf {
    let variables = ["KVORUM_TEST_BIN", "CARGO_BIN_EXE_kvorum"];
    let path = variables.into_iter().find_map(env::var_os);
    path.expect("run this test with `cargo test` or `cargo xtask test`")
        .into()
}

/// Returns a symlink named `etcd` to the server under test, which then takes etcd's flags and defaults.
#[must_use]
pub fn link_as_etcd(dir: &TestDir) -> PathBuf {
    let links = dir.path().join("bin-etcd");
    fs::create_dir_all(&links).expect("the test directory is writable");

    let link = links.join("etcd");
    symlink(kvorum_bin(), &link).expect("the test directory is writable");
    link
}

/// Returns an unused port, for servers that cannot choose one themselves.
#[must_use]
pub fn free_port() -> u16 {
    let [port] = free_ports();
    port
}

/// Returns `COUNT` distinct unused ports.
///
/// They are below the kernel's ephemeral range, so an outgoing connection cannot take one before the server binds it.
#[must_use]
pub fn free_ports<const COUNT: usize>() -> [u16; COUNT] {
    [(); COUNT].map(|()| next_free_port())
}

fn next_free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);

    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);

    loop {
        match unused.next() {
            // Probe by connecting: a listening socket could briefly leak into a process spawned by another thread.
            Some(port) if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() => return port,
            Some(_) => {}
            None => *unused = reserve_ports(),
        }
    }
}

/// Reserves a block of ports until this process exits, so that no other test takes the port of a stopped member.
fn reserve_ports() -> Range<u16> {
    const BLOCK: u16 = 50;

    // The ephemeral range starts at 32768 by default, and at 16000 in gVisor. If it leaves no room, collisions are possible.
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let ephemeral = range
        .split_whitespace()
        .next()
        .and_then(|first| first.parse().ok());
    let end = ephemeral.unwrap_or(u16::MAX).clamp(16_000, 32_000);
    let mut starts: Vec<u16> = (10_000..end).step_by(BLOCK.into()).collect();

    // Each process starts at a different block, so that a port is rarely reused while its last connections still
    // linger.
    let offset = std::process::id() as usize % starts.len();
    starts.rotate_left(offset);

    for start in starts {
        // Like a port, an abstract socket name has one owner per network namespace, and is released on exit.
        let name = SocketAddr::from_abstract_name(format!("kvorum-test-ports-{start}"));
        if let Ok(reservation) = name.and_then(|name| UnixDatagram::bind_addr(&name)) {
            std::mem::forget(reservation);
            return start..start + BLOCK;
        }
    }

    panic!("all test ports are reserved")
}

/// Keeps the developer's kvorum, etcd and S3 variables from a command.
pub(crate) fn clear_settings(command: &mut Command) {
    for (variable, _) in env::vars_os() {
        let name = variable.to_string_lossy();
        let is_kvorum = name.starts_with("KVORUM_") && name != "KVORUM_LOG";
        if is_kvorum || name.starts_with("ETCD") || name.starts_with("AWS_") {
            command.env_remove(&variable);
        }
    }

    // The developer's own file may lead to a real cluster.
    command.env("KVORUM_CLIENT_CONFIG", "/dev/null");
    avoid_metadata_service(command);
}

/// Makes a kvorum without S3 credentials query a closed port on loopback, instead of a cloud's metadata address.
pub fn avoid_metadata_service(command: &mut Command) -> &mut Command {
    command.env("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1")
}

/// Gives a command that downloads packages the user's proxy variables, which `cargo xtask test` hides from the tests.
pub fn allow_downloads(command: &mut Command) -> &mut Command {
    for (variable, value) in env::vars_os() {
        if let Some(name) = variable
            .to_string_lossy()
            .strip_prefix("KVORUM_TEST_SAVED_")
        {
            command.env(name, value);
        }
    }
    command
}

/// Sends a signal to exactly this process. Fails if it no longer exists.
pub fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    Ok(kill_process(pid.expect("a valid PID"), signal)?)
}

/// Returns a field of /proc/PID/status in bytes, such as `VmHWM`, or `None` if the process or the field does not exist.
#[must_use]
pub fn memory_bytes(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with(field))?;
    let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib << 10)
}

/// Output of a process so far.
#[derive(Debug, Default)]
struct Log {
    state: Mutex<LogState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct LogState {
    lines: Vec<String>,
    closed: bool,
}

impl Log {
    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self, pipe: PipeReader) {
        for line in BufReader::new(pipe).split(b'\n') {
            let Ok(line) = line else { break };
            self.lock()
                .lines
                .push(String::from_utf8_lossy(&line).into_owned());
            self.changed.notify_all();
        }
        self.lock().closed = true;
        self.changed.notify_all();
    }
}

/// Creates a file with mode 0600, as members require for private keys.
pub fn write_private(path: &Path, bytes: &[u8]) {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let written = file.and_then(|mut file| file.write_all(bytes));
    written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

/// A child process with its output; killed when dropped. For servers, use [`Member`](crate::member::Member).
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: Arc<Log>,
    name: String,
    is_reaped: bool,
    /// If set, a child is a command that kvorum runs, not a wrapped server.
    is_kvorum: bool,
}

impl Process {
    /// Starts a command. `name` identifies it in the output of a failed test.
    #[must_use]
    pub fn spawn(mut command: Command, name: &str) -> Self {
        admission::wait();

        let (reader, writer) = io::pipe().expect("failed to create a pipe");
        let stderr = writer.try_clone().expect("failed to duplicate the pipe");

        let is_kvorum = Path::new(command.get_program()).ends_with("kvorum");
        clear_settings(&mut command);
        command.stdin(Stdio::null()).stdout(writer).stderr(stderr);
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        drop(command); // Closes our write ends of the pipe, so that the reader sees EOF.

        let log = Arc::new(Log::default());
        let reading = Arc::clone(&log);
        thread::spawn(move || reading.read(reader));
        Self {
            child,
            log,
            name: name.to_owned(),
            is_reaped: false,
            is_kvorum,
        }
    }

    /// Waits until the process is ready or has closed its log. Returns `true` if it is ready.
    ///
    /// # Panics
    /// After a minute. The message includes the log.
    #[must_use]
    pub fn wait_ready_or_exit(&self) -> bool {
        self.find_line("become ready", |line| line.contains(READY))
            .is_some()
    }

    /// Waits for a log line and returns it.
    ///
    /// # Panics
    /// If the process exits or a minute passes first. The message includes the log.
    pub fn wait_log(&self, predicate: impl Fn(&str) -> bool) -> String {
        let line = self.find_line("log the expected line", predicate);
        line.unwrap_or_else(|| panic!("{} exited; its log:\n{}", self.name, self.log()))
    }

    /// Waits for a log line. Returns `None` if the process closes its log without it.
    fn find_line(&self, expectation: &str, predicate: impl Fn(&str) -> bool) -> Option<String> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut state = self.log.lock();
        let mut seen = 0;
        loop {
            let found = state.lines[seen..].iter().find(|line| predicate(line));
            if found.is_some() || state.closed {
                return found.cloned();
            }

            seen = state.lines.len();
            let remaining = deadline.saturating_duration_since(Instant::now());
            assert!(
                !remaining.is_zero(),
                "{} did not {expectation}; its log:\n{}",
                self.name,
                state.lines.join("\n")
            );

            let waited = self.log.changed.wait_timeout(state, remaining);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Returns the PID of the spawned process, which is the wrapper if there is one.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns all output so far.
    #[must_use]
    pub fn log(&self) -> String {
        self.log.lock().lines.join("\n")
    }

    /// Returns the PIDs of the processes run by a wrapper such as strace, if any.
    fn wrapped(&self) -> Vec<u32> {
        let pid = self.pid();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        children
            .unwrap_or_default()
            .split_whitespace()
            .map(|pid| pid.parse().expect("the kernel lists PIDs"))
            .collect()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        // The PID may belong to another process by now.
        if self.is_reaped {
            return;
        }

        // Killing only the tracer would leave the server running.
        for pid in self.wrapped() {
            let _ = send_signal(pid, Signal::KILL);
        }
        // The process may have exited already.
        let _ = self.child.kill();
        self.reap();
    }

    /// Returns the PID of the server itself, even if it runs under a wrapper.
    #[must_use]
    pub fn server_pid(&self) -> u32 {
        let wrapped = self.wrapped().first().copied();
        wrapped.filter(|_| !self.is_kvorum).unwrap_or(self.pid())
    }

    /// Sends a signal to the server itself. For `STOP`, waits until it has taken effect.
    ///
    /// # Panics
    /// If the server has exited.
    pub fn signal(&self, signal: Signal) {
        assert!(!self.is_reaped, "{} has exited", self.name);

        if let Err(error) = send_signal(self.server_pid(), signal) {
            panic!("failed to signal {}: {error}", self.name);
        }

        // One thread receives the signal, and stops the others. Until it gets a CPU, they keep serving requests.
        if signal == Signal::STOP {
            until(|| {
                self.has_stopped_thread()
                    .then_some(())
                    .ok_or("the server still runs")
            });
        }
    }

    fn has_stopped_thread(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.server_pid()));
        threads.expect("the server exists").flatten().any(|thread| {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            // The state of a traced thread is in lowercase.
            status.contains("State:\tT") || status.contains("State:\tt")
        })
    }

    /// Returns `true` once the process has closed its log, which happens when it exits.
    #[must_use]
    pub fn has_exited(&self) -> bool {
        self.log.lock().closed
    }

    /// Waits until the process has closed its log and exited.
    ///
    /// # Panics
    /// If that takes more than a minute.
    pub fn wait_exit(&mut self) -> ExitStatus {
        self.find_line("exit", |_| false);
        self.reap()
    }

    fn reap(&mut self) -> ExitStatus {
        self.is_reaped = true;
        self.child.wait().expect("failed to wait for the child")
    }

    pub(crate) fn is_reaped(&self) -> bool {
        self.is_reaped
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(30)..].join("\n");
            eprintln!("last log lines of {}:\n{last}", self.name);
        }
    }
}
