//! Validated configuration of the server. Later code uses no flags.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_console::Login;
use kvorum_member::CompactionPolicy;
use kvorum_member::auth_tokens::AuthOptions;
use kvorum_pki::acme::AcmeOptions;
use kvorum_pki::tls::TlsPolicy;
use kvorum_v3rpc::Access;
use rustls::ServerConfig;

use super::advertise::AdvertiseAddress;
use super::backup::{self, BackupConfig};
use super::cluster::{self, ClusterSettings};
use super::error::ConfigError;
use super::logging::{self, LogConfig};
use super::parser::ConfigParser;
use super::peers::{self, PeerSettings};
use super::saved_address::SavedAddress;
use super::sources::MergedConfig;
use super::traces::{self, TraceConfig};
use super::url::{ListenUrl, Scheme, UnixUrl};
use super::{auth, compaction, http_access, options, units};
use crate::config::certificates::ca::{self, CaConfig};
use crate::config::certificates::{acme, plaintext, tls, tls_policy};
use crate::data_dir::etcd::EtcdDir;

/// Complete configuration.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// Values with their sources, as they were given.
    pub(super) given: MergedConfig,
    /// Data directory.
    pub(crate) data_dir: PathBuf,
    /// Name of the member.
    pub(crate) name: String,
    /// Cluster settings.
    pub(crate) cluster: ClusterSettings,
    /// Address of the member, if it is defined by `advertise` alone.
    pub(crate) advertise: Option<SavedAddress>,
    /// Addresses of the listeners.
    pub(crate) listen: ListenUrls,
    /// Advertised client URLs; empty for the bound addresses.
    pub(crate) advertise_client_urls: Vec<String>,
    /// TLS configuration for `https://` URLs.
    pub(crate) tls: Option<Arc<ServerConfig>>,
    /// Versions and cipher suites.
    pub(crate) tls_policy: TlsPolicy,
    /// Certificate files, if given.
    pub(crate) tls_files: Option<tls::TlsFilePaths>,
    /// Use of the cluster CA.
    pub(crate) trust: CaConfig,
    /// Peer transport.
    pub(crate) peers: PeerSettings,
    /// Limits of sizes and counts.
    pub(crate) limits: ServerLimits,
    /// Automatic compaction.
    pub(crate) auto_compaction: CompactionPolicy,
    /// Backups, if enabled.
    pub(crate) backup: Option<BackupConfig>,
    /// HTTP access and JSON gateway.
    pub(crate) access: Access,
    /// User authentication.
    pub(crate) auth: AuthOptions,
    /// Timers.
    pub(crate) timing: TimingConfig,
    /// Number of I/O threads.
    pub(crate) io_threads: usize,
    /// Adds latency histograms for each request type.
    pub(crate) extensive_metrics: bool,
    /// Login requirement of the console.
    pub(crate) console_login: Login,
    /// Certificate for the console's public names, if it has any.
    pub(crate) console_acme: Option<AcmeOptions>,
    /// Settings of the log.
    pub(crate) logging: LogConfig,
    /// Traces, if they are sent.
    pub(crate) traces: Option<TraceConfig>,
    /// The common name of a client's certificate is the name of its user.
    pub(crate) certificate_users: bool,
    /// What the settings ask for that this program does not do.
    pub(crate) warnings: Vec<String>,
    /// Settings of a member that runs under the name etcd.
    pub(crate) etcd: Option<EtcdSettings>,
}

/// Settings that only etcd has.
#[derive(Clone, Debug)]
pub(crate) struct EtcdSettings {
    /// Data directory as given.
    pub(crate) dir: EtcdDir,
    /// Removes all other members at the start.
    pub(crate) force_new_cluster: bool,
}

