//! The files, addresses and interfaces of a site's hosts.
//!
//! Host N is at 127.0.0.N, and each site has ports of its own. Sites therefore run side by side without privileges.

use std::ffi::OsStr;
use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use kvorum_tests::cli::{Host, output, succeeded};
use kvorum_tests::http::{self, Response};
use kvorum_tests::process::free_ports;
use serde_json::{Value, json};

use super::said::{Sample, Span, name, now};
use crate::model::HostId;

/// For calls that a working member responds to at once.
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(super) struct Hosts {
    pub(super) dir: PathBuf,
    pub(super) binary: PathBuf,
    /// Third byte of the addresses, which tells apart two sites with the same ports.
    pub(super) network: u8,
    pub(super) client_port: u16,
    pub(super) peer_port: u16,
    pub(super) metrics_port: u16,
}

/// Addresses and files.
impl Hosts {
    pub(super) fn new(dir: &Path, binary: &Path) -> Self {
        let [client_port, peer_port, metrics_port] = free_ports();
        Self {
            dir: dir.to_owned(),
            binary: binary.to_owned(),
            network: 0,
            client_port,
            peer_port,
            metrics_port,
        }
    }

    /// Returns the address of a port on a host.
    pub(super) fn address(&self, host: HostId, port: u16) -> SocketAddr {
        let last = u8::try_from(host).expect("a site has few hosts");
        SocketAddr::from(([127, 0, self.network, last], port))
    }

    /// Returns a path in a host's directory. Messages quote such paths, so they must not contain the member's name.
    pub(super) fn path(&self, host: HostId, relative: &str) -> PathBuf {
        self.dir.join(format!("h{host}")).join(relative)
    }

    /// Returns the file system with a host's data directory.
    pub(super) fn disk(&self, host: HostId) -> PathBuf {
        self.path(host, "disk")
    }

    pub(super) fn data_dir(&self, host: HostId) -> PathBuf {
        self.disk(host).join("data")
    }

    /// Returns the flags with which `kvorum ctl` connects to a host as the declared application.
    pub(super) fn application_flags(&self, host: HostId) -> Vec<String> {
        let files = self.path(host, "shop");
        let files = files.display();
        vec![
            format!(
                "--endpoints=https://{}",
                self.address(host, self.client_port)
            ),
            format!("--cacert={files}/ca.crt"),
            format!("--cert={files}/shop.crt"),
            format!("--key={files}/shop.key"),
        ]
    }
}

/// Commands.
impl Hosts {
    /// Returns a command in whose environment `kvorum` finds the member of a host.
    pub(super) fn command(&self, host: HostId, program: impl AsRef<OsStr>) -> Command {
        let mut command = Host::LOCAL.command(program);
        command.env("KVORUM_DATA_DIR", self.data_dir(host));
        command.current_dir(&self.dir);

        // The webhook is on loopback.
        for variable in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"] {
            command.env_remove(variable);
            command.env_remove(variable.to_lowercase());
        }
        command
    }

    fn run(&self, host: HostId, line: &str) -> Output {
        let script = format!(r#"kvorum() {{ "$0" "$@"; }}; {line}"#);
        let mut command = self.command(host, "timeout");
        command
            .args(["60", "sh", "-c"])
            .arg(script)
            .arg(&self.binary);
        output(&mut command)
    }

    /// Runs a line in a shell on a host. Returns its standard output, or the line and all output if it fails.
    pub(super) fn shell(&self, host: HostId, line: &str) -> Result<String, String> {
        succeeded(&self.run(host, line))
            .map_err(|error| format!("`{line}` failed on {}: {}", name(host), error.trim()))
    }

    /// Reads the status and the metrics of a host.
    pub(super) fn sample(&self, host: HostId) -> Sample {
        let start = now();
        let printed = self.run(host, "kvorum status --json");
        let span = Span::new(start, now());

        let metrics = self.monitor(host, "/metrics").unwrap_or_default();
        let own: Vec<&str> = metrics
            .lines()
            .filter(|line| line.starts_with("kvorum_"))
            .collect();

        Sample {
            host,
            span,
            exit_code: printed.status.code(),
            status: serde_json::from_slice::<Value>(&printed.stdout).unwrap_or_default(),
            error: String::from_utf8_lossy(&printed.stderr).into_owned(),
            metrics: own.join("\n"),
        }
    }
}

/// HTTP. Any status but 200 is an error.
impl Hosts {
    /// Requests a path of the metrics port, such as `/readyz`.
    pub(super) fn monitor(&self, host: HostId, path: &str) -> Result<String, String> {
        let request = format!("GET {path}");
        let response =
            TcpStream::connect(self.address(host, self.metrics_port)).and_then(|stream| {
                stream.set_read_timeout(Some(SHORT_TIMEOUT))?;
                http::request(stream, &request, &[], "")
            });
        accept(host, &request, response).map(|response| response.text)
    }

    /// Reads from the admin API.
    pub(super) fn get(&self, host: HostId, path: &str) -> Result<Value, String> {
        let request = format!("GET /admin/v1{path}");
        self.call(host, "admin.sock", ADMIN_TIMEOUT, &request, "")
    }

    /// Sends a request to the admin API.
    pub(super) fn post(&self, host: HostId, path: &str, body: &Value) -> Result<Value, String> {
        let request = format!("POST /admin/v1{path}");
        self.call(
            host,
            "admin.sock",
            ADMIN_TIMEOUT,
            &request,
            &body.to_string(),
        )
    }

    /// Writes the key `/shop/a`, and returns the revision.
    pub(super) fn put(&self, host: HostId) -> Result<i64, String> {
        let body = json!({"key": "L3Nob3AvYQ==", "value": "YQ=="}).to_string();
        let response = self.call(host, "client.sock", SHORT_TIMEOUT, "POST /v3/kv/put", &body)?;

        let revision = response["header"]["revision"].as_str();
        revision
            .and_then(|revision| revision.parse::<i64>().ok())
            .ok_or_else(|| format!("no revision in {response}"))
    }

    fn call(
        &self,
        host: HostId,
        socket: &str,
        timeout: Duration,
        request: &str,
        body: &str,
    ) -> Result<Value, String> {
        let headers = ["Content-Type: application/json", "X-Kvorum: 1"];

        // A Unix socket path is limited to 107 bytes, which the path of a checkout may exceed.
        let response = File::open(self.data_dir(host)).and_then(|directory| {
            let path = format!("/proc/self/fd/{}/{socket}", directory.as_raw_fd());
            let stream = UnixStream::connect(path)?;
            stream.set_read_timeout(Some(timeout))?;
            http::request(stream, request, &headers, body)
        });
        accept(host, request, response).map(|response| response.body)
    }
}

fn accept(
    host: HostId,
    request: &str,
    response: std::io::Result<Response>,
) -> Result<Response, String> {
    let cause = match response {
        Ok(response) if response.status == 200 => return Ok(response),
        Ok(response) => format!("{} {}", response.status, response.text),
        Err(error) => error.to_string(),
    };
    Err(format!("{request} failed on {}: {cause}", name(host)))
}
