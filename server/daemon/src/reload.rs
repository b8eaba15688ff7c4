//! Reloads the settings that need no restart, on SIGHUP or when a certificate or the bootstrap secret changes, and
//! combines the member's own configuration with the cluster settings.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_admin::{DeclaredApplication, DeclaredChannels, DeclaredUser};
use kvorum_admin_api::SettingReport;
use kvorum_member::SettingsHandle;
use kvorum_notify::Channels;
use kvorum_peer::PeerTls;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_pki::{CertificateChain, ReloadableTls, Validity, text_file};
use kvorum_settings::{self as catalog, LOG_LEVEL};
use kvorum_trust::CertificateManager;
use kvorum_v3rpc::ListenerTls;
use sd_notify::NotifyState;
use tokio::sync::watch;
use tracing::{Level, error, info, warn};

use crate::config::{ConfigError, HostSettings};
use crate::console_server::ConsoleCertificate;
use crate::host::systemd;
use crate::logging;

/// Reads the settings from the same sources as at startup.
pub type ReadSettings<'a> = &'a dyn Fn() -> Result<HostSettings, Vec<ConfigError>>;

/// Effective settings of a running member, and the components that a reload updates.
pub(crate) struct LiveSettings<'a> {
    read: ReadSettings<'a>,
    current: HostSettings,
    /// Effective log level, which may come from a cluster setting.
    log_level: Level,
    /// TLS configuration of the client listeners, if they use certificate files.
    clients: Option<ReloadableTls>,
    /// TLS configuration of the console, if it uses certificate files.
    console: Option<ReloadableTls>,
    reports: watch::Sender<Arc<[SettingReport]>>,
    applications: watch::Sender<Vec<DeclaredApplication>>,
    users: watch::Sender<Vec<DeclaredUser>>,
    channels: watch::Sender<DeclaredChannels>,
    site_channels: watch::Sender<Option<Channels>>,
    /// TLS configuration of the peer port, if it uses the cluster CA.
    peers: Option<PeerTls>,
    /// Certificate files as last seen.
    files: Vec<FileVersion>,
    /// Validity of the loaded certificate file, if clients cannot connect without it.
    validity: Option<Validity>,
    /// Why parts of the configuration are not in effect. Contains no values, which may be secret.
    problems: Vec<String>,
}

impl<'a> LiveSettings<'a> {
    pub(crate) fn new(
        settings: &HostSettings,
        read: ReadSettings<'a>,
        issued: Option<&CertificateManager>,
    ) -> Self {
        let files = settings.tls.as_ref();
        Self {
            read,
            current: settings.clone(),
            log_level: settings.logging.level,
            clients: files.map(|files| ReloadableTls::new(files.clone())),
            console: None,
            applications: watch::Sender::new(settings.applications.clone()),
            users: watch::Sender::new(settings.users.clone()),
            channels: watch::Sender::new(settings.channels.clone()),
            site_channels: watch::Sender::new(None),
            peers: issued.map(|manager| manager.listeners.peer.clone()),
            reports: watch::Sender::new(settings.effective().into()),
            files: certificate_files(settings),
            validity: required_certificate(settings),
            problems: settings.disabled.clone(),
        }
    }

    /// Returns the TLS configuration of client listeners: from certificate files, or else from the cluster CA.
    pub(crate) fn client_tls(&self, issued: Option<&CertificateManager>) -> Option<ListenerTls> {
        let configs = match (&self.clients, issued) {
            (Some(clients), _) => clients.subscribe(),
            (None, issued) => issued?.listeners.client.subscribe(),
        };
        Some(configs)
    }

    /// Includes the console's certificate in reloads, if it comes from files.
    pub(crate) fn add_console(&mut self, certificate: Option<&ConsoleCertificate>) {
        self.console = certificate.and_then(ConsoleCertificate::reloadable);
    }

    /// Returns the validity of the certificate file, if clients cannot connect without it.
    pub(crate) const fn server_certificate(&self) -> Option<Validity> {
        self.validity
    }

    /// Subscribes to the declared applications.
    pub(crate) fn applications(&self) -> watch::Receiver<Vec<DeclaredApplication>> {
        self.applications.subscribe()
    }

    /// Subscribes to the declared users.
    pub(crate) fn users(&self) -> watch::Receiver<Vec<DeclaredUser>> {
        self.users.subscribe()
    }

    /// Subscribes to the declared channels.
    pub(crate) fn channels(&self) -> watch::Receiver<DeclaredChannels> {
        self.channels.subscribe()
    }

    /// Returns where to publish the channels that take the place of this file's.
    pub(crate) fn site_channels(&self) -> watch::Sender<Option<Channels>> {
        self.site_channels.clone()
    }

    /// Subscribes to the effective settings.
    pub(crate) fn reports(&self) -> watch::Receiver<Arc<[SettingReport]>> {
        self.reports.subscribe()
    }

