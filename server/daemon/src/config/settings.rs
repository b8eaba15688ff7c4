//! Parses the merged settings into a validated [`HostSettings`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin::DeclaredApplication;
use kvorum_admin_http::Login;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::formation::HostList;
use kvorum_core::start_decision::Declaration;
use kvorum_member::CompactionPolicy;
use kvorum_member::auth_tokens::AuthOptions;
use kvorum_notify::Heartbeat;
use kvorum_peer::FormationOptions;
use kvorum_pki::acme::AcmeOptions;
use kvorum_pki::tls::TlsPolicy;
use kvorum_settings as catalog;
use kvorum_v3rpc::Access;
use rustls::ServerConfig;

use super::advertise::AdvertiseAddress;
use super::backup::BackupConfig;
use super::cluster::{self, ClusterSettings};
use super::error::ConfigError;
use super::parser::ConfigParser;
use super::peers::{self, PeerSettings};
use super::saved_address::{self, SavedAddress};
use super::sources::MergedConfig;
use super::takeover::{self, SkippedChecks};
use super::traces::{self, TraceConfig};
use super::url::{ClientAddress, ListenUrl, ListenUrls, Scheme};
use super::user_dir::is_writable;
use super::{
    auth, backup, compaction, console_url, declared, formation, http_access, logging, units,
};
use crate::config::certificates::ca::{self, CaConfig};
use crate::config::certificates::{acme, plaintext, tls, tls_policy};
use crate::data_dir::etcd::EtcdDir;
use crate::logging::LogConfig;

#[derive(Clone, Debug)]
pub struct HostSettings {
    /// Raw values and their sources.
    pub(super) given: MergedConfig,
    pub data_dir: PathBuf,
    pub name: String,
    pub(crate) cluster: ClusterSettings,
    /// The hosts that form the cluster by themselves.
    pub formation: Option<Arc<FormationOptions>>,
    pub(crate) applications: Vec<DeclaredApplication>,
    pub(crate) users: Vec<kvorum_admin::DeclaredUser>,
    /// Notification channels of the configuration file.
    pub(crate) channels: kvorum_admin::DeclaredChannels,
    /// Why features are off although they are configured.
    pub(crate) disabled: Vec<String>,
    /// True if the member starts as an arbiter. Not a setting: see [`HostSettings::make_arbiter`].
    pub(crate) is_arbiter: bool,
    /// Address of the member, if it is defined by `advertise` alone.
    pub advertise: Option<SavedAddress>,
    pub listen: ListenUrls,
    /// Advertised client URLs; empty for the bound addresses.
    pub(crate) advertise_client_urls: Vec<String>,
    /// TLS configuration for `https://` URLs.
    pub(crate) tls: Option<Arc<ServerConfig>>,
    /// Versions and cipher suites.
    pub(crate) tls_policy: TlsPolicy,
    /// Operator-provided certificate files.
    pub tls_files: Option<tls::TlsFilePaths>,
    pub trust: CaConfig,
    pub peers: PeerSettings,
    pub(crate) limits: ServerLimits,
    pub(crate) auto_compaction: CompactionPolicy,
    pub backup: BackupConfig,
    /// Paths under which the cluster settings may place backups.
    pub(crate) backup_allowed_paths: Vec<PathBuf>,
    /// HTTP access and JSON gateway.
    pub(crate) access: Access,
    pub(crate) auth: AuthOptions,
    pub(crate) timing: TimingConfig,
    pub(crate) io_threads: usize,
    /// Adds latency histograms for each request type.
    pub(crate) extensive_metrics: bool,
    pub(crate) console_login: Login,
    /// Origin of the console behind a reverse proxy.
    pub(crate) advertise_console_url: Option<String>,
    pub console_acme: Option<AcmeOptions>,
    pub(crate) logging: LogConfig,
    pub(crate) traces: Option<TraceConfig>,
    pub(crate) health_ping: Option<Heartbeat>,
    pub(crate) takeover_skips: SkippedChecks,
    pub(crate) feature_level_limit: Option<FeatureLevel>,
    /// Authenticate clients of another CA as the user in their certificate's common name.
    pub(crate) certificate_users: bool,
    /// Warnings to log at startup.
    pub(crate) warnings: Vec<String>,
    /// Set in etcd mode.
    pub(crate) etcd: Option<EtcdSettings>,
}