/// Addresses of all listeners.
#[derive(Clone, Debug)]
pub(crate) struct ListenUrls {
    /// Client listeners, one entry per address even if several schemes share it.
    pub(crate) clients: Vec<ClientAddress>,
    /// Listeners for metrics and health checks.
    pub(crate) metrics: Vec<ListenUrl>,
    /// Listener of the console.
    pub(crate) console: Option<ListenUrl>,
    /// Peer listeners.
    pub(crate) peers: Vec<ListenUrl>,
    /// Unix sockets for clients.
    pub(crate) unix_clients: Vec<UnixUrl>,
    /// Unix sockets for metrics and health checks.
    pub(crate) unix_metrics: Vec<UnixUrl>,
    /// Unix sockets for peers.
    pub(crate) unix_peers: Vec<UnixUrl>,
}

/// Address of a client listener and its protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientAddress {
    /// Socket address.
    pub(crate) address: SocketAddr,
    /// Accepts plaintext.
    pub(crate) plain: bool,
    /// Accepts TLS.
    pub(crate) tls: bool,
}

impl ClientAddress {
    /// Returns a URL for each protocol.
    pub(crate) fn urls(self) -> impl Iterator<Item = ListenUrl> {
        let schemes = [(self.plain, Scheme::Http), (self.tls, Scheme::Https)];
        let spoken = schemes.into_iter().filter(|(spoken, _)| *spoken);
        spoken.map(move |(_, scheme)| ListenUrl {
            scheme,
            address: self.address,
        })
    }
}

/// Limits of requests and of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerLimits {
    /// Logical size of the store from which writes are rejected, bytes.
    pub(crate) quota_backend_bytes: u64,
    /// Maximum number of operations in one transaction.
    pub(crate) max_txn_ops: usize,
    /// Maximum size of a request, bytes.
    pub(crate) max_request_bytes: usize,
    /// Maximum number of streams per connection.
    pub(crate) max_concurrent_streams: u32,
    /// Maximum number of concurrent requests per client.
    pub(crate) max_client_calls: usize,
    /// Maximum number of open streams per client.
    pub(crate) max_client_streams: usize,
    /// Memory for large requests and responses, bytes; `None` derives it from the memory limit.
    pub(crate) large_request_bytes: Option<u64>,
}

/// Timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimingConfig {
    /// Interval between heartbeats.
    pub(crate) heartbeat_interval: Duration,
    /// Time without a leader after which an election starts.
    pub(crate) election_timeout: Duration,
    /// Interval between progress notifications of an idle watcher.
    pub(crate) watch_progress_notify_interval: Duration,
    /// Minimum interval between pings of a client.
    pub(crate) grpc_keepalive_min_time: Duration,
    /// Interval between pings to an idle client.
    pub(crate) grpc_keepalive_interval: Duration,
    /// Time limit for the response to such a ping.
    pub(crate) grpc_keepalive_timeout: Duration,
}

const SECOND: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;
const IO_THREADS_MAX: u64 = 128;

/// Validates all settings. Reports all problems, not only the first.
pub(super) fn check(mut reader: ConfigParser) -> Result<Config, Vec<ConfigError>> {
    match settings(&mut reader) {
        Some(settings) if reader.problems.is_empty() => Ok(Config {
            warnings: reader.warnings,
            ..settings
        }),
        _ => Err(reader.problems),
    }
}