    /// Applies the log level and publishes the effective settings. Call it after a reload, and when a cluster setting
    /// has changed.
    pub(crate) fn merge_cluster_settings(&mut self, cluster: &SettingsHandle) {
        let site_channels = self.site_channels.borrow().clone();
        cluster.set_local(self.current.local_settings(site_channels.as_ref()));
        let view = cluster.view();

        let problems = Some(self.problems.join("; ")).filter(|text| !text.is_empty());
        cluster.report_failure("config", problems);

        let level = view
            .inherited(LOG_LEVEL)
            .map_or(Ok(self.current.logging.level), |text| text.parse());
        cluster.report_failure(LOG_LEVEL, level.as_ref().err().map(ToString::to_string));
        if let Ok(level) = level
            && level != self.log_level
        {
            self.log_level = level;
            logging::set_level(level);
            info!(log_level = %level, "changed log level");
        }

        let mut reports = self.current.effective();
        for report in &mut reports {
            let definition =
                catalog::cluster_setting(&report.name).filter(|definition| !definition.is_secret);
            if let Some(value) = definition.and_then(|definition| view.inherited(definition.name)) {
                report.value = Some(value);
                report.source = "cluster setting".to_owned();
                report.is_set = true;
            }
        }
        self.reports.send_replace(reports.into());
    }

    /// Reloads if a certificate file has changed. Tools that renew certificates usually send no signal.
    pub(crate) fn reload_changed_files(&mut self, cluster: &SettingsHandle) {
        let files = certificate_files(&self.current);
        if files != self.files {
            self.files = files;
            info!("certificate file changed");
            self.reload(cluster);
        }
        self.check_backup_key_file(cluster);
    }

    /// Empty hosts recognize their site's backups only by this file, even if the cluster has replaced its key.
    fn check_backup_key_file(&self, cluster: &SettingsHandle) {
        let (Some(_), Some(path)) = (&self.current.formation, &self.current.backup.key_file) else {
            return;
        };
        let Some(active) = cluster.get(catalog::BACKUP_KEY) else {
            return;
        };

        let in_file = text_file::read_to_string(path).unwrap_or_default();
        let is_outdated = in_file.parse::<BackupKey>().ok() != active.parse().ok();
        let problem = "it is outdated, so empty hosts would overlook the backups; replace it on all hosts with the file from \
                       `kvorum backup setup --recovery-key FILE --backup-key-file NEW`";
        cluster.report_failure(
            catalog::BACKUP_KEY_FILE,
            is_outdated.then(|| problem.to_owned()),
        );
    }

    /// Reloads the settings. If any of them is invalid, nothing changes.
    pub(crate) fn reload(&mut self, cluster: &SettingsHandle) {
        // systemd 253 and newer need the time as well.
        match NotifyState::monotonic_usec_now() {
            Ok(now) => systemd::notify(&[NotifyState::Reloading, now]),
            Err(_) => systemd::notify(&[NotifyState::Reloading]),
        }

        match (self.read)() {
            Ok(new) => self.apply(new, cluster),
            Err(problems) => {
                for problem in problems {
                    error!(%problem, "failed to reload the configuration; keeping the previous one");
                }
                self.problems = vec!["the last reload failed, so the previous files and secrets are in use; `kvorum doctor` on that host shows the cause".to_owned()];
                self.merge_cluster_settings(cluster);
            }
        }

        systemd::notify(&[NotifyState::Ready]);
    }

    fn apply(&mut self, new: HostSettings, cluster: &SettingsHandle) {
        let pending = self.current.needs_restart(&new);
        if let (Some(clients), Some(files)) = (&self.clients, &new.tls) {
            clients.send_replace(files.clone());
            self.validity = required_certificate(&new);
            if let Some(console) = &self.console {
                match ConsoleCertificate::config(&new, files) {
                    Ok(config) => drop(console.send_replace(config)),
                    Err(error) => error!(%error, "failed to reload the console certificate"),
                }
            }
        }

        if let (Some(peers), Some(files)) = (&self.current.peers.tls, &new.peers.tls) {
            peers.replace(files);
        }

        if let Some(peers) = &self.peers {
            peers.set_formation(new.formation.clone());
        }
        self.applications.send_replace(new.applications.clone());
        self.users.send_replace(new.users.clone());
        self.channels.send_replace(new.channels.clone());

        self.problems.clone_from(&new.disabled);
        self.current.apply_reloaded(&new);
        self.merge_cluster_settings(cluster);

        info!("reloaded certificate files and log level");
        if !pending.is_empty() {
            warn!(settings = ?pending, "some changed settings require a restart");
        }
    }
}

fn required_certificate(settings: &HostSettings) -> Option<Validity> {
    let is_required = settings.listen.clients.iter().all(|client| !client.plain);
    let files = settings.tls_files.as_ref().filter(|_| is_required)?;
    let chain = CertificateChain::from_pem(&text_file::read(&files.cert).ok()?).ok()?;
    Some(chain.validity)
}

/// Inode and ctime (seconds, nanoseconds) of a file; `None` if it is inaccessible.
type FileVersion = Option<(u64, i64, i64)>;

fn certificate_files(settings: &HostSettings) -> Vec<FileVersion> {
    let files = [&settings.tls_files, &settings.peers.tls_files]
        .into_iter()
        .flatten();
    let paths = files.flat_map(|files| {
        let optional = files.trusted_ca.iter().chain(&files.others);
        [&files.cert, &files.key].into_iter().chain(optional)
    });
    let version = |path: &PathBuf| {
        let file = path.metadata().ok()?;
        Some((file.ino(), file.ctime(), file.ctime_nsec()))
    };
    paths
        .chain(&settings.bootstrap_secret_file())
        .map(version)
        .collect()
}
