//! Chooses between waiting, recovering and restoring, and explains what each loses.
//!
//! The texts contain no elapsed times, so that the page does not change while a user copies a command.

use std::time::Duration;

use kvorum_admin_api::recovery::{RecoveryAction, RecoveryMember, RecoveryOption, RecoveryPlan};
use kvorum_admin_api::{BackupReport, format};
use kvorum_types::Timestamp;

use super::cluster_view::{ClusterView, Participant, Survivor, names};
use super::steps;
use crate::rejection::Rejection;

/// For this long after quorum loss, the unreachable members are assumed to be restarting.
const RESTART_MINUTES: u64 = 10;

const NEW_CLUSTER_EFFECTS: &str = "The revision increases by 1,000,000,000 and the history is compacted, so clients \
                                   must restart their watches.";

pub(super) fn plan(cluster: &ClusterView) -> RecoveryPlan {
    let quorum = cluster.quorum();
    let members = cluster.members.iter();
    let mut plan = RecoveryPlan {
        cluster_id: cluster.cluster_id,
        members: members.map(|member| row(cluster, member)).collect(),
        backup: describe_backup(cluster),
        ..RecoveryPlan::default()
    };

    if has_leader(cluster) && quorum.is_met() {
        plan.title = "Nothing needs recovery".to_owned();
        plan.advice = format!(
            "The cluster has a leader, with {}: {}.",
            quorum.describe(),
            quorum.describe_tolerance()
        );

        if let Some(steps) = &cluster.remaining_steps {
            "The cluster works, but its recovery is incomplete".clone_into(&mut plan.title);
            plan.advice.clone_from(steps);
        }
        return plan;
    }

    // A stalled disk keeps a leader in office that commits nothing. Without one, the leader may have a quorum that only this
    // member cannot reach.
    if has_leader(cluster) && cluster.stalled().next().is_none() {
        plan.title = format!("No quorum on this member: {}", quorum.describe());
        plan.advice = "A leader is still known, but this member cannot reach a majority. Check the network; if the leader has \
                       failed, a recovery plan follows within seconds."
            .to_owned();
        plan.options.push(wait(cluster));
        return plan;
    }

    let Some(lost) = cluster.quorum_lost_at() else {
        plan.title = format!("No leader: {}", quorum.describe());
        plan.advice = "Wait: a majority is online and should elect a leader within seconds. If it does not, check the \
                       members' logs for stalled disks and network errors. Do not recover or restore."
            .to_owned();
        return plan;
    };

    plan.title = format!("Quorum lost: {}", quorum.describe());

    // The hosts that reject this member are running. They may be serving the site, and this one may be a spare with the
    // data of another site.
    if let Some(rejection) = cluster.rejection() {
        plan.advice = format!(
            "Do not recover or restore: other hosts are running, and may be serving this site. {}",
            rejection.cause
        );
        plan.options.push(end_rejection(rejection));
        return plan;
    }

    plan.warnings = warnings(cluster);
    plan.options
        .extend(cluster.can_resume().then(|| wait(cluster)));
    plan.options.extend(recover(cluster));
    plan.options.extend(restore(cluster));

    let is_recent = cluster.now.since(lost) < Duration::from_mins(RESTART_MINUTES);
    let (action, advice) = recommend(cluster, is_recent);
    plan.advice = advice;
    plan.options.sort_by_key(|option| option.action != action);
    plan
}

fn has_leader(cluster: &ClusterView) -> bool {
    let mut survivors = cluster.survivors();
    survivors.any(|survivor| survivor.report.has_leader)
}