fn settings(reader: &mut ConfigParser) -> Option<Config> {
    let data_dir = data_dir(reader);
    let name = reader.name(options::NAME);
    let cluster = cluster::read(reader);
    let advertised = AdvertiseAddress::read(reader);
    let advertise = advertised
        .as_ref()
        .and_then(|parsed| SavedAddress::read(reader, parsed));
    let console_login = console_login(reader);
    let listen = listen(reader, advertised.as_ref(), console_login);
    let advertise_client_urls = advertise_client_urls(reader, advertised.as_ref());
    let tls_policy = tls_policy::read(reader).unwrap_or_default();
    let (tls, tls_files) = tls::read_clients(reader, &tls_policy).unzip();

    let peers = match &listen {
        Some(listen) => peers::read(
            reader,
            &listen.peers,
            &tls_policy,
            cluster.as_ref(),
            advertised.as_ref(),
        ),
        None => None,
    };
    let peer_files = peers.as_ref().and_then(|peers| peers.tls_files.as_ref());

    let trust = ca::read(
        reader,
        listen.as_ref(),
        cluster.as_ref(),
        tls_files.as_ref(),
        peer_files,
    );
    if trust.as_ref().is_some_and(|trust| trust.peers) {
        tls_policy::check_for_cluster_ca(reader, &tls_policy);
    }

    let limits = limits(reader);
    let auto_compaction = compaction::read(reader);
    let backup = backup::read(reader, data_dir.as_deref());
    let access = http_access::read(reader);
    let auth = auth::read(reader);
    let timing = timing(reader);
    let io_threads = io_threads(reader);
    let extensive_metrics = extensive_metrics(reader);
    let console = listen.as_ref().and_then(|listen| listen.console);
    let console_acme = acme::read(reader, data_dir.as_deref(), console);
    let logging = logging::read(reader);
    let traces = traces::read(reader);

    let listen = listen?;
    if advertised.is_none() {
        check_advertised(reader, &listen);
    }

    Some(Config {
        given: reader.merged().clone(),
        data_dir: data_dir?,
        name: name?,
        cluster: cluster?,
        advertise,
        listen,
        advertise_client_urls: advertise_client_urls?,
        tls,
        tls_policy,
        tls_files,
        certificate_users: trust.as_ref()?.client_cert_auth,
        trust: trust?,
        peers: peers?,
        limits: limits?,
        auto_compaction: auto_compaction?,
        backup: backup?,
        access: access?,
        auth: auth?,
        timing: timing?,
        io_threads: usize::try_from(io_threads?).ok()?,
        extensive_metrics: extensive_metrics?,
        console_login: console_login?,
        console_acme: console_acme?,
        logging: logging?,
        traces: traces?,
        warnings: Vec::new(),
        etcd: None,
    })
}

fn advertise_client_urls(
    reader: &mut ConfigParser,
    advertised: Option<&AdvertiseAddress>,
) -> Option<Vec<String>> {
    match advertised {
        Some(advertised) if !reader.is_set(options::ADVERTISE_CLIENT_URLS) => {
            Some(advertised.client_urls())
        }
        _ => reader.advertise_urls(options::ADVERTISE_CLIENT_URLS),
    }
}

fn io_threads(reader: &mut ConfigParser) -> Option<u64> {
    if reader.is_set(options::IO_THREADS) {
        reader.count(options::IO_THREADS, 1, IO_THREADS_MAX)
    } else {
        Some(default_io_threads())
    }
}

fn extensive_metrics(reader: &mut ConfigParser) -> Option<bool> {
    reader.read(options::METRICS, |text| match text {
        "basic" => Ok(false),
        "extensive" => Ok(true),
        _ => Err("use basic or extensive".to_owned()),
    })
}

fn console_login(reader: &mut ConfigParser) -> Option<Login> {
    reader.read(options::CONSOLE_LOGIN, |text| match text {
        "off" => Ok(Login::Off),
        "required" => Ok(Login::Required),
        _ => Err("use required or off".to_owned()),
    })
}

/// Returns half the number of processors, at least two if there are two: the replica and log threads need the others.
fn default_io_threads() -> u64 {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    match processors {
        1 => 1,
        2..=4 => 2,
        more => (more as u64 / 2).min(IO_THREADS_MAX),
    }
}

fn data_dir(reader: &mut ConfigParser) -> Option<PathBuf> {
    let path = reader.path(options::DATA_DIR)?;
    if !reader.is_set(options::DATA_DIR) && !can_be_written(&path) {
        reader.add_error(
            options::DATA_DIR,
            "this user cannot write there: use sudo if the service is installed here, or else give a directory with --data-dir",
        );
        return None;
    }
    Some(path)
}

fn can_be_written(path: &Path) -> bool {
    let writable = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    if path.exists() {
        writable(path)
    } else {
        path.parent().is_some_and(writable)
    }
}

