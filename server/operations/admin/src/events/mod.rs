//! The timeline of events. It is not stored: it merges the leader changes, the outages, the alerts and the audit log.

mod attempts;
mod names;
mod settings;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_admin_api::events::{ClusterEvent, EventKind};
use kvorum_admin_api::health::{CheckName, CheckSeverity, Severity};
use kvorum_admin_api::notifications::{AlertChange, AlertEvent, Notification};
use kvorum_admin_api::{
    AuditEvent, ByteString, LeaderChange, LeaderChangeCause, MemberReport, PrefixDeletion, explain,
};
use kvorum_core::console::ConsoleStore;
use kvorum_keys::text::quote;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb;
use kvorum_telemetry::history::availability::Pause;

use crate::audit::api_event;
use crate::context::Admin;
use crate::{availability, queries};
use names::Names;

/// Members notice the same event within this time of each other.
const OUTAGE_MARGIN_MS: u64 = 4000;

/// Returns all events, newest first. Needs no quorum. For an observer, they name no key and no value of a setting.
pub async fn timeline(admin: &Admin, is_for_observer: bool) -> Vec<ClusterEvent> {
    let (changes, pauses) = changes_and_pauses(admin).await;
    let election = |change: &LeaderChange| ClusterEvent {
        is_part_of_outage: is_in_outage(change.unix_ms, &pauses),
        ..leader_event(change)
    };
    let mut events: Vec<_> = changes.iter().map(election).collect();
    let outages = pauses.iter().filter(|pause| !pause.is_brief);
    events.extend(outages.map(outage_event));

    let console = admin.member.console();
    let names = Names::new(&admin.member);
    let mut deletions = deletions(&console);
    let mut earlier_values = settings::earlier_values(console.events(u64::MAX));
    events.extend(console.events(u64::MAX).map(|event| {
        let mut converted = audit_event(api_event(event), &names, deletions.remove(&event.number));
        converted
            .detail
            .extend(earlier_values.remove(&event.number));
        if is_for_observer {
            without_details(converted, event)
        } else {
            name_rollback(converted, event)
        }
    }));

    let notifier = admin.process.notifications.notifier();
    let alerts = |notification| alert_events(notification, &names, &pauses, is_for_observer);
    events.extend(notifier.view().notifications().rev().flat_map(alerts));
    drop(notifier);

    events.sort_by_key(|event| Reverse(event.unix_ms));
    events
}

/// Returns the leader changes recorded by any member, newest first.
pub async fn leader_changes(admin: &Admin) -> Vec<LeaderChange> {
    changes_and_pauses(admin).await.0
}

/// Returns the leader changes, newest first, and the pauses that explain some of them.
async fn changes_and_pauses(admin: &Admin) -> (Vec<LeaderChange>, Vec<Pause>) {
    let (reports, pauses) = tokio::join!(
        admin.queries.query_all(queries::Leaders),
        availability::pauses(admin)
    );

    let mut by_term: BTreeMap<u64, LeaderChange> = BTreeMap::new();
    for change in reports.iter().filter_map(MemberReport::report).flatten() {
        let found = by_term.entry(change.term).or_default();
        if found.cause == LeaderChangeCause::Unknown
            || found.previous.is_empty() && !change.previous.is_empty()
        {
            found.clone_from(change);
        }
    }

    // A recovery happens offline, so the member itself sees an ordinary start.
    let console = admin.member.console();
    for recovery in console
        .events(u64::MAX)
        .filter(|event| event.operation == AuditOperation::ClusterRecovered.as_str())
    {
        let next = by_term
            .values_mut()
            .find(|change| change.unix_ms >= recovery.unix_ms.unsigned_abs());
        if let Some(next) = next.filter(|next| next.cause == LeaderChangeCause::Started) {
            next.cause = LeaderChangeCause::Recovered;
        }
    }

    for pause in &pauses {
        if let Some(change) = pause.term.and_then(|term| by_term.get_mut(&term)) {
            pause.explain(change);
        }
    }

    // If no member knows the name of a leader that was replaced, the preceding change has it.
    let mut last_leader = String::new();
    for change in by_term.values_mut() {
        let previous = std::mem::replace(&mut last_leader, change.leader.clone());
        if change.previous.is_empty() && change.leaderless_ms.is_some() {
            change.previous = previous;
        }
    }

    (by_term.into_values().rev().collect(), pauses)
}