fn row(cluster: &ClusterView, member: &Participant) -> RecoveryMember {
    let is_best = cluster.best().is_some_and(|best| best.member.is(member));
    let is_compared = !has_leader(cluster) && cluster.rejection().is_none();
    let state = match &member.report {
        _ if member.status.is_disk_full => "disk full",
        _ if member.status.is_disk_stalled => "disk stalled",
        None if member.status.is_awaiting_replacement => "corrupt, waiting for replacement",
        None if member.is_reachable() || member.status.is_cut_off => "no report",
        None if member.status.is_untrusted => "certificate rejected",
        None if member.status.has_other_secret => "other bootstrap secret",
        None => "unreachable",
        Some(report) if report.is_corrupt => "corrupt",
        Some(report) if report.has_damaged_log && !is_best => "damaged log",
        Some(_) if is_best && is_compared => "most recent log",
        Some(_) => "online",
    };
    let role = match (member.status.is_arbiter, member.is_voter()) {
        (true, _) => "arbiter",
        (false, true) => "voter",
        (false, false) => "learner",
    };

    RecoveryMember {
        name: member.name(),
        role: role.to_owned(),
        state: state.to_owned(),
        last_contact_unix_ms: member.status.unreachable_since_unix_ms,
        log: member.report.as_ref().map(|report| report.log),
    }
}

fn describe_backup(cluster: &ClusterView) -> String {
    if let Some((_, backup)) = cluster.newest_backup() {
        return format!("{}, in {}.", restore_point(backup), backup.target);
    }

    let Some(target) = &cluster.backup_target else {
        return "Backups are not configured.".to_owned();
    };
    if cluster
        .survivors()
        .all(|survivor| survivor.member.status.is_arbiter)
    {
        return format!("Unknown, because an arbiter does not read the backups in {target}.");
    }

    let mut survivors = cluster.survivors();
    let problem = survivors
        .find_map(|survivor| survivor.report.backup.as_ref()?.last_error.as_ref())
        .map_or_else(String::new, |problem| format!(" ({problem})"));
    format!("No reachable member has found a backup in {target}{problem}.")
}

fn restore_point(backup: &BackupReport) -> String {
    let saved = backup.latest_unix_ms.map_or_else(String::new, |unix_ms| {
        format!(", saved {}", Timestamp::from_unsigned_ms(unix_ms))
    });
    format!(
        "Revision {}{saved}",
        format::signed(backup.archived_revision)
    )
}

/// Returns the recommended action and the reason for it.
fn recommend(cluster: &ClusterView, is_recent: bool) -> (RecoveryAction, String) {
    let missing = names(cluster.missing());
    let backup = cluster.newest_backup();
    let backup_revision = backup.map_or(0, |(_, backup)| backup.archived_revision);
    let (action, last_resort) = match cluster.best() {
        Some(best) if best.report.log.revision >= backup_revision => (
            RecoveryAction::Recover,
            format!(
                "recover from {}, which has the most recent data",
                best.member.name()
            ),
        ),
        _ if backup.is_some() => (
            RecoveryAction::Restore,
            "restore the backup, which is more recent than any intact member's data".to_owned(),
        ),
        _ => {
            let advice = format!("Bring {missing} back: no intact member or backup is available.");
            return (RecoveryAction::Wait, advice);
        }
    };

    if !cluster.can_resume() {
        let advice = format!(
            "Too many members have corrupt files, and only a quorum could replace them. Repair those files, or {last_resort}."
        );
        (action, advice)
    } else if is_recent {
        let advice = format!(
            "Wait for {missing}: the quorum was lost less than {RESTART_MINUTES} minutes ago, and waiting loses nothing. \
             If the loss is permanent, {last_resort}."
        );
        (RecoveryAction::Wait, advice)
    } else {
        let advice = format!(
            "The quorum has been lost for more than {RESTART_MINUTES} minutes. Unless you can bring {missing} back, \
             {last_resort}."
        );
        (action, advice)
    }
}

