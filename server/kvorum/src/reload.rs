//! Reads the settings again, and uses new certificate files and another log level without a restart: at a SIGHUP, and
//! when a certificate file has changed.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_console_api::SettingReport;
use kvorum_member::ca::CertificateManager;
use kvorum_pki::{CertificateChain, ReloadableTls, Validity};
use kvorum_v3rpc::ListenerTls;
use sd_notify::NotifyState;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::config::{Config, ConfigError};
use crate::console_server::ConsoleCertificate;
use crate::host::systemd;
use crate::logging;

/// Reads the settings from the same sources as at the start.
pub(crate) type ReadSettings<'a> = &'a dyn Fn() -> Result<Config, Vec<ConfigError>>;

/// Settings of a running member, with what follows a reload.
pub(crate) struct LiveSettings<'a> {
    read: ReadSettings<'a>,
    /// Settings that the running member uses.
    current: Config,
    /// TLS of client listeners with certificate files.
    clients: Option<ReloadableTls>,
    /// TLS of a console with certificate files.
    console: Option<ReloadableTls>,
    reports: watch::Sender<Arc<[SettingReport]>>,
    /// Certificate files as last seen.
    files: Vec<FileVersion>,
    /// Validity of the loaded certificate file, if clients cannot connect without it.
    validity: Option<Validity>,
}

impl<'a> LiveSettings<'a> {
    /// Begins with the settings of the start.
    pub(crate) fn new(settings: &Config, read: ReadSettings<'a>) -> Self {
        let files = settings.tls.as_ref();
        Self {
            read,
            current: settings.clone(),
            clients: files.map(|files| ReloadableTls::new(files.clone())),
            console: None,
            reports: watch::Sender::new(settings.in_force().into()),
            files: certificate_files(settings),
            validity: required_certificate(settings),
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

    /// Lets the console's certificate follow its files.
    pub(crate) fn add_console(&mut self, certificate: Option<&ConsoleCertificate>) {
        self.console = certificate.and_then(ConsoleCertificate::of_operator);
    }

    /// Returns the validity of the certificate file, if clients cannot connect without it.
    pub(crate) const fn server_certificate(&self) -> Option<Validity> {
        self.validity
    }

    /// Returns the settings in force.
    pub(crate) fn reports(&self) -> watch::Receiver<Arc<[SettingReport]>> {
        self.reports.subscribe()
    }

    /// Reads the settings again if a certificate file has changed, as programs that renew certificates signal nobody.
    pub(crate) fn reload_changed_files(&mut self) {
        let files = certificate_files(&self.current);
        if files != self.files {
            self.files = files;
            info!("a certificate file has changed");
            self.reload();
        }
    }

    /// Reads the settings again. If one of them cannot be used, nothing changes.
    pub(crate) fn reload(&mut self) {
        // systemd 253 and newer need the time as well.
        match NotifyState::monotonic_usec_now() {
            Ok(begin) => systemd::notify(&[NotifyState::Reloading, begin]),
            Err(_) => systemd::notify(&[NotifyState::Reloading]),
        }

        match (self.read)() {
            Ok(new) => self.apply(new),
            Err(problems) => {
                for problem in problems {
                    error!(%problem, "the settings cannot be used: those of before stay in force");
                }
            }
        }

        systemd::notify(&[NotifyState::Ready]);
    }

    fn apply(&mut self, new: Config) {
        let waiting = self.current.needs_restart(&new);
        if let (Some(clients), Some(files)) = (&self.clients, &new.tls) {
            clients.send_replace(files.clone());
            self.validity = required_certificate(&new);
            if let Some(console) = &self.console {
                match ConsoleCertificate::config(&new, files) {
                    Ok(config) => drop(console.send_replace(config)),
                    Err(error) => error!(%error, "the console keeps its old certificate"),
                }
            }
        }

        if let (Some(peers), Some(files)) = (&self.current.peers.tls, &new.peers.tls) {
            peers.replace(files);
        }

        logging::set_level(new.logging.level);
        info!("loaded certificate files and log level again");
        if !waiting.is_empty() {
            warn!(settings = ?waiting, "these settings have changed, too: they take effect with the next restart");
        }

        self.current.take_reloaded(&new);
        self.reports.send_replace(self.current.in_force().into());
    }
}

fn required_certificate(settings: &Config) -> Option<Validity> {
    let is_required = settings.listen.clients.iter().all(|client| !client.plain);
    let files = settings.tls_files.as_ref().filter(|_| is_required)?;
    let chain = CertificateChain::from_pem(&std::fs::read(&files.cert).ok()?).ok()?;
    Some(chain.validity)
}

/// Inode of a file with the time of its last change; `None` if the file cannot be read.
type FileVersion = Option<(u64, i64, i64)>;

fn certificate_files(settings: &Config) -> Vec<FileVersion> {
    let files = [&settings.tls_files, &settings.peers.tls_files];
    let files = files.into_iter().flatten();
    let paths = files.flat_map(|files| {
        let optional = files.trusted_ca.iter().chain(&files.others);
        [&files.cert, &files.key].into_iter().chain(optional)
    });
    let version = |path: &PathBuf| {
        let file = path.metadata().ok()?;
        Some((file.ino(), file.ctime(), file.ctime_nsec()))
    };
    paths.map(version).collect()
}
