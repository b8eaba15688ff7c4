//! Move of the clients to the copy.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::try_join_all;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, AuthStatusRequest};
use rustix::process::{Pid, Signal as ToSend, kill_process};
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use super::call::{Interruption, call};
use super::changes::Changes;
use super::clusters::Clusters;
use super::copy::{Copy, newest_revision};
use super::{RETRY_PAUSE, compare};
use crate::failure::Failure;
use crate::output::printer::print;
use crate::session::Client;

/// Time in which the last changes must be copied once the source takes no more.
const LAST_CHANGES: Duration = Duration::from_secs(30);
/// Time in which a stopped command can undo its steps.
const UNDO_TIME: Duration = Duration::from_secs(10);
/// Time in which the source must answer to take writes again. It may restart, or elect a leader.
const RESUME_TIME: Duration = Duration::from_secs(30);

/// Ends writes to the source, copies the last changes, and runs the command. Writes go on if anything fails, or if
/// somebody stops this.
pub(super) async fn move_clients(
    copy: &mut Copy,
    changes: &mut Changes,
    clusters: &Clusters<'_>,
    command: &[OsString],
) -> Result<(), Interruption> {
    let members = clusters.target_members(&copy.target).await?;
    if let (Some(source), Some(target)) = (
        auth_revision(&copy.source).await,
        auth_revision(&copy.target).await,
    ) && source != target
    {
        eprintln!(
            "Warning: users or roles have changed in one of the clusters since the import. They are not copied: compare \
             `user list` and `role list`"
        );
    }

    let was_blocked = !alarm(&copy.source, AlarmAction::Get).await?.is_empty();
    eprintln!(
        "The source refuses writes from now on. Should this program be killed, run `alarm disarm` there."
    );

    let begin = Instant::now();
    // Before the first write is refused: from then on, no signal may end this program.
    let mut stop = StopSignals::catch()?;
    let copying = async {
        if !was_blocked {
            alarm(&copy.source, AlarmAction::Activate).await?;
        }
        copy_last_changes(copy, changes, &members).await
    };
    let copied = tokio::select! {
        copied = copying => copied,
        _ = stop.next() => Err(Failure::error("stopped by a signal").into()),
    };
    let moved = match copied {
        Ok(()) => execute(command, &mut stop).await,
        failed => failed,
    };
    let Err(interruption) = moved else {
        return Ok(print(format!(
            "moved at revision {} ({:.1} s); the source refuses all writes, until `alarm disarm`\n",
            copy.revision,
            begin.elapsed().as_secs_f64()
        ))?);
    };

    // The terminal may be gone. Writes must go on all the same.
    let _written = writeln!(io::stderr(), "{}", Failure::from(interruption).text);
    let now = resume_writes(clusters, was_blocked).await;
    Err(Failure::error(format!("The clients have not moved: {now}")).into())
}

/// Returns the number of changes of users and roles. An etcd before 3.5 does not tell it.
async fn auth_revision(client: &Client) -> Option<u64> {
    let status = call(client.auth().auth_status(AuthStatusRequest {})).await;
    status.ok().map(|status| status.auth_revision)
}

/// Copies what the source did before it refused writes, and compares the contents of all members.
async fn copy_last_changes(
    copy: &mut Copy,
    changes: &mut Changes,
    members: &[(String, Client)],
) -> Result<(), Interruption> {
    let copying = async {
        while copy.behind().await? > 0 {
            copy.apply(&changes.next().await?).await?;
        }
        // No key may have them yet.
        copy.follow_leases().await?;
        copy.check_leases().await
    };
    let copied = timeout(LAST_CHANGES, copying).await;
    copied.map_err(|_| Failure::error("the last changes could not be copied in time"))??;

    let comparisons = members.iter().map(async |(name, member)| {
        let compared = compare_member(copy, member).await.map_err(Failure::from);
        compared.map_err(|e| Failure::error(format!("member {name} of the target: {}", e.text)))
    });
    try_join_all(comparisons).await?;
    Ok(())
}

async fn compare_member(copy: &Copy, member: &Client) -> Result<(), Interruption> {
    // Waits until it has the last changes.
    newest_revision(member).await?;
    compare::contents(&copy.source, member, copy.revision).await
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

/// Runs a command. If somebody stops this program, the command gets time to undo its steps: otherwise, some of the
/// clients would write to the copy, and some to the source.
async fn run(command: &mut Command, stop: &mut StopSignals) -> io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    let signal = tokio::select! {
        ended = child.wait() => return ended,
        signal = stop.next() => signal,
    };

    // A terminal sends the other signals to both.
    if (signal == SignalKind::terminate() || !io::stdin().is_terminal())
        && let Some(id) = child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
    {
        // It may have ended by now.
        let _sent = kill_process(id, ToSend::TERM);
    }

    if let Ok(ended) = timeout(UNDO_TIME, child.wait()).await {
        return ended;
    }
    child.kill().await?;
    child.wait().await
}

/// Signals that ask this program to end. Once they are caught, they do not end it.
pub(super) struct StopSignals([Signal; 3]);

impl StopSignals {
    pub(super) fn catch() -> io::Result<Self> {
        Ok(Self([
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    pub(super) async fn next(&mut self) -> SignalKind {
        let [terminate, interrupt, hangup] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => SignalKind::terminate(),
            _ = interrupt.recv() => SignalKind::interrupt(),
            _ = hangup.recv() => SignalKind::hangup(),
        }
    }
}

/// Lets the source take writes again, unless it refused them before. Returns what it does now.
async fn resume_writes(clusters: &Clusters<'_>, was_blocked: bool) -> &'static str {
    if was_blocked {
        return "the source refuses writes as before, by its alarm CORRUPT";
    }

    let disarming = async {
        let mut is_answer_lost = false;
        loop {
            // Another connection each time: the member that raised the alarm may be gone.
            if let Ok(source) = clusters.source().await {
                match alarm(&source, AlarmAction::Deactivate).await {
                    // If there was no alarm, the copy may have the address of the source by now.
                    Ok(disarmed) => return is_answer_lost || !disarmed.is_empty(),
                    // Without a leader, etcd also gives errors that look final.
                    Err(_) => is_answer_lost = true,
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    };

    match timeout(RESUME_TIME, disarming).await {
        Ok(true) => "the source takes writes again",
        _ => {
            "the source has not confirmed that it takes writes again. Once it runs, `alarm disarm` lets it take them"
        }
    }
}

/// Uses the alarm that etcd raises for damaged data: no other refuses deletions and the end of leases, too. Returns the
/// alarms that the request is about.
async fn alarm(source: &Client, action: AlarmAction) -> Result<Vec<AlarmMember>, Interruption> {
    let request = AlarmRequest {
        action: action.into(),
        // No member has damaged data, and any can end the alarm.
        member_id: 0,
        alarm: AlarmType::Corrupt.into(),
    };
    Ok(call(source.maintenance().alarm(request)).await?.alarms)
}
