//! A started member: serve, drain, close.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin::queries::ClusterQueries;
use kvorum_admin::{Admin, Executable, HealthResults, Notifications, ProcessInfo};
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_http::{ExtraAccess, Login, paths_open_to};
use kvorum_backup::{BackupService, Backups};
use kvorum_core::MemberId;
use kvorum_member::{ExitReason, Member, MemberHandle, arbiter};
use kvorum_pki::local_socket;
use kvorum_telemetry::Condition;
use kvorum_trust::CertificateManager;
use kvorum_v3rpc::{AdminApi, ClientServer, Listener, ServerOptions};
use sd_notify::NotifyState;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::address_monitor::AddressMonitor;
use crate::backup::host_config;
use crate::config::HostSettings;
use crate::console_server::{self, ConsoleServer};
use crate::endpoints_file::EndpointsFile;
use crate::exit::{ProcessExit, system_error};
use crate::host::signals::Signals;
use crate::host::{process, systemd};
use crate::listeners::AdvertisedUrls;
use crate::reload::{LiveSettings, ReadSettings};
use crate::startup::{Started, failure, launch, slow_start};
use crate::traces::Traces;
use crate::{background, logging, welcome};

/// Interval between checks for changed certificate files and a changed host address.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

const LISTENER_SKIPPED: Condition = Condition::new(
    CheckName::SettingNotApplied,
    CheckSeverity::Warning,
    "Port unavailable",
);

/// Exit status after an error that has already been logged.
type EarlyExit = ProcessExit;

/// Serves a started member until it receives a shutdown signal or fails. `read` is used to reload the settings.
pub(crate) fn run(started: Started, read: ReadSettings<'_>) -> Result<ProcessExit, EarlyExit> {
    let Started {
        settings,
        executable,
        clients,
        console,
        urls,
        skipped_listeners,
        certificates,
        member,
    } = started;
    let runtime = runtime().map_err(|error| system_error("start the async runtime", &error))?;

    // Before the first client is served: whoever has seen a response may stop the member, and expects a clean exit.
    let (signals, hangup) = runtime
        .block_on(async { Ok((Signals::register()?, signal(SignalKind::hangup())?)) })
        .map_err(|error: io::Error| system_error("register signal handlers", &error))?;

    let admin_api = AdminApi {
        router: Arc::default(),
        accounts: Arc::default(),
        user_paths: paths_open_to(ExtraAccess::KeyCommands),
        observer_paths: paths_open_to(ExtraAccess::Observers),
        declared_user_paths: paths_open_to(ExtraAccess::DeclaredUsers),
        runtime: runtime.handle().clone(),
    };
    let options = server_options(&settings, certificates.as_ref(), &admin_api)?;
    let mut live = LiveSettings::new(&settings, read, certificates.as_ref());
    let tls = live.client_tls(certificates.as_ref());
    let authenticator = certificates
        .as_ref()
        .map(|manager| manager.listeners.authenticator.clone());
    let console_certificate =
        console_server::ConsoleCertificate::new(&settings, &urls, certificates.as_ref())?;
    live.add_console(console_certificate.as_ref());

    if let Some(certificates) = certificates {
        let handle = member
            .handle()
            .map_err(|error| system_error("start an I/O thread", &error))?;
        certificates
            .run(handle)
            .map_err(|error| system_error("start a thread", &error))?;
    }

    let clients = clients
        .into_iter()
        .map(|bound| bound.with(tls.as_ref()))
        .collect();
    let clients = start_clients(&member, clients, options, &settings, &urls)?;

    runtime.block_on(async {
        let traces = start_traces(&settings)?;

        let (backups, backup_service) = start_backups(&member, &settings)?;
        let console_url =
            console_server::console_url(&settings, &urls, console_certificate.as_ref());
        let has_login = settings.console_login == Login::Required;
        let program = ProcessInfo {
            settings: live.reports(),
            applications: live.applications(),
            users: live.users(),
            channels: live.channels(),
            site_channels: live.site_channels(),
            health: HealthResults::default(),
            login_url: console_url.clone().filter(|_| has_login),
            console_url,
            notifications: Notifications::default(),
            host: launch::host_info(&settings).into(),
            executable: Arc::clone(&executable),
            read_log: logging::read_recent,
            authenticator,
            backups: backup_service.subscribe(),
            backup_service,
        };
        let admin = Admin::new(
            spawn_handle(&member)?,
            program,
            settings.cluster.chosen_token(),
        );
        admin
            .member
            .local_checks()
            .set(LISTENER_SKIPPED, skipped_listeners);
        let applications_attempted =
            background::start(&spawn_handle(&member)?, &admin, &settings, &urls);
        let console =
            ConsoleServer::start(console, admin, &settings, console_certificate, &admin_api);

        let running = RunningServer {
            member,
            clients,
            console,
            applications_attempted,
            backups,
            signals,
            hangup,
            executable,
            live,
        };
        let exit = running.until_stopped(&urls, &settings).await;
        if let Some(traces) = traces {
            traces.stop().await;
        }

        exit
    })
}

