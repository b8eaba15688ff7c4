//! Alarms, the actions that free space, and compaction.

use kvorum_admin_api::health::{describe_alarm, member_label};
use kvorum_admin_api::space::{Advice, Benefit, Remedy, advise, alarm_clear_blocker};
use kvorum_admin_api::{
    Alarm, CompactionPlan, DiskReport, HistoryRetention, MemberReport, Overview, endpoints, format,
};

use crate::api::{self, ApiError};
use crate::components::{
    Cell, Confirmation, DataTable, Form, FormField, FormOutcome, FormValues, TableRow, TablesFuture,
};

/// Default number of revisions that a compaction retains.
const KEEP_DEFAULT: u64 = 1000;
const NO_SPACE: &str = "NOSPACE";

/// Fetches the alarms and the recommended actions. A cluster with enough space has neither.
pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async move {
        let overview = api::get(endpoints::GetOverview).await?;
        let disks = api::get(endpoints::ListDisks).await?;
        // Planning a compaction scans all keys.
        let has_space = advise(&disks, 0).is_empty();
        let plans = if has_space {
            Vec::new()
        } else {
            api::compactions(KEEP_DEFAULT).await?
        };

        let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
        let mut tables = vec![
            alarms(&overview, &disks),
            recommended_actions(&disks, &plans, is_raised),
        ];
        tables.retain(|table| !table.rows.is_empty());
        Ok(tables)
    })
}

/// Lists only actions that help.
fn recommended_actions(
    disks: &[MemberReport<DiskReport>],
    plans: &[CompactionPlan],
    is_raised: bool,
) -> DataTable {
    let largest = plans.iter().max_by_key(|plan| plan.bytes);
    let row = |advice: Advice| {
        let action = match advice.remedy {
            Remedy::FreeDisk => Cell::text("Free disk space"),
            Remedy::Wait => Cell::text("Wait"),
            Remedy::Compact => Cell::text("Compact old versions"),
            Remedy::Defragment => Cell::text("Defragment"),
            Remedy::DeleteKeys => Cell::text("Delete keys"),
            Remedy::RaiseQuota => {
                Cell::Link("Increase quota".to_owned(), "/settings?edit=1".to_owned())
            }
        };
        let (level, effect) = match advice.benefit {
            _ if advice.remedy == Remedy::Wait => ("neutral", "In progress"),
            Benefit::Sufficient => ("good", "Resolves it"),
            Benefit::Partial => ("neutral", "Helps"),
            Benefit::Ineffective => return None,
        };

        let plan = largest.filter(|_| advice.remedy == Remedy::Compact);
        Some(TableRow {
            id: plan.map_or_else(|| advice.text.clone(), |_| "old versions".to_owned()),
            cells: vec![
                action,
                Cell::Badge(level, effect.to_owned(), String::new()),
                Cell::text(advice.text),
            ],
            actions: Vec::from_iter(
                plan.map(|plan| ("Compact", confirm_compact(plan, is_raised).remedy())),
            ),
        })
    };

    let advice = advise(disks, largest.map_or(0, |plan| plan.bytes));
    DataTable {
        title: "Recommended actions".to_owned(),
        columns: &["Action", "Effect", "Details"],
        rows: advice.into_iter().filter_map(row).collect(),
        ..DataTable::default()
    }
}

fn alarms(overview: &Overview, disks: &[MemberReport<DiskReport>]) -> DataTable {
    let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
    let blocker = alarm_clear_blocker(disks);
    let note = match (is_raised, &blocker) {
        (false, _) => None,
        (true, None) => Some(
            "the alarm can be cleared; it is raised again if the database reaches the quota"
                .to_owned(),
        ),
        (true, Some(_)) => Some(
            "free up space with the recommended actions below; the alarm then clears by itself, except under kvorum etcd".to_owned(),
        ),
    };

    let row = |alarm: &Alarm| {
        let mut members = overview.members.iter();
        let member = members.find(|member| member.id == alarm.member_id);
        let member = member.map_or_else(|| alarm.member_id.to_string(), member_label);
        let is_blocked = alarm.kind == NO_SPACE && blocker.is_some();
        let clear = (!is_blocked).then(|| {
            (
                "Clear",
                confirm_clear(alarm.clone(), &member, overview.alarms.len() == 1).remedy(),
            )
        });

        TableRow {
            id: format!("{} on {member}", alarm.kind),
            cells: vec![
                Cell::Code(alarm.kind.clone()),
                Cell::text(member),
                Cell::text(describe_alarm(&alarm.kind)),
            ],
            actions: clear.into_iter().collect(),
        }
    };

    DataTable {
        title: "Alarms".to_owned(),
        notes: note.into_iter().collect(),
        columns: &["Alarm", "Member", "Description"],
        rows: overview.alarms.iter().map(row).collect(),
        empty: String::new(),
    }
}

