//! The process of a declared host until it has a usable member. It serves only the peer port and the admin socket. Once it has
//! joined or created a cluster, it restarts as that member. `kvorum_core::formation` makes the decisions.

mod earlier_cluster;
mod status_text;

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::time::{Duration, Instant};

use kvorum_admin_http::socket;
use kvorum_core::formation::ReadmissionCause;
use kvorum_member::arbiter;
use kvorum_peer::{PeerOptions, PeerTls, Peers};
use kvorum_pki::secret_files::{DOMAIN, JOINING_KEY};
use kvorum_storage::data_dir::{Marker, PKI};
use kvorum_trust::{FormationProgress, OldFiles, WaitingHost};
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing::{error, info, warn};

use super::decide::must_wait;
use super::{bind, certificates, failure};
use crate::config::HostSettings;
use crate::exit::{ProcessExit, system_error};
use crate::host::signals::Signals;
use crate::host::{process, systemd};
use crate::listeners::{self, AdvertisedUrls};
use crate::reload::ReadSettings;

/// While the status does not change, the pause between rounds doubles from `PAUSE_MIN` up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time after which the wait is logged as a warning. The hosts of a site do not boot at the same moment.
const ROUTINE_WAIT: Duration = Duration::from_secs(60);

/// Waits until this host has a member, and restarts. Returns after an error or a shutdown signal.
/// `unusable` is why its files cannot run, if it has any.
pub(super) fn run(
    settings: &HostSettings,
    read: ReadSettings<'_>,
    unusable: Option<&str>,
) -> ProcessExit {
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return system_error("start the async runtime", &error),
    };

    let exit = runtime.block_on(async {
        // SIGHUP needs no action, because each round reads the settings.
        let (mut signals, _hangup) =
            match Signals::register().and_then(|own| Ok((own, signal(SignalKind::hangup())?))) {
                Ok(signals) => signals,
                Err(error) => return system_error("register signal handlers", &error),
            };
        let formed = async {
            let formed = form(settings, read, unusable).await;
            // A shutdown signal may have arrived during the last step, and the restart would lose it. Yield, so that
            // `select!` checks for signals once more.
            tokio::task::yield_now().await;
            formed
        };
        tokio::select! {
            biased;
            signal = signals.next() => {
                info!(signal, "stopped");
                ProcessExit::Success
            }
            formed = formed => formed.map_or_else(|exit| exit, |()| process::restart()),
        }
    });
    // A thread may be stuck in a name lookup or on a dead network share, so do not wait for the runtime's threads.
    runtime.shutdown_background();
    exit
}