/// Returns the large deletions that have not been undone, by the number of their audit event.
#[must_use]
pub fn deletions(console: &ConsoleStore) -> BTreeMap<u64, PrefixDeletion> {
    let mut restored = BTreeSet::new();
    let mut deletions = BTreeMap::new();
    for event in console.events(u64::MAX) {
        let Some(change) = &event.prefix_change else {
            continue;
        };

        let keys = (&change.prefix, change.revision);
        if change.is_restored {
            restored.insert(keys);
        } else if !restored.contains(&keys) {
            let deletion = PrefixDeletion {
                prefix: ByteString::new(&change.prefix),
                revision: change.revision,
                unix_ms: event.unix_ms.unsigned_abs(),
                user: event.actor.clone(),
            };
            deletions.insert(event.number, deletion);
        }
    }

    deletions
}

/// Converts a leader change.
#[must_use]
pub fn leader_event(change: &LeaderChange) -> ClusterEvent {
    ClusterEvent {
        id: format!("term-{}", change.term),
        unix_ms: change.unix_ms,
        kind: EventKind::Leader,
        severity: Some(explain::leader_change_severity(&change.cause)),
        title: "leader changed".to_owned(),
        detail: explain::explain_leader_change(change),
        ..ClusterEvent::default()
    }
}

/// Returns `true` for the notification of an outage itself, and for the checks that it makes fail.
fn is_explained_by_outage(check: &str) -> bool {
    check == "outage" || CheckName::from_name(check).is_some_and(CheckName::is_outage_symptom)
}

fn is_in_outage(unix_ms: u64, pauses: &[Pause]) -> bool {
    pauses.iter().any(|pause| {
        !pause.is_brief
            && unix_ms + OUTAGE_MARGIN_MS >= pause.outage.start_unix_ms
            && unix_ms <= pause.end_unix_ms + OUTAGE_MARGIN_MS
    })
}

/// Gives the event of a completed rollback its folder, and leaves that of its start to the audit log.
fn name_rollback(mut event: ClusterEvent, recorded: &kvorumpb::AuditEvent) -> ClusterEvent {
    let operation = AuditOperation::from_name(&recorded.operation);
    let is_rollback = matches!(
        operation,
        Some(AuditOperation::PrefixRestored | AuditOperation::KeysRestoredFromBackup)
    );
    match &recorded.prefix_change {
        _ if !is_rollback || event.error.is_some() => {}
        Some(change) => event.title = format!("rolled back {}", quote(&change.prefix)),
        None => event.kind = EventKind::Audit,
    }
    event
}

/// Keeps who has done what and when. The object and the error stay only if the event concerns the cluster itself.
fn without_details(event: ClusterEvent, recorded: &kvorumpb::AuditEvent) -> ClusterEvent {
    let is_of_cluster = matches!(
        event.kind,
        EventKind::Alert | EventKind::Membership | EventKind::Upgrade
    );
    if is_of_cluster && recorded.has_succeeded() {
        return event;
    }

    ClusterEvent {
        detail: String::new(),
        error: event.error.as_ref().map(|_| "failed".to_owned()),
        deletion: None,
        ..event
    }
}

fn outage_event(pause: &Pause) -> ClusterEvent {
    let outage = &pause.outage;
    let scope = if outage.is_unconfirmed {
        " on this member"
    } else {
        ""
    };

    ClusterEvent {
        id: if outage.is_ongoing {
            "outage-ongoing".to_owned()
        } else {
            format!("outage-{}", pause.id())
        },
        unix_ms: outage.start_unix_ms,
        kind: EventKind::Outage,
        severity: outage.severity(),
        title: format!("down{scope} for {}", outage.describe_duration()),
        detail: outage.describe_cause(),
        ..ClusterEvent::default()
    }
}

