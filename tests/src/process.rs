//! Real server processes on loopback: start, wait, kill and restart, with their log output.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, PipeReader},
    net::{Ipv4Addr, TcpStream},
    ops::Range,
    os::linux::net::SocketAddrExt as _,
    os::unix::net::{SocketAddr, UnixDatagram},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

/// The readiness log line that etcd's test harnesses wait for.
pub const READY: &str = "ready to serve client requests";

/// Far longer than startup takes on a loaded host, so reaching it means that the server is stuck.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary directory for one test. It is kept if the test fails.
#[derive(Debug)]
pub struct TestDir {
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
        Self { path }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TestDir {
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

    // A file lock, because nextest runs each test in its own process.
    let lock = File::create(dir.with_added_extension("lock"));
    let lock = lock.expect("the target directory is writable");
    lock.lock().expect("the file system supports locks");
    (dir, lock)
}

/// Returns the server under test: `$KVORUM_TEST_BIN`, or the binary that cargo has built for this test run.
///
/// # Panics
/// Unless cargo or nextest runs the test as a target of the package `kvorum`. Any other binary could be stale.
#[must_use]
pub fn kvorum_bin() -> PathBuf {
    let variables = [
        "KVORUM_TEST_BIN",
        "CARGO_BIN_EXE_kvorum",
        "NEXTEST_BIN_EXE_kvorum",
    ];
    let path = variables.into_iter().find_map(std::env::var_os);
    path.expect("run this test with `cargo test` or `cargo nextest run`")
        .into()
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

    let mut starts: Vec<u16> = (10_000..32_000).step_by(BLOCK.into()).collect();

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

/// Options of a kvorum member.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// A program and its arguments to run the server under, as in `strace -f -o FILE`.
    pub wrapper: Vec<String>,
    /// Flags in addition to the default ones.
    pub flags: Vec<String>,
    /// The client port; 0 lets the server choose.
    pub client_port: u16,
    /// URL of the console.
    pub console_url: String,
}

impl ServerOptions {
    /// Returns the default options, with the data directory under `dir`.
    #[must_use]
    pub fn new(dir: &TestDir) -> Self {
        let data_dir = dir.path().join("member");
        Self {
            data_dir,
            wrapper: Vec::new(),
            flags: Vec::new(),
            client_port: 0,
            console_url: "http://127.0.0.1:0".to_owned(),
        }
    }

    #[must_use]
    pub fn flag(mut self, flag: impl Into<String>) -> Self {
        self.flags.push(flag.into());
        self
    }

    /// Returns the command line of `kvorum SUBCOMMAND` with these settings.
    #[must_use]
    pub fn command(&self, subcommand: &str) -> Command {
        let binary = kvorum_bin();
        let mut command = match self.wrapper.split_first() {
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(binary);
                command
            }
            None => Command::new(binary),
        };

        let client = format!("http://127.0.0.1:{}", self.client_port);
        command
            .args([subcommand, "--name", "default", "--log-format", "json"])
            .arg("--data-dir")
            .arg(&self.data_dir)
            .args(["--listen-client-urls", &client])
            .args(["--client-allow-plaintext", "true"])
            .args(["--listen-console-url", &self.console_url])
            .args(["--console-allow-plaintext", "true"])
            .args(["--listen-metrics-urls", "http://127.0.0.1:0"])
            .args(&self.flags);
        command
    }

    /// Starts the member and waits until it serves clients.
    ///
    /// # Panics
    /// If it does not become ready. The message includes its log.
    #[must_use]
    pub fn start(&self) -> Server {
        let mut server = Server::spawn(self.command("serve"), "kvorum");
        let line = server.wait_ready();
        let ready: Value = serde_json::from_str(&line).expect("every log line is JSON");
        let url = ready["client_urls"][0]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let port = url.rsplit(':').next().and_then(|port| port.parse().ok());
        server.client_port = port.unwrap_or_else(|| panic!("no client URL in {line}"));
        server.ready = ready;
        server
    }

    /// Starts a member that may fail to start, stops it if it becomes ready, and returns its exit status and log.
    ///
    /// # Panics
    /// If it neither becomes ready nor exits within a minute.
    #[must_use]
    pub fn start_and_stop(&self) -> (ExitStatus, String) {
        let mut server = Server::spawn(self.command("serve"), "kvorum");
        let status = if server.wait_ready_or_exit() {
            server.terminate()
        } else {
            server.wait_exit()
        };
        (status, server.log())
    }

    /// Starts a member that is expected to fail, and returns its exit status and log.
    ///
    /// # Panics
    /// If it is still running after a minute.
    #[must_use]
    pub fn start_expecting_failure(&self) -> (ExitStatus, String) {
        let mut server = Server::spawn(self.command("serve"), "kvorum");
        let status = server.wait_exit();
        (status, server.log())
    }
}