/// Starts serving clients, with one handle for each I/O thread.
fn start_clients(
    member: &Member,
    clients: Vec<Listener>,
    options: ServerOptions,
    settings: &HostSettings,
    urls: &AdvertisedUrls,
) -> Result<ClientServer, EarlyExit> {
    let handles = (0..member.io_threads())
        .map(|_| member.handle())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| system_error("start an I/O thread", &error))?;
    if let Some(handle) = handles.first() {
        warn_of_unused_initial_cluster(settings, handle.members().len());
    }
    if let Some((endpoints, handle)) = EndpointsFile::new(settings, urls).zip(handles.first()) {
        endpoints.create(handle);
    }
    ClientServer::start(clients, handles, options)
        .map_err(|error| system_error("start a thread", &error))
}

fn start_traces(settings: &HostSettings) -> Result<Option<Traces>, EarlyExit> {
    let started = settings
        .traces
        .as_ref()
        .map(|config| Traces::start(config, &settings.name));
    started
        .transpose()
        .map_err(|error| system_error("start the trace exporter", &error))
}

fn server_options(
    settings: &HostSettings,
    certificates: Option<&CertificateManager>,
    admin_api: &AdminApi,
) -> Result<ServerOptions, EarlyExit> {
    Ok(ServerOptions {
        connections_max: process::connections_max(settings.io_threads)
            .map_err(|error| system_error("reserve file descriptors", &error))?,
        max_request_bytes: settings.limits.max_request_bytes,
        max_concurrent_streams: settings.limits.max_concurrent_streams,
        client_requests_max: settings.limits.max_client_requests,
        client_streams_max: settings.limits.max_client_streams,
        access: settings.access.clone(),
        certificate_users: settings.certificate_users,
        client_authenticator: if settings.trust.clients {
            certificates.map(|manager| manager.listeners.authenticator.clone())
        } else {
            None
        },
        election_timeout: settings.timing.election_timeout,
        keepalive_interval: settings.timing.grpc_keepalive_interval,
        keepalive_timeout: settings.timing.grpc_keepalive_timeout,
        extensive_metrics: settings.extensive_metrics,
        sends_traces: settings.traces.is_some(),
        local_socket: open_local_socket(settings).map(Arc::new),
        admin_api: Some(admin_api.clone()),
        ..ServerOptions::default()
    })
}

/// Opens the socket for etcdctl's commands on this host. On an arbiter, they use the other members instead.
fn open_local_socket(settings: &HostSettings) -> Option<std::os::unix::net::UnixListener> {
    if settings.is_arbiter {
        return None;
    }

    local_socket::listen(&settings.data_dir, local_socket::CLIENT_SOCKET)
        .inspect_err(
            |error| warn!(%error, "failed to open the Unix socket; local commands need TLS"),
        )
        .ok()
}

/// Saves the replicated role if this process was started with another one. Returns `true` if it must restart.
fn save_changed_role(handle: &MemberHandle, settings: &HostSettings) -> bool {
    let Some(is_arbiter) = handle
        .is_self_arbiter()
        .filter(|is_arbiter| *is_arbiter != settings.is_arbiter)
    else {
        return false;
    };

    arbiter::set_marked(&settings.data_dir, is_arbiter)
        .inspect(|()| info!(is_arbiter, "member role changed; restarting"))
        .inspect_err(|error| warn!(%error, "failed to save the member role; retrying"))
        .is_ok()
}

/// Returns a handle that runs on the current runtime.
fn spawn_handle(member: &Member) -> Result<MemberHandle, EarlyExit> {
    let handle = member.spawn_handle();
    handle.map_err(|error| system_error("start a thread", &error))
}

