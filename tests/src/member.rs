//! One member: its data directory, ports and flags, the process that may be running on them, and its clients.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::sync::OnceLock;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::admission::Reservation;
use crate::cli::{Host, TIMEOUT_FLAGS, output, succeeded, token_of};
use crate::http::{self, Response};
use crate::process::{Process, READY, TestDir, free_ports, kvorum_bin, memory_bytes};
use crate::reference;
use crate::rpc::Rpc;
use crate::tls::Files;
use crate::until::{WAIT_TIMEOUT, until};

/// The election timeout of a member that can have peers, unless its test is about elections.
///
/// Setting any timeout turns off the failover after 0.4 s of silence, which a busy host triggers. A longer one would slow
/// the tests down: a cluster's first election and a sole voter's restart each wait for it. The minimum lease TTL is one and
/// a half times this timeout, and a request times out after twice this timeout and 5 s.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The command line that a server is started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    Kvorum,
    Etcd,
}

/// A member, which may or may not be running. Its process is killed when it is dropped.
///
/// A constructor only chooses ports and flags; nothing runs before [`started`](Self::started) or
/// [`start`](Self::start). Every start uses the same directory and ports, and the flags and fields as they are then.
#[derive(Debug)]
pub struct Member {
    /// Declared first, so that it is killed before the directory is removed. It is kept after its exit, for the log.
    process: Option<Process>,
    pub kind: ServerKind,
    /// Where the server and its commands run.
    pub host: Host,
    /// A program and its arguments to run the server under, as in `strace -f -o FILE`.
    pub wrapper: Vec<String>,
    /// The server's binary, and the arguments that precede its settings.
    pub program: Vec<String>,
    pub data_dir: PathBuf,
    /// Lets a test without root read the server's file descriptors, or attach to it. Only a development build obeys.
    pub is_inspectable: bool,
    name: String,
    /// Values by flag name.
    flags: BTreeMap<String, Option<String>>,
    scheme: &'static str,
    client_port: u16,
    peer_port: u16,
    dir: TestDir,
    initial_memory_bytes: OnceLock<Option<u64>>,
    _reservation: Reservation,
}

/// Configuration.
impl Member {
    /// A single kvorum without TLS or a peer listener. Its console and metrics are on ports of its own choice.
    pub fn plain(dir: &TestDir) -> Self {
        let member = Self::new(dir, "http");
        let client = format!("--listen-client-urls={}", member.url());
        member.flags([
            &*client,
            "--client-allow-plaintext=true",
            "--listen-console-url=http://127.0.0.1:0",
            "--console-allow-plaintext=true",
            "--listen-metrics-urls=http://127.0.0.1:0",
        ])
    }

    /// A kvorum that creates a cluster CA, unless it [joins](Self::join) a cluster. Its console and metrics are off.
    pub fn with_ca(dir: &TestDir, name: &str) -> Self {
        let member = Self::new(dir, "https")
            .named(name)
            .with_long_election_timeout();
        let client = format!("--listen-client-urls={}", member.url());
        let peer = format!("--listen-peer-urls=https://{}", member.peer_address());
        member.flags([
            &*client,
            &peer,
            "--listen-console-url=none",
            "--listen-metrics-urls=none",
        ])
    }

    /// A kvorum that advertises the address of its own host, and has the default ports.
    ///
    /// The test process cannot reach that address, so use commands and [`admin`](Self::admin) as clients.
    pub fn on_host(dir: &TestDir, name: &str, host: Host) -> Self {
        let advertise = format!("--advertise={}", host.ip);
        let mut member = Self::new(dir, "https").named(name).flag(advertise);
        member.host = host;
        member.client_port = 2379;
        member.peer_port = 2380;
        member.with_long_election_timeout()
    }

    /// A single member with etcd's command line. `binary` is a real etcd, or kvorum under that name.
    pub fn etcd(binary: &Path, dir: &TestDir) -> Self {
        let mut member = Self::new(dir, "http");
        member.kind = ServerKind::Etcd;
        member.program = vec![binary.display().to_string()];
        member.data_dir = dir.path().join("etcd");

        member.listen_for_plain_peers();
        let client = format!("--listen-client-urls={}", member.url());
        let cluster = format!("--initial-cluster=default={}", member.peer_url());
        member.flags([client, cluster])
    }

    fn new(dir: &TestDir, scheme: &'static str) -> Self {
        let [client_port, peer_port] = free_ports();
        let binary = kvorum_bin().display().to_string();
        let member = Self {
            process: None,
            kind: ServerKind::Kvorum,
            host: Host::LOCAL,
            wrapper: Vec::new(),
            program: vec![binary, "serve".to_owned(), "--log-format=json".to_owned()],
            data_dir: dir.path().join("member"),
            is_inspectable: false,
            name: "default".to_owned(),
            flags: BTreeMap::new(),
            scheme,
            client_port,
            peer_port,
            dir: dir.clone(),
            initial_memory_bytes: OnceLock::new(),
            _reservation: Reservation::new(1),
        };
        member.flag("--name=default")
    }

