//! The start of a member, one file for each phase. [`start`] runs them in this order:
//!
//! | Phase | Step |
//! |---|---|
//! | [`prepare`] | takes over etcd's data, with [`takeover_checks`], and restricts private keys |
//! | [`decide`] | decides whether a member can start, based on which files exist |
//! | [`waiting`] | on a declared host without a usable member: joins or creates the cluster, and restarts |
//! | [`bind`] | binds all ports |
//! | [`certificates`] | loads the member's keys, or creates the cluster CA |
//! | [`transport`] | serves the peer port |
//! | [`member`] | opens the files, and starts the replica |
//!
//! [`failure`] ends a start or a run whose files are unusable. [`slow_start`] explains why a started member is not ready,
//! [`shortage`] waits for disk space, the network or valid settings, and [`launch`] describes how the process was started.

pub mod bind;
pub mod certificates;
pub mod decide;
pub(crate) mod failure;
pub(crate) mod invalid_start;
pub(crate) mod launch;
mod member;
mod prepare;
pub(crate) mod shortage;
pub(crate) mod slow_start;
pub mod takeover_checks;
pub mod transport;
mod waiting;

use std::sync::Arc;

use decide::Next;
use kvorum_admin::Executable;
use kvorum_member::Member;
use kvorum_storage::data_dir::Marker;
use kvorum_trust::CertificateManager;
use tracing::{error, info, warn};

use crate::config::HostSettings;
use crate::error_chain::error_chain;
use crate::exit::{ProcessExit, system_error};
use crate::host::process;
use crate::listeners::{AdvertisedUrls, BoundSocket, Listeners};
use crate::reload::ReadSettings;

/// A member that runs, and whose ports are bound. It serves no client yet.
pub(crate) struct Started {
    pub(crate) settings: HostSettings,
    pub(crate) executable: Arc<Executable>,
    pub(crate) clients: Vec<BoundSocket>,
    pub(crate) console: Option<BoundSocket>,
    pub(crate) urls: AdvertisedUrls,
    /// Why the console or the metrics are not served, if a listener of theirs has failed.
    pub(crate) skipped_listeners: Option<String>,
    /// `None` if the operator provides all certificates.
    pub(crate) certificates: Option<CertificateManager>,
    pub(crate) member: Member,
}

/// Starts the member of these settings. With `requires_existing`, an uninitialized data directory is an error instead of
/// the start of a new cluster.
///
/// # Errors
/// Returns the exit status, after logging its cause.
pub(crate) fn start(
    mut settings: HostSettings,
    read: ReadSettings<'_>,
    requires_existing: bool,
) -> Result<Started, ProcessExit> {
    let executable = Arc::new(Executable::current());
    prepare::run(&settings).map_err(|error| {
        error!(
            error = error_chain(&error),
            "failed to prepare the data directory"
        );
        failure::exit_for(&*error, &settings)
    })?;
    let next = decide::run(&settings, requires_existing)?;

    if Marker::Arbiter.is_set(&settings.data_dir) {
        settings.make_arbiter();
    }
    log_settings(&settings);
    process::disable_core_dumps();
    process::raise_file_limit();

    match next {
        Next::Open => {}
        Next::WaitForHosts => return Err(waiting::run(&settings, read, None)),
        Next::SeekReadmission(reason) => return Err(waiting::run(&settings, read, Some(&reason))),
    }

    let Listeners {
        clients,
        console,
        peers,
        urls,
        skipped,
    } = bind::run(&settings)?;
    let certificates = certificates::run(&settings, &urls)?;
    let peers = transport::start(&settings, &urls, peers, certificates.as_ref())
        .map_err(|error| system_error("start a thread", &error))?;
    let member = member::start(&settings, &urls, peers)?;
    let skipped_listeners = bind::describe_skipped(&skipped);

    Ok(Started {
        settings,
        executable,
        clients,
        console,
        urls,
        skipped_listeners,
        certificates,
        member,
    })
}

fn log_settings(settings: &HostSettings) {
    let data_dir = settings.data_dir.display();
    let arbiter = settings.is_arbiter.then_some(true);
    info!(version = env!("CARGO_PKG_VERSION"), name = settings.name, %data_dir, arbiter, "starting");
    if let Some(saved) = settings
        .advertise
        .as_ref()
        .filter(|saved| saved.is_remembered)
    {
        info!(
            advertise = saved.value,
            "using the advertise address saved by the last start"
        );
    }

    for warning in &settings.warnings {
        warn!(reason = warning, "configuration warning");
    }
}