fn confirm_clear(alarm: Alarm, member: &str, is_only: bool) -> Confirmation {
    // `etcdctl alarm disarm` clears all alarms, so it is equivalent only if there is just one.
    let command = if is_only { "etcdctl alarm disarm" } else { "" };
    Confirmation::new(
        format!("Clear {} on {member}?", alarm.kind),
        "The cluster will accept writes again. The alarm is raised again if its cause recurs."
            .to_owned(),
        "Clear",
        command.to_owned(),
        move || {
            let cleared = api::clear_alarm(alarm.clone());
            async move { cleared.await.map(drop) }
        },
    )
}

/// Returns the form that asks for a retention, and then shows what the compaction would remove.
pub(super) fn compact_form() -> Form {
    let keep = FormField::text("keep", "Revisions to keep")
        .value(&KEEP_DEFAULT.to_string())
        .hint("With 0, only the latest value of each key is kept.");
    Form::new("Compact history", "Preview", vec![keep], preview_compaction)
        .text("Compaction frees space by removing old versions of keys.")
}

async fn preview_compaction(values: FormValues) -> Result<FormOutcome, ApiError> {
    let keep = values.get("keep").trim().parse();
    let keep = keep
        .map_err(|_| ApiError::invalid_input("the number of revisions must be a whole number"))?;

    let plans = api::compactions(keep).await?;
    let plan = plans
        .iter()
        .find(|plan| plan.retention == HistoryRetention::Revisions(keep));
    let plan = plan.ok_or_else(|| {
        ApiError::invalid_input("nothing to compact: the history has no older revisions")
    })?;

    let overview = api::get(endpoints::GetOverview).await?;
    let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
    Ok(FormOutcome::Next(confirm_compact(plan, is_raised).remedy()))
}

fn describe_retention(retention: HistoryRetention) -> String {
    match retention {
        HistoryRetention::LastHour => "last hour".to_owned(),
        HistoryRetention::Revisions(0) => "latest values only".to_owned(),
        HistoryRetention::Revisions(count) => {
            format!("last {}", format::plural(count, "revision", "revisions"))
        }
    }
}

fn confirm_compact(plan: &CompactionPlan, clear_alarm: bool) -> Confirmation {
    let revision = plan.revision;
    let mut text = format!(
        "This removes {} (about {}). Revisions before {} become unreadable: earlier values cannot be restored, and \
         watches that start there will fail.",
        format::plural(plan.versions, "old version", "old versions"),
        format::bytes(plan.bytes),
        format::signed(revision),
    );

    let mut command = format!("etcdctl compact {revision}");
    if clear_alarm {
        text += " The alarm is cleared once enough space is free.";
        command = format!("etcdctl compact --physical {revision} && etcdctl alarm disarm");
    }

    let title = format!("Compact and keep {}?", describe_retention(plan.retention));
    Confirmation::new(title, text, "Compact", command, move || async move {
        api::compact(revision, clear_alarm).await.map(drop)
    })
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{MemberResponse, MemberStatus};

    use super::*;

    fn disks(db_size: u64) -> Vec<MemberReport<DiskReport>> {
        let disk = DiskReport {
            db_size,
            quota_bytes: 100 << 20,
            disk_free_bytes: 1 << 40,
            ..DiskReport::default()
        };
        vec![MemberReport {
            member_id: kvorum_admin_api::MemberId(1),
            member_name: "a".into(),
            is_self: true,
            response: MemberResponse::Report(disk),
        }]
    }

    #[test]
    fn alarm_is_clearable_below_quota() {
        let alarm = |kind: &str| Alarm {
            kind: kind.into(),
            member_id: kvorum_admin_api::MemberId(1),
        };
        let overview = Overview {
            alarms: vec![alarm(NO_SPACE), alarm("CORRUPT")],
            members: vec![MemberStatus {
                id: kvorum_admin_api::MemberId(1),
                name: "a".into(),
                ..MemberStatus::default()
            }],
            ..Overview::default()
        };
        for (db_size, clearable) in [(100 << 20, [0, 1]), (50 << 20, [1, 1])] {
            let table = alarms(&overview, &disks(db_size));
            let actions: Vec<_> = table.rows.iter().map(|row| row.actions.len()).collect();
            assert_eq!(actions, clearable);
            assert_eq!(table.rows[0].id, "NOSPACE on a");
            assert_eq!(table.notes.len(), 1);
        }
    }
}
