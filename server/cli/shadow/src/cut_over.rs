//! Cutover: switches the clients from the source to the target.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::try_join_all;
use kvorum_ctl::extension::print;
use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, AuthStatusRequest};
use rustix::process::{Pid, Signal as UnixSignal, kill_process};
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use crate::call::{Interruption, call};
use crate::changes::Changes;
use crate::clusters::Clusters;
use crate::replicator::{Replicator, current_revision};
use crate::{RETRY_DELAY, compare};

/// Timeout for replicating the final changes once writes to the source are blocked. The help of `--cut-over` and the
/// manual state this value.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(30);
/// Grace period for an interrupted command to roll back.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for unblocking the source, which may be restarting or electing a leader.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

/// Blocks writes to the source, replicates the final changes, and runs the command. Writes are unblocked on any failure
/// or signal.
pub(crate) async fn cut_over(
    replicator: &mut Replicator,
    changes: &mut Changes,
    clusters: &Clusters<'_>,
    command: &[OsString],
) -> Result<(), Interruption> {
    let members = clusters.target_members(&replicator.target).await?;
    if let (Some(source), Some(target)) = (
        auth_revision(&replicator.source).await,
        auth_revision(&replicator.target).await,
    ) && source != target
    {
        eprintln!(
            "Warning: users or roles have changed in one of the clusters since the import. They are not replicated: \
             compare `user list` and `role list`"
        );
    }

    let was_blocked = !alarm(&replicator.source, AlarmAction::Get)
        .await?
        .is_empty();
    eprintln!(
        "Blocking writes to the source. If this process is killed, run `alarm disarm` on the source."
    );

    let start = Instant::now();
    // Install the handlers before blocking writes, so that a signal cannot leave the source blocked.
    let mut stop = StopSignals::catch()?;
    let sync = async {
        if !was_blocked {
            alarm(&replicator.source, AlarmAction::Activate).await?;
        }
        final_sync(replicator, changes, &members).await
    };
    let synced = tokio::select! {
        synced = sync => synced,
        _ = stop.next() => Err(Failure::error("stopped by a signal").into()),
    };
    let result = match synced {
        Ok(()) => execute(command, &mut stop).await,
        failed => failed,
    };
    let Err(interruption) = result else {
        return Ok(print(format!(
            "moved at revision {} ({:.1} s); the source rejects all writes until `alarm disarm`\n",
            replicator.revision,
            start.elapsed().as_secs_f64()
        ))?);
    };

    // The terminal may be gone, in which case `eprintln!` would panic before writes are unblocked.
    let _ = writeln!(io::stderr(), "{}", Failure::from(interruption).text);
    let state = resume_writes(clusters, was_blocked).await;
    Err(Failure::error(format!("cutover failed: {state}")).into())
}

/// Returns the auth revision, which etcd reports only since 3.5.
async fn auth_revision(client: &Client) -> Option<u64> {
    let status = call(client.auth().auth_status(AuthStatusRequest {})).await;
    status.ok().map(|status| status.auth_revision)
}

/// Replicates the changes made before writes were blocked, and compares every target member with the source.
async fn final_sync(
    replicator: &mut Replicator,
    changes: &mut Changes,
    members: &[(String, Client)],
) -> Result<(), Interruption> {
    let sync = async {
        while replicator.lag().await? > 0 {
            replicator.apply(&changes.next().await?).await?;
        }
        // Some leases may have no keys yet.
        replicator.sync_leases().await?;
        replicator.check_leases().await
    };
    let synced = timeout(FINAL_SYNC_TIMEOUT, sync).await;
    synced.map_err(|_| Failure::error("timed out replicating the final changes"))??;

    let comparisons = members.iter().map(async |(name, member)| {
        let compared = compare_member(replicator, member)
            .await
            .map_err(Failure::from);
        compared.map_err(|e| Failure::error(format!("member {name} of the target: {}", e.text)))
    });
    try_join_all(comparisons).await?;
    Ok(())
}

async fn compare_member(replicator: &Replicator, member: &Client) -> Result<(), Interruption> {
    // Wait until the member has applied the final changes.
    current_revision(member).await?;
    compare::contents(&replicator.source, member, replicator.revision).await
}

async fn execute(command: &[OsString], stop: &mut StopSignals) -> Result<(), Interruption> {
    let [program, args @ ..] = command else {
        return Ok(());
    };
    let reason = match run(Command::new(program).args(args), stop).await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(Failure::error(format!("{}: {reason}", program.display())).into())
}

/// Runs a command. On a signal, the command gets time to roll back; otherwise some clients would write to the target
/// and others to the source.
async fn run(command: &mut Command, stop: &mut StopSignals) -> io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    let signal = tokio::select! {
        status = child.wait() => return status,
        signal = stop.next() => signal,
    };

    // A terminal already sends SIGINT and SIGHUP to the whole process group.
    if (signal == SignalKind::terminate() || !io::stdin().is_terminal())
        && let Some(id) = child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
    {
        // The child may have exited already.
        let _ = kill_process(id, UnixSignal::TERM);
    }

    if let Ok(status) = timeout(ROLLBACK_TIMEOUT, child.wait()).await {
        return status;
    }
    child.kill().await?;
    child.wait().await
}

/// Handlers for the termination signals. Once installed, these signals no longer terminate the process.
pub(crate) struct StopSignals([Signal; 3]);

impl StopSignals {
    pub(crate) fn catch() -> io::Result<Self> {
        Ok(Self([
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    pub(crate) async fn next(&mut self) -> SignalKind {
        let [terminate, interrupt, hangup] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => SignalKind::terminate(),
            _ = interrupt.recv() => SignalKind::interrupt(),
            _ = hangup.recv() => SignalKind::hangup(),
        }
    }
}

/// Unblocks the source, unless it was blocked before the cutover. Returns a description of its state.
async fn resume_writes(clusters: &Clusters<'_>, was_blocked: bool) -> &'static str {
    if was_blocked {
        return "the source still rejects writes because of its earlier CORRUPT alarm";
    }

    let disarming = async {
        let mut is_response_lost = false;
        loop {
            // Reconnect each time, as the member that raised the alarm may be down.
            if let Ok(source) = clusters.source().await {
                match alarm(&source, AlarmAction::Deactivate).await {
                    // If there was no alarm, the target may have taken over the source's address.
                    Ok(disarmed) => return is_response_lost || !disarmed.is_empty(),
                    // Without a leader, etcd also returns errors that look permanent, so retry on any error.
                    Err(_) => is_response_lost = true,
                }
            }
            sleep(RETRY_DELAY).await;
        }
    };

    match timeout(RESUME_TIMEOUT, disarming).await {
        Ok(true) => "the source accepts writes again",
        _ => {
            "the source has not confirmed that it accepts writes again. Once it is reachable, run `alarm disarm` on it"
        }
    }
}

/// Gets, raises or disarms the CORRUPT alarm, the only one that also blocks deletions and lease expiry. Returns the
/// affected alarms.
async fn alarm(source: &Client, action: AlarmAction) -> Result<Vec<AlarmMember>, Interruption> {
    let request = AlarmRequest {
        action: action.into(),
        // Not tied to a real member, as none is corrupt.
        member_id: 0,
        alarm: AlarmType::Corrupt.into(),
    };
    Ok(call(source.maintenance().alarm(request)).await?.alarms)
}