fn listen(
    reader: &mut ConfigParser,
    advertised: Option<&AdvertiseAddress>,
    login: Option<Login>,
) -> Option<ListenUrls> {
    let clients = match advertised {
        Some(advertised) if !reader.is_set(options::LISTEN_CLIENT_URLS) => {
            Some(advertised.clients())
        }
        _ => reader.listen_urls(options::LISTEN_CLIENT_URLS),
    };

    let metrics = reader.listen_urls_or_none(options::LISTEN_METRICS_URLS);
    let console = reader.listen_urls_or_none(options::LISTEN_CONSOLE_URL);
    let peers = match advertised {
        Some(advertised) if !reader.is_set(options::LISTEN_PEER_URLS) => Some(advertised.peers()),
        _ => reader.optional_listen_urls(options::LISTEN_PEER_URLS),
    };
    if let Some(&[url, ..]) = console.as_deref() {
        let count = console.as_deref().map_or(0, <[_]>::len);
        check_console(reader, url, count, login);
    }

    let clients = clients?;
    let metrics = metrics?;
    let console = console?;
    let peers = peers?;
    plaintext::check(reader, &clients, &metrics, &console);

    let unix_clients = reader.unix_urls(options::LISTEN_CLIENT_URLS);
    if clients.is_empty() && unix_clients.is_empty() {
        reader.add_error(
            options::LISTEN_CLIENT_URLS,
            "no URL: a member without clients is of no use",
        );
    }

    let all = [
        (options::LISTEN_CLIENT_URLS, clients.as_slice()),
        (options::LISTEN_METRICS_URLS, metrics.as_slice()),
        (options::LISTEN_CONSOLE_URL, console.as_slice()),
        (options::LISTEN_PEER_URLS, peers.as_slice()),
    ];
    check_collisions(reader, &all);

    Some(ListenUrls {
        clients: by_address(&clients),
        metrics,
        console: console.first().copied(),
        peers,
        unix_clients,
        unix_metrics: reader.unix_urls(options::LISTEN_METRICS_URLS),
        unix_peers: reader.unix_urls(options::LISTEN_PEER_URLS),
    })
}

/// Restricts a console without TLS or without a login to loopback: otherwise passwords could be read on the network,
/// or every client could read all keys.
fn check_console(reader: &mut ConfigParser, url: ListenUrl, count: usize, login: Option<Login>) {
    let key = options::LISTEN_CONSOLE_URL;
    let port = url.address.port();
    if count > 1 {
        reader.add_error(key, "one URL only");
    } else if url.address.ip().is_loopback() {
        // Loopback only.
    } else if url.scheme == Scheme::Http {
        reader.add_error(
            key,
            &format!(
                "http:// is for loopback: use https://{}, or http://127.0.0.1:{port} with --console-allow-plain and from elsewhere \
                 `ssh -L {port}:127.0.0.1:{port}`",
                url.address
            ),
        );
    } else if login == Some(Login::Off) {
        reader.add_error(
            key,
            &format!(
                "the console has no login and must not be reachable from other machines: add --console-login required, \
                 or use https://127.0.0.1:{port}"
            ),
        );
    }
}

