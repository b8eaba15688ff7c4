//! Alarms and compaction.

use kvorum_admin_api::{Alarm, CompactionPlan, HistoryRetention, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::dialogs::confirm::{ChangeFuture, Confirmation};
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use kvorum_ui_logic::pages::storage::tables::{NO_SPACE, alarms};

use crate::api;

/// Default number of revisions that a compaction retains.
const KEEP_DEFAULT: u64 = 1000;

/// Fetches the table of alarms, if there are any.
pub(super) async fn fetch() -> Result<Vec<DataTable>, ApiError> {
    let overview = api::get(endpoints::GetOverview).await?;
    if overview.alarms.is_empty() {
        return Ok(Vec::new());
    }

    let disks = api::get(endpoints::ListDisks).await?;
    Ok(vec![alarms(&overview, &disks, send_clear)])
}

fn send_clear(alarm: Alarm) -> ChangeFuture {
    Box::pin(async move { api::clear_alarm(alarm).await.map(drop) })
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