fn audit_event(event: AuditEvent, names: &Names, deletion: Option<PrefixDeletion>) -> ClusterEvent {
    let user = if event.actor.is_empty() {
        ""
    } else {
        event.user_label()
    };
    let operation = AuditOperation::from_name(&event.operation);
    let has_failed = event.result != "ok";
    let title = match operation {
        Some(operation) if has_failed => format!("failed to {}", attempts::attempt(operation)),
        _ => event.operation.clone(),
    };

    ClusterEvent {
        id: format!("audit-{}", event.number),
        unix_ms: event.unix_ms.unsigned_abs(),
        kind: operation.map_or(EventKind::Audit, kind_of),
        severity: has_failed.then_some(Severity::Warning),
        user: user.to_owned(),
        title,
        detail: if operation.is_some_and(names::has_ids) {
            names.apply(&event.detail)
        } else {
            event.detail
        },
        source: event.source,
        error: has_failed.then_some(event.result),
        deletion,
        is_part_of_outage: false,
    }
}

const fn kind_of(operation: AuditOperation) -> EventKind {
    use AuditOperation as Op;

    match operation {
        Op::AlarmRaised | Op::AlarmCleared | Op::BackupGapFound => EventKind::Alert,
        Op::MemberAdded
        | Op::MemberJoined
        | Op::HostAdmitted
        | Op::MemberPromoted
        | Op::MemberRemovalRequested
        | Op::MemberRemoved
        | Op::MemberReplaced
        | Op::MemberUpdated
        | Op::MembersRelocated
        | Op::RestartRequested
        | Op::LockoutStarted
        | Op::LockoutFinished => EventKind::Membership,
        Op::MemberRestartRequested | Op::UpgradeFinalized => EventKind::Upgrade,
        Op::ClusterRecovered
        | Op::ClusterRestored
        | Op::RecoveryFinished
        | Op::PrefixRestored
        | Op::KeysRestoredFromBackup => EventKind::Recovery,
        Op::SettingChanged | Op::SettingUnset => EventKind::Setting,
        Op::KeysDeleted | Op::PrefixDeleted | Op::HistoryCompacted => EventKind::Deletion,
        _ => EventKind::Audit,
    }
}

/// Returns one event for each check of a notification, with the results of its deliveries.
fn alert_events(
    notification: &Notification,
    names: &Names,
    pauses: &[Pause],
    is_for_observer: bool,
) -> Vec<ClusterEvent> {
    let mut states = String::new();
    let mut errors = Vec::new();
    for delivery in &notification.deliveries {
        states += &format!(
            " Channel {}: {}.",
            delivery.channel,
            delivery.state.label().to_lowercase()
        );
        if !delivery.error.is_empty() && !is_for_observer {
            errors.push(format!("{}: {}", delivery.channel, delivery.error));
        }
    }

    let detail = |change: &AlertChange| {
        let names_key = CheckName::from_name(&change.check).is_some_and(CheckName::names_key);
        let is_hidden = is_for_observer && names_key;
        let detail = if is_hidden { "" } else { &change.detail };
        format!("{detail}{states}").trim().to_owned()
    };

    let event = |(index, change): (usize, &AlertChange)| ClusterEvent {
        id: format!("alert-{}-{index}", notification.id),
        unix_ms: notification.unix_ms,
        kind: EventKind::Alert,
        is_part_of_outage: is_explained_by_outage(&change.check)
            && is_in_outage(change.since_unix_ms, pauses),
        severity: match (change.event, change.severity) {
            (AlertEvent::Resolved, _) => Some(Severity::Good),
            (_, CheckSeverity::Critical) => Some(Severity::Critical),
            (_, CheckSeverity::Warning) => Some(Severity::Warning),
            (_, CheckSeverity::Advice | CheckSeverity::Unknown) => None,
        },
        title: format!("{}: {}", change.label(), names.apply(&change.headline())),
        detail: detail(change),
        error: (!errors.is_empty()).then(|| errors.join("; ")),
        ..ClusterEvent::default()
    };
    notification.changes.iter().enumerate().map(event).collect()
}