fn warnings(cluster: &ClusterView) -> Vec<String> {
    let mut warnings = vec![format!(
        "Split brain: recovering or restoring creates a new cluster, and clients could write to both the old and the new \
         one. This member cannot tell a failure from a network partition, so first confirm on the hosts that {} cannot \
         run. Never recover or restore on more than one host.",
        names(cluster.missing())
    )];

    if cluster.is_declared {
        warnings.push(
            "A host that has lost its data counts as unreachable, and cannot join without a quorum. If `kvorum status` on \
             the missing hosts says that they have no data, waiting does not help."
                .to_owned(),
        );
        warnings.push(
            "A spare that came from another site still has that site's data, and cannot notice that while no other \
             member responds. Never recover from such a host."
                .to_owned(),
        );
    }

    let unreported = names(cluster.missing().filter(|member| member.is_reachable()));
    if !unreported.is_empty() {
        warnings.push(format!(
            "No log position from {unreported}, which may be stalled. Compare it with `kvorum \
             recover inspect` on that host before you recover."
        ));
    }

    for survivor in cluster.survivors() {
        let omitted = &survivor.report.launch.omitted_settings;
        if !omitted.is_empty() {
            warnings.push(format!(
                "The commands on {} omit credentials. Add these settings or variables yourself: {}.",
                survivor.member.name(),
                omitted.join(", ")
            ));
        }
    }

    warnings
}

fn wait(cluster: &ClusterView) -> RecoveryOption {
    RecoveryOption {
        action: RecoveryAction::Wait,
        title: format!("Wait for {}", names(cluster.missing())),
        loss: "Nothing. Writes and linearizable reads fail until the quorum is back.".to_owned(),
        steps: steps::wait(cluster),
    }
}

fn end_rejection(rejection: Rejection) -> RecoveryOption {
    let (title, steps) = if rejection.is_outdated {
        ("Run matching releases", steps::upgrade(rejection.advice))
    } else {
        (
            "Fix the authentication",
            steps::authenticate(rejection.advice),
        )
    };

    RecoveryOption {
        action: RecoveryAction::Wait,
        title: title.to_owned(),
        loss: "Nothing.".to_owned(),
        steps,
    }
}

fn recover(cluster: &ClusterView) -> Option<RecoveryOption> {
    let best = cluster.best()?;
    Some(RecoveryOption {
        action: RecoveryAction::Recover,
        title: format!("Recover from {}", best.member.name()),
        loss: format!("{} {NEW_CLUSTER_EFFECTS}", recovery_loss(cluster, best)),
        steps: steps::recover(cluster, best),
    })
}

fn recovery_loss(cluster: &ClusterView, best: Survivor<'_>) -> String {
    // Every acknowledged write is on a majority of the voters.
    if cluster.uncompared_voters().count() < cluster.quorum().needed() {
        return "No acknowledged write, because each one is on a reachable member.".to_owned();
    }

    let log = best.report.log;
    let uncommitted = match log.last_index.saturating_sub(log.commit_index) {
        0 => String::new(),
        count => format!(
            ", and {}",
            format::plural(count, "later log entry", "later log entries")
        ),
    };
    format!(
        "Any writes that reached only {}; their number is unknown. Keeps everything up to revision {}{uncommitted}.",
        names(cluster.uncompared_voters()),
        format::signed(log.revision)
    )
}

fn restore(cluster: &ClusterView) -> Option<RecoveryOption> {
    let (host, backup) = cluster.newest_backup()?;
    let revisions = cluster
        .intact()
        .map(|survivor| survivor.report.log.revision);
    let behind = revisions.max().unwrap_or_default() - backup.archived_revision;
    let known = match u64::try_from(behind) {
        Ok(count @ 1..) => format!(
            "at least {}",
            format::plural(count, "revision", "revisions")
        ),
        _ => "none are known".to_owned(),
    };

    Some(RecoveryOption {
        action: RecoveryAction::Restore,
        title: "Restore the newest backup".to_owned(),
        loss: format!(
            "All writes after revision {} ({known}), and the audit log. \
             {NEW_CLUSTER_EFFECTS}",
            format::signed(backup.archived_revision)
        ),
        steps: steps::restore(cluster, host, backup),
    })
}