fn check_collisions(reader: &mut ConfigParser, all: &[(&'static str, &[ListenUrl])]) {
    let urls: Vec<_> = all
        .iter()
        .flat_map(|(key, urls)| urls.iter().map(|url| (*key, *url)))
        .collect();
    for (at, (key, url)) in urls.iter().enumerate() {
        for (other_key, other) in urls.iter().skip(at + 1) {
            let shared_by_schemes = key == other_key
                && *key == options::LISTEN_CLIENT_URLS
                && url.address == other.address
                && url.scheme != other.scheme;
            if url.collides_with(other) && !shared_by_schemes {
                let keys = if key == other_key {
                    (*key).to_owned()
                } else {
                    format!("{key} and {other_key}")
                };
                reader.problems.push(ConfigError::new(format!(
                    "{keys}: {url} and {other} need the same port: give one of them \
                     another"
                )));
            }
        }
    }
}

fn by_address(urls: &[ListenUrl]) -> Vec<ClientAddress> {
    let mut grouped: Vec<ClientAddress> = Vec::new();
    for url in urls {
        let tls = url.scheme == Scheme::Https;
        match grouped
            .iter_mut()
            .find(|known| known.address == url.address)
        {
            Some(known) => {
                known.plain |= !tls;
                known.tls |= tls;
            }
            None => grouped.push(ClientAddress {
                address: url.address,
                plain: !tls,
                tls,
            }),
        }
    }

    grouped
}

/// Checks that clients are advertised a usable address: without advertised URLs these are the bound ones, and "all
/// addresses" is not usable.
fn check_advertised(reader: &mut ConfigParser, listen: &ListenUrls) {
    let everywhere = listen
        .clients
        .iter()
        .any(|client| client.address.ip().is_unspecified());
    if everywhere && !reader.is_set(options::ADVERTISE_CLIENT_URLS) {
        reader.add_error(
            options::LISTEN_CLIENT_URLS,
            "clients need an address that they can connect to: add --advertise-client-urls",
        );
    }
}

fn limits(reader: &mut ConfigParser) -> Option<ServerLimits> {
    let quota = reader.bytes(options::QUOTA_BACKEND_BYTES, 16 << 10, 1 << 50);
    let ops = reader.count(options::MAX_TXN_OPS, 1, 100_000);
    let request = reader.bytes(options::MAX_REQUEST_BYTES, 1 << 10, 64 * MIB);
    let streams = reader.count(options::MAX_CONCURRENT_STREAMS, 1, u64::from(u32::MAX));
    let client_calls = reader.count(options::MAX_CLIENT_CALLS, 1, 1_000_000);
    let client_streams = reader.count(options::MAX_CLIENT_STREAMS, 1, u64::from(u32::MAX));
    let large = if reader.is_set(options::LARGE_REQUEST_MEMORY) {
        Some(reader.bytes(options::LARGE_REQUEST_MEMORY, MIB, 1 << 50)?)
    } else {
        None
    };

    Some(ServerLimits {
        quota_backend_bytes: quota?,
        max_txn_ops: usize::try_from(ops?).ok()?,
        max_request_bytes: usize::try_from(request?).ok()?,
        max_concurrent_streams: u32::try_from(streams?).ok()?,
        max_client_calls: usize::try_from(client_calls?).ok()?,
        max_client_streams: usize::try_from(client_streams?).ok()?,
        large_request_bytes: large,
    })
}

fn timing(reader: &mut ConfigParser) -> Option<TimingConfig> {
    let heartbeat = reader.duration(options::HEARTBEAT_INTERVAL, SECOND / 1000, 10 * SECOND);
    let election = reader.duration(options::ELECTION_TIMEOUT, SECOND / 100, 50 * SECOND);
    let progress = reader.duration(
        options::WATCH_PROGRESS_NOTIFY_INTERVAL,
        SECOND / 10,
        24 * 3600 * SECOND,
    );

    let ping =
        |reader: &mut ConfigParser, key| reader.duration(key, SECOND / 1000, 24 * 3600 * SECOND);
    let min_time = ping(reader, options::GRPC_KEEPALIVE_MIN_TIME);
    let interval = ping(reader, options::GRPC_KEEPALIVE_INTERVAL);
    let timeout = ping(reader, options::GRPC_KEEPALIVE_TIMEOUT);
    let heartbeat = heartbeat?;
    let election = election?;
    if election < heartbeat * 5 {
        let beat = units::show_duration(heartbeat);
        let floor = units::show_duration(heartbeat * 5);
        reader.add_error(
            options::ELECTION_TIMEOUT,
            &format!(
                "must be at least five times heartbeat-interval ({beat}), or one late heartbeat triggers an election: \
                 use {floor} or more"
            ),
        );
    }

    Some(TimingConfig {
        heartbeat_interval: heartbeat,
        election_timeout: election,
        watch_progress_notify_interval: progress?,
        grpc_keepalive_min_time: min_time?,
        grpc_keepalive_interval: interval?,
        grpc_keepalive_timeout: timeout?,
    })
}