/// Starts the backup service, except on an arbiter.
fn start_backups(
    member: &Member,
    settings: &HostSettings,
) -> Result<(Option<Backups>, BackupService), EarlyExit> {
    let service = BackupService::new(host_config(settings));
    if settings.is_arbiter {
        return Ok((None, service));
    }

    let backups = service.start(spawn_handle(member)?, ClusterQueries::read_peer_spool);
    Ok((Some(backups), service))
}

/// `initial-cluster` applies only to an empty data directory, so adding hosts to it does not grow a cluster of one.
fn warn_of_unused_initial_cluster(settings: &HostSettings, members: usize) {
    let listed = settings.cluster.initial.len();
    if settings.etcd.is_some() && members == 1 && listed > 1 {
        let reason = format!(
            "initial-cluster: no effect, because the data directory holds a cluster of one member, not {listed}; add the \
             others with `etcdctl member add`"
        );
        warn!(reason, "configuration warning");
    }
}

/// Logs that the member serves requests.
fn announce(urls: &AdvertisedUrls) {
    let console_url = urls.console.as_deref().unwrap_or_default();
    info!(
        client_urls = ?urls.clients,
        metrics_urls = ?urls.metrics,
        peer_urls = ?urls.peers,
        console_url,
        "ready to serve client requests"
    );
}

