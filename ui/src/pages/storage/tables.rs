//! Alarms, the actions that free space, and compaction.

use kvorum_admin_api::space::{Advice, Benefit, Remedy, advise};
use kvorum_admin_api::{
    Alarm, CompactionPlan, DiskReport, HistoryRetention, MemberReport, endpoints, format,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::dialogs::confirm::{ChangeFuture, Confirmation};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::storage::tables::{NO_SPACE, alarms};

use crate::api;
use crate::components::TablesFuture;

/// Default number of revisions that a compaction retains.
const KEEP_DEFAULT: u64 = 1000;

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
            alarms(&overview, &disks, send_clear),
            recommended_actions(&disks, &plans, is_raised),
        ];
        tables.retain(|table| !table.rows.is_empty());
        Ok(tables)
    })
}

fn send_clear(alarm: Alarm) -> ChangeFuture {
    Box::pin(async move { api::clear_alarm(alarm).await.map(drop) })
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

/// Returns the form that asks for a retention, and then shows what the compaction would remove.
pub(super) fn compact_form() -> Form {
    let keep = FormField::text("keep", "Revisions to keep")
        .value(&KEEP_DEFAULT.to_string())
        .hint("With 0, only the latest value of each key is kept.");
    Form::new("Compact history", "Preview", vec![keep], preview_compaction)
        .text("Compaction frees space by removing old versions of keys.")
}

async fn preview_compaction(values: FormValues) -> Result<FormOutcome, ApiError> {
    let keep =
        values.get("keep").trim().parse().map_err(|_| {
            ApiError::invalid_input("the number of revisions must be a whole number")
        })?;

    let plans = api::compactions(keep).await?;
    let plan = plans
        .iter()
        .find(|plan| plan.retention == HistoryRetention::Revisions(keep))
        .ok_or_else(|| {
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
        "This removes {} (about {}). Revisions before {} become unreadable: keys cannot be rolled back to them, and \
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