    /// Sets [`ELECTION_TIMEOUT`].
    pub(crate) fn with_long_election_timeout(self) -> Self {
        let millis = ELECTION_TIMEOUT.as_millis();
        match self.kind {
            ServerKind::Kvorum => self.flag(format!("--election-timeout={millis}ms")),
            ServerKind::Etcd => self.flag(format!("--election-timeout={millis}")),
        }
    }

    /// Returns to the server's own timing, for a test that is about elections.
    pub fn use_default_election_timeout(&mut self) {
        self.unset_flag("--election-timeout");
    }

    /// Adds a peer listener without TLS.
    pub fn listen_for_plain_peers(&mut self) {
        let peer = format!("http://{}", self.peer_address());
        self.set_flags([
            format!("--advertise-client-urls={}", self.url()),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
        ]);
        if self.kind == ServerKind::Kvorum {
            self.set_flags(["--peer-allow-plaintext=true"]);
        }
    }

    /// Sets the name, and a data directory of that name.
    pub fn named(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self.data_dir = self.dir.path().join(name);
        self.flag(format!("--name={name}"))
    }

    /// Sets the data directory.
    pub fn in_dir(mut self, data_dir: impl Into<PathBuf>) -> Self {
        self.data_dir = data_dir.into();
        self
    }

    /// Sets [`wrapper`](Self::wrapper).
    pub fn under(mut self, wrapper: impl IntoIterator<Item: AsRef<str>>) -> Self {
        let words = wrapper.into_iter().map(|word| word.as_ref().to_owned());
        self.wrapper = words.collect();
        self
    }

    /// Sets one flag; see [`set_flags`](Self::set_flags).
    pub fn flag(self, flag: impl AsRef<str>) -> Self {
        self.flags([flag])
    }

    /// See [`set_flags`](Self::set_flags).
    pub fn flags(mut self, flags: impl IntoIterator<Item: AsRef<str>>) -> Self {
        self.set_flags(flags);
        self
    }

    /// Sets flags, given as `--name=value` or as two words. A flag replaces an earlier one of its name.
    pub fn set_flags(&mut self, flags: impl IntoIterator<Item: AsRef<str>>) {
        let mut words = flags.into_iter().peekable();
        while let Some(word) = words.next() {
            let word = word.as_ref();
            assert!(word.starts_with("--"), "{word:?} is not a flag");

            let (name, value) = match word.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => {
                    let value = words.next_if(|next| !next.as_ref().starts_with("--"));
                    (word, value.map(|value| value.as_ref().to_owned()))
                }
            };
            self.flags.insert(name.to_owned(), value);
        }
    }

    /// Removes a flag, so that the server's default applies.
    pub fn unset_flag(&mut self, name: &str) {
        self.flags.remove(name);
    }

    /// Returns the data directory and the flags as arguments, for commands that take the server's settings.
    pub fn settings(&self) -> Vec<String> {
        let mut words = vec![format!("--data-dir={}", self.data_dir.display())];
        words.extend(self.flags.iter().map(|(name, value)| match value {
            Some(value) => format!("{name}={value}"),
            None => name.clone(),
        }));
        words
    }
}

/// Names, addresses and files.
impl Member {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The directory of the test, which contains the data directory by default.
    pub fn dir(&self) -> &TestDir {
        &self.dir
    }

    /// Returns the path of a file in the member's `pki` directory.
    pub fn pki(&self, name: &str) -> PathBuf {
        self.data_dir.join("pki").join(name)
    }

    /// Returns the address of the client listener.
    pub fn address(&self) -> SocketAddr {
        (self.host.ip, self.client_port).into()
    }

    /// Returns the client URL.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address())
    }

    /// Returns the address of the peer listener.
    pub fn peer_address(&self) -> SocketAddr {
        (self.host.ip, self.peer_port).into()
    }

    /// Returns the URL that peers connect to, which may be that of a proxy.
    pub fn peer_url(&self) -> String {
        let advertised = self
            .flags
            .get("--initial-advertise-peer-urls")
            .cloned()
            .flatten();
        advertised.unwrap_or_else(|| format!("{}://{}", self.scheme, self.peer_address()))
    }

    /// Returns the console's URL, as the member logged it when it became ready.
    pub fn console_url(&self) -> String {
        self.logged_url("/console_url")
    }

    /// Returns the URL of the first metrics listener, as the member logged it when it became ready.
    pub fn metrics_url(&self) -> String {
        self.logged_url("/metrics_urls/0")
    }

    fn logged_url(&self, pointer: &str) -> String {
        let line = self.wait_log(|line| line.contains(READY));
        let fields: Value = serde_json::from_str(&line).expect("every log line is JSON");
        let url = fields
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_else(|| panic!("no {pointer} in {line}"));
        url.to_owned()
    }
}