/// Settings that only etcd has.
#[derive(Clone, Debug)]
pub(crate) struct EtcdSettings {
    /// etcd's data and WAL directories.
    pub(crate) dir: EtcdDir,
    /// Remove all other members at startup.
    pub(crate) force_new_cluster: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerLimits {
    /// Logical store size above which writes are rejected.
    pub(crate) quota_backend_bytes: u64,
    /// Maximum number of operations in one transaction.
    pub(crate) max_txn_ops: usize,
    pub(crate) max_request_bytes: usize,
    /// Maximum number of streams per connection.
    pub(crate) max_concurrent_streams: u32,
    /// Maximum number of concurrent requests per client.
    pub(crate) max_client_requests: usize,
    /// Maximum number of open streams per client.
    pub(crate) max_client_streams: usize,
    /// `None` uses the limit of the cgroup or the host.
    pub(crate) memory_limit_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimingConfig {
    pub(crate) heartbeat_interval: Duration,
    /// Time without a leader after which an election starts.
    pub(crate) election_timeout: Duration,
    /// Shortest silence after which a majority replaces its leader; `None` if the operator has set the election timeout.
    pub(crate) silence_min: Option<Duration>,
    /// Interval between progress notifications of an idle watcher.
    pub(crate) watch_progress_notify_interval: Duration,
    /// Interval between pings to an idle client.
    pub(crate) grpc_keepalive_interval: Duration,
    /// Timeout for the response to such a ping.
    pub(crate) grpc_keepalive_timeout: Duration,
}

/// Validates all settings. Reports all problems, not only the first.
pub(crate) fn check(mut parser: ConfigParser) -> Result<HostSettings, Vec<ConfigError>> {
    match parse(&mut parser) {
        Some(settings) if parser.problems.is_empty() => Ok(HostSettings {
            warnings: parser.warnings,
            ..settings
        }),
        _ => Err(parser.problems),
    }
}

impl HostSettings {
    /// Returns the hosts of `members`, if this host is one of them.
    pub fn declared_hosts(&self) -> Option<&HostList> {
        let hosts = self.formation.as_ref().map(|options| &options.hosts);
        hosts.filter(|hosts| hosts.get(&self.name).is_some())
    }

    /// Returns the part of this host in a declared cluster.
    pub(crate) fn declaration(&self) -> Declaration {
        let unlisted = if self.formation.is_some() {
            Declaration::Alone
        } else {
            Declaration::None
        };
        self.declared_hosts()
            .map_or(unlisted, HostList::declaration)
    }

    pub(crate) fn bootstrap_secret_file(&self) -> Option<PathBuf> {
        let given = self.given.get(catalog::BOOTSTRAP_SECRET_FILE);
        given.map(|given| PathBuf::from(&given.value))
    }

    /// Returns `true` if `other` has the same values, and the same bootstrap secret.
    pub(crate) fn has_same_values(&self, other: &Self) -> bool {
        self.given == other.given && self.formation == other.formation
    }

    /// Turns off what an arbiter does not do: serving clients and the console, and taking backups.
    pub fn make_arbiter(&mut self) {
        self.is_arbiter = true;
        self.listen.clients.clear();
        self.listen.unix_clients.clear();
        self.listen.console = None;
        self.advertise_client_urls.clear();
        self.backup = BackupConfig::default();
    }
}

/// Returns `None` after an error, and if the parser does not read a file that a setting needs.
pub(super) fn parse(parser: &mut ConfigParser) -> Option<HostSettings> {
    let data_dir = data_dir(parser);
    let name = parser.name(catalog::NAME);
    let cluster = cluster::read(parser);
    let formation = formation::read(parser, data_dir.as_deref());
    let applications = declared::applications(parser, data_dir.as_deref());
    let users = declared::users(parser, &applications);
    let channels = declared::channels(parser);
    let advertised = AdvertiseAddress::read(parser, saved_address::is_translated(parser));
    let advertise = advertised
        .as_ref()
        .and_then(|parsed| SavedAddress::read(parser, parsed));
    let console_login = console_login(parser);
    let listen = listen(parser, advertised.as_ref(), console_login);
    let advertise_client_urls = advertise_client_urls(parser, advertised.as_ref(), listen.as_ref());
    let tls_policy = tls_policy::read(parser).unwrap_or_default();
    let (tls, tls_files) = tls::read_clients(parser, &tls_policy).unzip();
    let tls_files = tls_files.or_else(|| tls::unread_paths(parser, &tls::CLIENTS));

    let peers = match &listen {
        Some(listen) => peers::read(
            parser,
            &listen.peers,
            &tls_policy,
            cluster.as_ref(),
            advertised.as_ref(),
        ),
        None => None,
    };
    let peer_files = peers.as_ref().and_then(|peers| peers.tls_files.as_ref());

    let trust = ca::read(
        parser,
        listen.as_ref(),
        cluster.as_ref(),
        tls_files.as_ref(),
        peer_files,
    );
    if trust.as_ref().is_some_and(|trust| trust.peers) {
        tls_policy::check_for_cluster_ca(parser, &tls_policy);
    }

    // Only validated here: the member reads it as an override of the cluster setting.
    if parser.is_set(catalog::CLUSTER_NAME) {
        parser.validated(catalog::CLUSTER_NAME);
    }

    let limits = limits(parser);
    let auto_compaction = compaction::read(parser);
    let backup = backup::read(parser, data_dir.as_deref());
    let backup_allowed_paths = backup::allowed_paths(parser, data_dir.as_deref());
    let access = http_access::read(parser);
    let auth = auth::read(parser, trust.as_ref().is_some_and(CaConfig::is_enabled));
    let timing = timing(parser);
    let io_threads = io_threads(parser);
    let metrics = parser.choice(catalog::METRICS);
    let console = listen.as_ref().and_then(|listen| listen.console);
    let console_acme = acme::read(parser, data_dir.as_deref(), console);
    let logging = logging::read(parser);
    let traces = traces::read(parser);

    let listen = listen?;
    if advertised.is_none() {
        check_advertised(parser, &listen);
    }

    Some(HostSettings {
        given: parser.merged().clone(),
        advertise_console_url: console_url::read(parser, console_login),
        health_ping: health_ping(parser),
        takeover_skips: takeover::read(parser),
        feature_level_limit: feature_level_limit(parser),
        data_dir: data_dir?,
        name: name?,
        cluster: cluster?,
        formation,
        applications,
        users,
        channels,
        disabled: std::mem::take(&mut parser.disabled),
        is_arbiter: false,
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
        backup_allowed_paths: backup_allowed_paths?,
        access: access?,
        auth: auth?,
        timing: timing?,
        io_threads: usize::try_from(io_threads?).ok()?,
        extensive_metrics: metrics? == "extensive",
        console_login: console_login?,
        console_acme: console_acme?,
        logging: logging?,
        traces: traces?,
        warnings: Vec::new(),
        etcd: None,
    })
}

fn advertise_client_urls(
    parser: &mut ConfigParser,
    advertised: Option<&AdvertiseAddress>,
    listen: Option<&ListenUrls>,
) -> Option<Vec<String>> {
    // Configured listeners take precedence over a saved address, unless they cannot be advertised.
    let uses_listeners = parser.is_remembered(catalog::ADVERTISE)
        && parser.is_set(catalog::LISTEN_CLIENT_URLS)
        && !listen.is_some_and(has_wildcard_client);

    match advertised {
        Some(advertised) if !uses_listeners && !parser.is_set(catalog::ADVERTISE_CLIENT_URLS) => {
            let listeners = listen.map_or(&[][..], |listen| &listen.clients);
            Some(advertised.client_urls(listeners))
        }
        _ => parser.advertise_urls(catalog::ADVERTISE_CLIENT_URLS),
    }
}

fn feature_level_limit(parser: &mut ConfigParser) -> Option<FeatureLevel> {
    let level = parser.count(catalog::MAX_FEATURE_LEVEL)?;
    u32::try_from(level).ok().map(FeatureLevel)
}

fn health_ping(parser: &mut ConfigParser) -> Option<Heartbeat> {
    let interval = parser.duration(catalog::HEALTH_PING_INTERVAL)?;
    parser.read(catalog::HEALTH_PING_URL, |url| {
        Heartbeat::new(url, interval).map_err(units::InvalidValue::new)
    })
}

fn io_threads(parser: &mut ConfigParser) -> Option<u64> {
    if parser.is_set(catalog::IO_THREADS) {
        parser.count(catalog::IO_THREADS)
    } else {
        Some(default_io_threads())
    }
}

fn console_login(parser: &mut ConfigParser) -> Option<Login> {
    match parser.choice(catalog::CONSOLE_LOGIN)? {
        "off" => Some(Login::Off),
        _ => Some(Login::Required),
    }
}

/// Returns half the CPU count, leaving the rest for the replica and log threads, but at least two on a multi-core host.
fn default_io_threads() -> u64 {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    match cpus {
        1 => 1,
        2..=4 => 2,
        more => (more as u64 / 2).min(catalog::IO_THREADS_MAX),
    }
}

fn data_dir(parser: &mut ConfigParser) -> Option<PathBuf> {
    let path = parser.path(catalog::DATA_DIR)?;
    if !parser.is_set(catalog::DATA_DIR) && !is_writable(&path) {
        parser.add_error(
            catalog::DATA_DIR,
            "not writable by this user; use sudo if the service is installed, or specify a directory with --data-dir",
        );
        return None;
    }
    Some(path)
}

fn listen(
    parser: &mut ConfigParser,
    advertised: Option<&AdvertiseAddress>,
    login: Option<Login>,
) -> Option<ListenUrls> {
    let clients = match advertised {
        Some(advertised) if !parser.is_set(catalog::LISTEN_CLIENT_URLS) => {
            Some(advertised.clients())
        }
        _ => parser.listen_urls(catalog::LISTEN_CLIENT_URLS),
    };

    let metrics = parser.listen_urls_or_none(catalog::LISTEN_METRICS_URLS);
    let console = parser.listen_urls_or_none(catalog::LISTEN_CONSOLE_URL);
    let peers = match advertised {
        Some(advertised) if !parser.is_set(catalog::LISTEN_PEER_URLS) => Some(advertised.peers()),
        _ => parser.optional_listen_urls(catalog::LISTEN_PEER_URLS),
    };
    if let Some(&[url, ..]) = console.as_deref() {
        let count = console.as_deref().map_or(0, <[_]>::len);
        check_console(parser, url, count, login);
    }

    let clients = clients?;
    let metrics = metrics?;
    let console = console?;
    let peers = peers?;
    plaintext::check(parser, &clients, &metrics, &console);

    let unix_clients = parser.unix_urls(catalog::LISTEN_CLIENT_URLS);
    if clients.is_empty() && unix_clients.is_empty() {
        parser.add_error(catalog::LISTEN_CLIENT_URLS, "at least one URL is required");
    }

    let all = [
        (catalog::LISTEN_CLIENT_URLS, clients.as_slice()),
        (catalog::LISTEN_METRICS_URLS, metrics.as_slice()),
        (catalog::LISTEN_CONSOLE_URL, console.as_slice()),
        (catalog::LISTEN_PEER_URLS, peers.as_slice()),
    ];
    check_collisions(parser, &all);

    Some(ListenUrls {
        clients: by_address(&clients),
        metrics,
        console: console.first().copied(),
        peers,
        unix_clients,
        unix_metrics: parser.unix_urls(catalog::LISTEN_METRICS_URLS),
        unix_peers: parser.unix_urls(catalog::LISTEN_PEER_URLS),
    })
}

/// Restricts a console without TLS or without a login to loopback: otherwise passwords could be read on the network,
/// or every client could read all keys.
fn check_console(parser: &mut ConfigParser, url: ListenUrl, count: usize, login: Option<Login>) {
    let key = catalog::LISTEN_CONSOLE_URL;
    let port = url.address.port();
    if count > 1 {
        parser.add_error(key, "only one URL is allowed");
    } else if url.address.ip().is_loopback() {
        // Both are allowed on loopback.
    } else if url.scheme == Scheme::Http {
        parser.add_error(
            key,
            &format!(
                "http:// is only allowed on loopback; use https://{}, or http://127.0.0.1:{port} with \
                 --console-allow-plaintext and an SSH tunnel (`ssh -L {port}:127.0.0.1:{port}`)",
                url.address
            ),
        );
    } else if login == Some(Login::Off) {
        parser.add_error(
            key,
            &format!(
                "a console without login must not be reachable from other hosts; add --console-login required, or use \
                 https://127.0.0.1:{port}"
            ),
        );
    }
}

fn check_collisions(parser: &mut ConfigParser, all: &[(&'static str, &[ListenUrl])]) {
    let urls: Vec<_> = all
        .iter()
        .flat_map(|(key, urls)| urls.iter().map(|url| (*key, *url)))
        .collect();
    for (index, (key, url)) in urls.iter().enumerate() {
        for (other_key, other) in urls.iter().skip(index + 1) {
            let shared_by_schemes = key == other_key
                && *key == catalog::LISTEN_CLIENT_URLS
                && url.address == other.address
                && url.scheme != other.scheme;
            if url.collides_with(other) && !shared_by_schemes {
                let keys = if key == other_key {
                    (*key).to_owned()
                } else {
                    format!("{key} and {other_key}")
                };
                parser.problems.push(ConfigError::new(format!(
                    "{keys}: {url} and {other} use the same port; change one of them"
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

fn has_wildcard_client(listen: &ListenUrls) -> bool {
    let mut clients = listen.clients.iter();
    clients.any(|client| client.address.ip().is_unspecified())
}

/// Requires advertised client URLs when listening on a wildcard address.
fn check_advertised(parser: &mut ConfigParser, listen: &ListenUrls) {
    if has_wildcard_client(listen) && !parser.is_set(catalog::ADVERTISE_CLIENT_URLS) {
        parser.add_error(
            catalog::LISTEN_CLIENT_URLS,
            "a wildcard address cannot be advertised to clients; add --advertise-client-urls",
        );
    }
}

fn limits(parser: &mut ConfigParser) -> Option<ServerLimits> {
    let quota = parser.bytes(catalog::QUOTA_BACKEND_BYTES);
    let ops = parser.count(catalog::MAX_TXN_OPS);
    let request = parser.bytes(catalog::MAX_REQUEST_BYTES);
    let streams = parser.count(catalog::MAX_CONCURRENT_STREAMS);
    let client_requests = parser.count(catalog::MAX_CLIENT_REQUESTS);
    let client_streams = parser.count(catalog::MAX_CLIENT_STREAMS);
    let memory_limit_bytes = if parser.is_set(catalog::MEMORY_LIMIT) {
        Some(parser.bytes(catalog::MEMORY_LIMIT)?)
    } else {
        None
    };

    Some(ServerLimits {
        quota_backend_bytes: quota?,
        max_txn_ops: usize::try_from(ops?).ok()?,
        max_request_bytes: usize::try_from(request?).ok()?,
        max_concurrent_streams: u32::try_from(streams?).ok()?,
        max_client_requests: usize::try_from(client_requests?).ok()?,
        max_client_streams: usize::try_from(client_streams?).ok()?,
        memory_limit_bytes,
    })
}

fn timing(parser: &mut ConfigParser) -> Option<TimingConfig> {
    let heartbeat = parser.duration(catalog::HEARTBEAT_INTERVAL);
    let election = parser.duration(catalog::ELECTION_TIMEOUT);
    let progress = parser.duration(catalog::WATCH_PROGRESS_NOTIFY_INTERVAL);
    let interval = parser.duration(catalog::GRPC_KEEPALIVE_INTERVAL);
    let timeout = parser.duration(catalog::GRPC_KEEPALIVE_TIMEOUT);
    let heartbeat = heartbeat?;
    let election = election?;
    if election < heartbeat * 5 {
        let interval = units::show_duration(heartbeat);
        let minimum = units::show_duration(heartbeat * 5);
        parser.add_error(
            catalog::ELECTION_TIMEOUT,
            &format!(
                "must be at least five times heartbeat-interval ({interval}), or one late heartbeat triggers an election; \
                 use {minimum} or more"
            ),
        );
    }

    // 400 ms outlast one retransmission by TCP.
    let silence_min = (heartbeat * 4).max(Duration::from_millis(400));

    Some(TimingConfig {
        silence_min: (!parser.is_set(catalog::ELECTION_TIMEOUT)).then_some(silence_min),
        heartbeat_interval: heartbeat,
        election_timeout: election,
        watch_progress_notify_interval: progress?,
        grpc_keepalive_interval: interval?,
        grpc_keepalive_timeout: timeout?,
    })
}