/// Returns once the data directory has a member that can run, or the settings have changed.
async fn form(
    settings: &HostSettings,
    read: ReadSettings<'_>,
    unusable: Option<&str>,
) -> Result<(), ProcessExit> {
    let dir = &settings.data_dir;
    let cause = process::readmission_cause();
    let formation = settings.formation.clone().filter(|_| unusable.is_some());
    let old_files = formation
        .map(|formation| OldFiles::open(dir, cause, formation))
        .transpose()
        .map_err(|error| failure::inaccessible(settings, &error, error.is_permission_denied()))?;
    let mut host = listen(settings, old_files)?;
    let describe = |progress: &str| status_text::describe(settings, unusable, cause, progress);

    let (status, shown) = watch::channel(describe("is contacting the other hosts"));
    let (request, mut start_empty) = watch::channel(false);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|error| failure::inaccessible(settings, &error, false))?;
    match socket::serve(
        dir,
        &settings.name,
        socket::waiting_router(shown.clone(), request),
    ) {
        Ok(serving) => drop(tokio::spawn(serving)),
        Err(error) => {
            warn!(%error, "failed to open the admin socket; only this log shows the progress")
        }
    }
    tokio::spawn(report_to_systemd(shown));

    let mut search = earlier_cluster::Search::default();
    let started = Instant::now();
    let mut has_warned = false;
    let mut pause = PAUSE_MIN;
    loop {
        // `kvorum restore` may fill the directory meanwhile.
        let is_restoring = || Marker::Restoring.is_set(dir);
        let is_outdated = (unusable.is_none() && !must_wait(settings))
            || read().is_ok_and(|new| !new.has_same_values(settings));
        let text = match &mut host {
            host if is_restoring() => {
                host.iter().for_each(WaitingHost::withdraw);
                "a restore into this host is in progress; if it was interrupted, run it again"
                    .to_owned()
            }
            _ if is_outdated => return Ok(()),
            None => status_text::unlisted(settings),
            Some(host) => {
                if start_empty.borrow_and_update().has_changed() {
                    host.start_empty();
                }
                let round = host
                    .run_round(dir, async || search.run(settings).await)
                    .await;
                match round.map_err(|error| failure::inaccessible(settings, &error, false))? {
                    FormationProgress::Joined => {
                        info!("joined the cluster of the declared hosts");
                        return Ok(());
                    }
                    FormationProgress::Create if is_restoring() || !must_wait(settings) => continue,
                    FormationProgress::Create => return create(settings),
                    FormationProgress::Waiting(_) if cause == ReadmissionCause::Outvoted => {
                        info!("the cluster with another CA is gone; resuming this member");
                        return Ok(());
                    }
                    FormationProgress::Waiting(reason) => {
                        let own_list = status_text::own_list(settings);
                        describe(&status_text::waiting(&reason, host.responses(), &own_list))
                    }
                    FormationProgress::Rejected(member, reason) => {
                        describe(&status_text::rejected(&member, &reason, host.responses()))
                    }
                }
            }
        };

        pause = (pause * 2).min(PAUSE_MAX);
        let is_lasting = started.elapsed() >= ROUTINE_WAIT;
        if *status.borrow() != text || is_lasting != has_warned {
            if is_lasting {
                warn!(reason = text, "waiting for a cluster");
            } else {
                info!(reason = text, "waiting for a cluster");
            }
            has_warned = is_lasting;
            status.send_replace(text);
            pause = PAUSE_MIN;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Opens the peer port. Returns `None` if this host has not found its entry in the list.
fn listen(
    settings: &HostSettings,
    old_files: Option<OldFiles>,
) -> Result<Option<WaitingHost>, ProcessExit> {
    let Some(hosts) = settings.declared_hosts() else {
        return Ok(None);
    };
    if !settings.trust.peers {
        error!("members requires an https:// URL in listen-peer-urls");
        return Err(ProcessExit::InvalidConfig);
    }

    // Only the peer port is served here, but bind all of them: a host whose client port is taken must fail now, not after the
    // cluster has added it as a member.
    let bound = listeners::bind(settings).map_err(|error| bind::report(settings, &error))?;
    let tls = PeerTls::default();
    tls.set_formation(settings.formation.clone());
    let peers = Peers::start(PeerOptions {
        listeners: bound.peers,
        tls: Some(tls),
        election_timeout: settings.timing.election_timeout,
        ..PeerOptions::default()
    })
    .map_err(|error| system_error("start a thread", &error))?;
    let host = WaitingHost::start(peers, hosts.clone(), &settings.name, old_files);
    host.map(Some)
        .map_err(|error| system_error("generate a random number", &error))
}

/// Creates the CA. From then on this host has data, and its next start creates the cluster.
fn create(settings: &HostSettings) -> Result<(), ProcessExit> {
    info!("all declared hosts are empty; creating the cluster");

    // An interrupted join may have left files. The joining key is what marks the trust domain file as incomplete, so
    // remove it last, in case this process crashes in between.
    let pki = settings.data_dir.join(PKI);
    let remove = |name| match fs::remove_file(pki.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    let cleared = arbiter::set_marked(&settings.data_dir, false)
        .and_then(|()| [DOMAIN, JOINING_KEY].into_iter().try_for_each(remove));
    cleared.map_err(|error| failure::inaccessible(settings, &error, false))?;

    certificates::open(settings, &AdvertisedUrls::unbound(settings)).map(drop)
}

async fn report_to_systemd(status: watch::Receiver<String>) {
    loop {
        let text = status_text::on_one_line(&status.borrow());
        systemd::notify(&[NotifyState::Status(&text), NotifyState::Watchdog]);
        tokio::time::sleep(PAUSE_MAX).await;
    }
}