/// The process. Every wait panics with the log after [`WAIT_TIMEOUT`].
impl Member {
    /// Returns the command that starts the server.
    pub fn server_command(&self) -> Command {
        let mut words = self.wrapper.iter().chain(&self.program);
        let mut command = self.host.command(words.next().expect("there is a program"));
        command.args(words).args(self.settings());
        if self.is_inspectable {
            command.env("KVORUM_TEST_INSPECTABLE", "1");
        }
        command
    }

    /// Starts the server and does not wait.
    pub fn spawn(&mut self) {
        self.spawn_with(&[] as &[&str]);
    }

    /// Like [`spawn`](Self::spawn), with flags that apply to this start only.
    pub fn spawn_with(&mut self, flags: impl IntoIterator<Item: AsRef<str>>) {
        let is_alive = self.is_running() && !self.process().has_exited();
        assert!(!is_alive, "member {} is already running", self.name);

        let permanent = self.flags.clone();
        self.set_flags(flags);
        let command = self.server_command();
        self.flags = permanent;

        let label = format!("member {} ({:?})", self.name, self.kind);
        self.process = Some(Process::spawn(command, &label));
    }

    /// Starts a server that may exit instead, and returns `true` once it serves clients.
    #[must_use]
    pub fn try_start(&mut self) -> bool {
        self.spawn();
        self.process().wait_ready_or_exit()
    }

    /// Waits until the server serves clients. Panics if it exits instead.
    pub fn wait_ready(&self) {
        self.wait_log(|line| line.contains(READY));
        self.initial_memory_bytes
            .get_or_init(|| memory_bytes(self.process().pid(), "RssAnon"));
    }

    /// Returns the anonymous memory that the server had when it was first ready. A restart does not change it.
    pub fn initial_memory_bytes(&self) -> u64 {
        let measured = self.initial_memory_bytes.get().copied().flatten();
        measured.expect("the member has been ready")
    }

    /// Starts the server and waits until it serves clients.
    pub fn start(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    /// Like [`start`](Self::start), at the end of a chain of calls.
    #[must_use = "dropping a member kills it"]
    pub fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Starts a server that is expected to exit, and returns its exit status and log.
    pub fn start_failing(&mut self) -> (ExitStatus, String) {
        self.spawn();
        (self.wait_exit(), self.log())
    }

    /// Sends SIGTERM and asserts that the server exits cleanly.
    #[track_caller]
    pub fn stop(&mut self) {
        let status = self.terminate();
        // etcd re-raises the signal after shutting down.
        let is_reraised = self.kind == ServerKind::Etcd && status.code().is_none();
        assert!(status.success() || is_reraised, "{status}:\n{}", self.log());
    }

    /// Stops the server cleanly and starts it again.
    pub fn restart(&mut self) {
        self.stop();
        self.start();
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn terminate(&mut self) -> ExitStatus {
        self.process().signal(Signal::TERM);
        self.wait_exit()
    }

    /// Sends SIGKILL, if the server is running, and waits for its exit.
    pub fn kill(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill();
        }
    }

    /// Waits until the server exits on its own.
    pub fn wait_exit(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("the member was started");
        process.wait_exit()
    }

    /// Returns `true` from a start until the test stops or kills the server, or waits for its exit.
    pub fn is_running(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| !process.is_reaped())
    }

    /// The process of the last start, for signals and PIDs.
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("the member was started")
    }

    /// Returns the output of the last start so far.
    pub fn log(&self) -> String {
        self.process().log()
    }

    /// Waits for a log line of the last start and returns it. Panics if the server exits without it.
    pub fn wait_log(&self, predicate: impl Fn(&str) -> bool) -> String {
        self.process().wait_log(predicate)
    }

    /// Waits until the cluster has adopted the CA that this member generated. The member serves clients slightly
    /// earlier, but only then do joins work and its files stop changing.
    pub fn wait_for_ca(&self) {
        until(|| {
            let is_adopted = !self.pki("pending-ca").exists();
            is_adopted
                .then_some(())
                .ok_or("the CA is not initialized yet")
        });
    }
}

/// Commands. They run on the member's host.
impl Member {
    /// Returns the command `kvorum ARGS --data-dir DIR`.
    pub fn cli(&self, args: &[&str]) -> Command {
        let mut command = self.host.kvorum(args);
        command.arg("--data-dir").arg(&self.data_dir);
        command
    }