/// Starts a single-member etcd cluster from `binary`, with its data under `dir`.
///
/// # Panics
/// If it does not become ready. The message includes its log.
#[must_use]
pub fn start_etcd(binary: &Path, dir: &TestDir, flags: &[&str]) -> Server {
    let [client_port, peer_port] = free_ports();
    let client = format!("http://127.0.0.1:{client_port}");
    let peer = format!("http://127.0.0.1:{peer_port}");
    let mut command = Command::new(binary);
    command
        .args(["--name", "default", "--data-dir"])
        .arg(dir.path().join("etcd"))
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ])
        .args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ])
        .args(["--initial-cluster", &format!("default={peer}")])
        .args(flags);

    let mut server = Server::spawn(command, "etcd");
    server.client_port = client_port;
    server.wait_ready();
    server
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

/// A running server; killed when dropped.
#[derive(Debug)]
pub struct Server {
    child: Child,
    log: Arc<Log>,
    name: &'static str,
    client_port: u16,
    /// The parsed readiness log line; `Null` for etcd.
    pub ready: Value,
}

impl Server {
    /// Starts a server that will serve clients on `client_port`, without waiting until it is ready.
    #[must_use]
    pub fn spawn_on(command: Command, name: &'static str, client_port: u16) -> Self {
        let mut server = Self::spawn(command, name);
        server.client_port = client_port;
        server
    }

    fn spawn(mut command: Command, name: &'static str) -> Self {
        let (reader, writer) = std::io::pipe().expect("failed to create a pipe");
        let stderr = writer.try_clone().expect("failed to duplicate the pipe");
        for (variable, _) in std::env::vars_os() {
            let key = variable.to_string_lossy();
            if key.starts_with("ETCD") || (key.starts_with("KVORUM_") && key != "KVORUM_LOG") {
                command.env_remove(&variable);
            }
        }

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
            name,
            client_port: 0,
            ready: Value::Null,
        }
    }

    fn wait_ready(&self) -> String {
        self.wait_log(|line| line.contains(READY))
    }

    /// Waits until the process is ready or has closed its log. Returns `true` if it is ready.
    ///
    /// # Panics
    /// After a minute. The message includes the log.
    #[must_use]
    pub fn wait_ready_or_exit(&self) -> bool {
        let mut state = self.log.lock();
        loop {
            let ready = state.lines.iter().any(|line| line.contains(READY));
            if ready || state.closed {
                return ready;
            }

            let (next, waited) = self
                .log
                .changed
                .wait_timeout(state, READY_TIMEOUT)
                .unwrap_or_else(PoisonError::into_inner);
            state = next;

            assert!(
                !waited.timed_out(),
                "{} neither became ready nor exited:\n{}",
                self.name,
                state.lines.join("\n")
            );
        }
    }

    /// Waits for a log line and returns it.
    ///
    /// # Panics
    /// If the process exits or a minute passes first. The message includes the log.
    pub fn wait_log(&self, predicate: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut state = self.log.lock();
        let mut seen = 0;
        loop {
            if let Some(line) = state.lines[seen..].iter().find(|line| predicate(line)) {
                return line.clone();
            }

            seen = state.lines.len();
            let remaining = deadline.saturating_duration_since(Instant::now());
            if state.closed || remaining.is_zero() {
                let reason = if state.closed {
                    "exited"
                } else {
                    "did not log the expected line"
                };
                panic!(
                    "{} {reason}; its log:\n{}",
                    self.name,
                    state.lines.join("\n")
                );
            }

            state = self
                .log
                .changed
                .wait_timeout(state, remaining)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    /// Returns the client URL, `http://127.0.0.1:PORT`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Returns the client address, `127.0.0.1:PORT`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// The client port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.client_port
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
    fn wrapped(&self) -> Vec<String> {
        let pid = self.pid();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        children
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        // Killing only the tracer would leave the server running.
        for pid in self.wrapped() {
            let _ = Command::new("kill").args(["-KILL", &pid]).status();
        }
        // The process may have exited already.
        let _ = self.child.kill();
        self.child.wait().expect("failed to wait for the child");
    }

    /// Sends SIGTERM and returns the exit status.
    ///
    /// # Panics
    /// If the process does not exit within a minute.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal("TERM");
        self.wait_exit()
    }

    /// Returns the PID of the server itself, even if it runs under a wrapper.
    #[must_use]
    pub fn server_pid(&self) -> u32 {
        let wrapped = self.wrapped().into_iter().next();
        wrapped
            .and_then(|pid| pid.parse().ok())
            .unwrap_or(self.pid())
    }

    /// Sends a signal, named as `kill` names it, to the server itself.
    ///
    /// # Panics
    /// If the server has exited.
    pub fn signal(&self, signal: &str) {
        let pid = self.server_pid().to_string();
        let sent = Command::new("kill").args(["-s", signal, &pid]).status();
        assert!(
            sent.is_ok_and(|status| status.success()),
            "failed to signal {pid}"
        );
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
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut state = self.log.lock();
        while !state.closed {
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(
                !left.is_zero(),
                "{} is still running:\n{}",
                self.name,
                state.lines.join("\n")
            );

            state = self
                .log
                .changed
                .wait_timeout(state, left)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }

        drop(state);
        self.child.wait().expect("failed to wait for the child")
    }
}

impl Drop for Server {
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