/// Logs etcd's messages, which scripts and Testcontainers wait for.
fn announce_like_etcd(urls: &AdvertisedUrls) {
    info!(
        service = "",
        status = "SERVING",
        "grpc service status changed"
    );

    for address in &urls.clients {
        if address.starts_with("https:") || address.starts_with("unixs:") {
            info!(address, "serving client traffic securely");
        } else {
            info!(
                address,
                "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
    }
}

/// Running member with its listeners.
struct RunningServer<'a> {
    member: Member,
    clients: ClientServer,
    console: ConsoleServer,
    /// Set after the first attempt to set up the declared applications.
    applications_attempted: watch::Receiver<bool>,
    backups: Option<Backups>,
    signals: Signals,
    /// SIGHUP, which triggers a reload.
    hangup: Signal,
    executable: Arc<Executable>,
    live: LiveSettings<'a>,
}

enum ServerEvent {
    Ready,
    Signal(&'static str),
    Reload,
    Ended(ExitReason),
    /// The host's address or the member's role has changed.
    Restart,
    /// A rolling upgrade has requested a restart into the binary at this path.
    Upgrade(PathBuf),
    /// The member is still not ready.
    SlowStart,
}

impl RunningServer<'_> {
    /// Announces readiness.
    fn on_ready(
        &mut self,
        urls: &AdvertisedUrls,
        settings: &HostSettings,
    ) -> Result<(), EarlyExit> {
        let handle = spawn_handle(&self.member)?;
        if let Some(mut endpoints) = EndpointsFile::new(settings, urls) {
            // Scripts read the file as soon as the member is announced. Its duty reports a failure.
            let _ = endpoints.update(&handle);
        }

        announce(urls);
        tokio::spawn(systemd::report_ready(self.applications_attempted.clone()));
        if settings.etcd.is_some() {
            announce_like_etcd(urls);
        }

        let setup_link = self.console.take_setup_link();
        let settings = settings.clone();
        let urls = urls.clone();
        tokio::spawn(async move {
            // The instructions contain this address. Its duty reports a failure.
            let _ = handle.cluster().commit_own_address().await;
            match setup_link {
                setup_link if settings.logging.welcome => {
                    welcome::print(&settings, &urls, &handle, setup_link).await;
                }
                Some((handle, _)) => welcome::log_setup_advice(&handle, &settings).await,
                None => {}
            }
        });
        Ok(())
    }

    async fn until_stopped(
        mut self,
        urls: &AdvertisedUrls,
        settings: &HostSettings,
    ) -> Result<ProcessExit, EarlyExit> {
        let mut announced = false;
        let mut is_slow = false;
        let mut files = tokio::time::interval(POLL_INTERVAL);
        let mut address = AddressMonitor::new(settings);
        let mut slow_start = pin!(tokio::time::sleep(slow_start::SLOW_START));
        let handle = spawn_handle(&self.member)?;

        let cluster_settings = handle.settings();
        let mut settings_changes = cluster_settings.subscribe();
        settings_changes.mark_changed();

        let signal = loop {
            let event = tokio::select! {
                () = self.member.ready(), if !announced => ServerEvent::Ready,
                name = self.signals.next() => ServerEvent::Signal(name),
                _ = self.hangup.recv() => ServerEvent::Reload,
                Ok(()) = settings_changes.changed() => {
                    self.live.merge_cluster_settings(&cluster_settings);
                    continue;
                }
                _ = files.tick() => {
                    self.live.reload_changed_files(&cluster_settings);
                    if let Some(validity) = self.live.server_certificate() {
                        handle.set_server_certificate(validity);
                    }

                    let has_moved = address.as_mut().is_some_and(AddressMonitor::has_moved);
                    if !has_moved && !save_changed_role(&handle, settings) {
                        continue;
                    }
                    ServerEvent::Restart
                }
                path = self.executable.restart_requested() => ServerEvent::Upgrade(path),
                reason = self.member.wait_exit() => ServerEvent::Ended(reason),
                () = &mut slow_start, if !announced && !is_slow => ServerEvent::SlowStart,
            };

            match event {
                ServerEvent::Ready => {
                    self.on_ready(urls, settings)?;
                }
                ServerEvent::Signal(name) => break name,
                ServerEvent::Reload => {
                    self.live.reload(&cluster_settings);
                    continue;
                }
                ServerEvent::Ended(reason) => {
                    if matches!(reason, ExitReason::LogCorrupt(_)) {
                        // The flush makes the corrupt entries obsolete.
                        self.member.stop();
                    }
                    return Ok(failure::stopped(reason, settings));
                }
                // Listeners, certificates and the published URLs all derive from the address and the role.
                ServerEvent::Restart => {
                    return Ok(match self.drain().await {
                        Drained::Completely => process::restart(),
                        Drained::UntilSignal => ProcessExit::Success,
                    });
                }
                ServerEvent::Upgrade(path) => {
                    return Ok(match self.drain().await {
                        Drained::Completely => process::restart_into(&path),
                        Drained::UntilSignal => ProcessExit::Success,
                    });
                }
                ServerEvent::SlowStart => {
                    is_slow = true;
                    if let Ok(handle) = self.member.handle() {
                        slow_start::report(&handle, settings, urls);
                    }
                    continue;
                }
            }

            announced = true;
        };
        info!(signal, "stopping");
        systemd::notify(&[
            NotifyState::Stopping,
            NotifyState::Status("draining requests"),
        ]);
        self.drain().await;
        info!("stopped");
        Ok(ProcessExit::Success)
    }

    /// Waits for in-flight requests, then closes the files. A second signal skips the wait.
    async fn drain(self) -> Drained {
        let Self {
            member,
            clients,
            console,
            backups,
            mut signals,
            ..
        } = self;

        let mut outcome = Drained::Completely;
        if let Some(backups) = &backups {
            backups.pause().await;
        }

        tokio::select! {
            () = transfer_leadership(&member) => {}
            name = signals.next() => {
                warn!(signal = name, "skipping leadership transfer");
                outcome = Drained::UntilSignal;
            }
        }
        clients.stop();

        let drained = async {
            console.stop().await;
            // Joining blocks, and the console's handle must be served meanwhile.
            let _ = tokio::task::spawn_blocking(move || clients.join()).await;
            if let Some(backups) = backups {
                backups.finish().await;
            }
        };
        tokio::select! {
            () = drained => {}
            name = signals.next() => {
                warn!(signal = name, "aborting in-flight requests");
                outcome = Drained::UntilSignal;
            }
        }
        member.stop();
        outcome
    }
}

/// Whether draining finished or was interrupted by a signal.
enum Drained {
    Completely,
    UntilSignal,
}

/// Transfers leadership before the shutdown, if possible. Otherwise writes would wait until the other members detect
/// the loss.
async fn transfer_leadership(member: &Member) {
    // Without a handle, leadership cannot be transferred.
    let Ok(handle) = member.spawn_handle() else {
        return;
    };

    let start = std::time::Instant::now();
    let is_leader = handle.leader() == handle.identity().member_id.0;
    let has_peers = handle.members().len() > 1;
    match (
        is_leader && has_peers,
        handle.cluster().transfer_before_stop().await,
    ) {
        (true, true) => info!(
            took_ms = start.elapsed().as_millis(),
            leader = %MemberId(handle.leader()),
            "transferred leadership"
        ),
        // Usual when the whole cluster is stopped. Otherwise, the others hold an election.
        (true, false) => info!("stopping without a leadership transfer"),
        _ => {}
    }
}

fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())
}