    /// Returns the command `kvorum ARGS` with all [settings](Self::settings), as `init` and `join` take them.
    pub fn cli_with_settings(&self, args: &[&str]) -> Command {
        let mut command = self.host.kvorum(args);
        command.args(self.settings());
        command
    }

    /// Runs [`cli`](Self::cli), whatever its exit status.
    pub fn run_cli(&self, args: &[&str]) -> Output {
        output(&mut self.cli(args))
    }

    /// Runs a `kvorum` command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn run_ok(&self, args: &[&str]) -> String {
        match succeeded(&self.run_cli(args)) {
            Ok(stdout) => stdout,
            Err(error) => panic!("{args:?}: {error}"),
        }
    }

    /// Runs `kvorum join`, whatever its exit status.
    pub fn join(&self, token: &str) -> Output {
        output(&mut self.cli_with_settings(&["join", token]))
    }

    /// Joins the cluster of `other` with a new token for this role, such as `member` or `arbiter`.
    pub fn join_through(&self, other: &Self, role: &str) {
        let line = until(|| succeeded(&other.run_cli(&["token", "create", "--role", role])));
        if let Err(error) = succeeded(&self.join(token_of(&line))) {
            panic!("member {} failed to join: {error}", self.name);
        }
    }

    /// Issues a certificate into `dir` with `kvorum app add`, or with `kvorum admin add` if `flags` has `--admin`. Without
    /// a flag for its access, a user that does not exist is added, and has no roles.
    pub fn issue(&self, dir: &Path, user: &str, flags: &[&str]) -> Files {
        let has_flag = |name: &str| flags.iter().any(|flag| flag.starts_with(name));
        let command = if has_flag("--admin") { "admin" } else { "app" };

        // `kvorum app add` requires either access flags or an existing user.
        let needs_user = !has_flag("--admin") && !has_flag("--prefix") && !has_flag("--all-keys");
        if needs_user {
            self.run_cli(&["user", "add", user, "--no-password"]);
        }

        let out_dir = format!("--out-dir={}", dir.display());
        let mut args = [&[command, "add", user, &out_dir], flags].concat();
        args.retain(|arg| *arg != "--admin");
        self.run_ok(&args);
        Files::in_dir(dir, user)
    }

    /// Turns on authentication, with a user root that has no password.
    pub fn enable_auth(&self) {
        self.run_ok(&["user", "add", "root", "--no-password"]);
        self.run_ok(&["user", "grant-role", "root", "root"]);
        self.run_ok(&["auth", "enable"]);
    }

    /// Returns the administrator certificate that the member keeps for its host.
    pub fn admin_files(&self) -> Files {
        Files {
            cert: self.pki("admin.crt"),
            key: self.pki("admin.key"),
            roots: self.pki("ca.pem"),
        }
    }

    /// Runs etcdctl with a client certificate. See [`reference::client`].
    pub fn etcdctl(&self, files: &Files, args: &[&str]) -> Output {
        let mut command = self.host.command(reference::client());
        command.arg(format!("--endpoints={}", self.url()));
        command.args(files.flags()).args(TIMEOUT_FLAGS).args(args);
        output(&mut command)
    }
}

/// Clients. Each call opens a new connection.
impl Member {
    /// Connects to the gRPC API; with the cluster CA, as the member's administrator.
    pub async fn try_rpc(&self) -> Result<Rpc, tonic::transport::Error> {
        if self.scheme == "https" {
            self.admin_files().connect(self.address()).await
        } else {
            Rpc::connect(&self.url()).await
        }
    }

    /// Like [`try_rpc`](Self::try_rpc), for a member that is ready.
    pub async fn rpc(&self) -> Rpc {
        let connected = self.try_rpc().await;
        connected.expect("a running member accepts connections")
    }

    /// Gets a page such as `/metrics` from a plaintext client port. Returns `None` if there is no response.
    pub fn page(&self, path: &str) -> Option<Response> {
        let stream = TcpStream::connect(self.address()).ok()?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
        http::request(stream, &format!("GET {path}"), &[], "").ok()
    }

    /// Connects to the Unix socket for administration.
    pub fn admin_socket(&self) -> UnixStream {
        // A Unix socket path is limited to 107 bytes, which the path of a checkout may exceed.
        let directory = File::open(&self.data_dir).expect("the data directory exists");
        let address = format!("/proc/self/fd/{}/admin.sock", directory.as_raw_fd());
        UnixStream::connect(address).expect("the member listens")
    }

    /// Calls the admin API over the Unix socket, as in `admin("GET /admin/v1/overview", None)`.
    pub fn admin(&self, method_and_path: &str, body: Option<&Value>) -> Response {
        let headers = ["Content-Type: application/json", "X-Kvorum: 1"];
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = http::request(self.admin_socket(), method_and_path, &headers, &body);
        response.expect("the member responds")
    }
}
