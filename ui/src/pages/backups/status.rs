//! Status of the backups, their target, and the snapshots.

use kvorum_admin_api::backups::{
    BackupInventory, BackupOverview, BackupSnapshot, LostPeriod, OpenBackupRequest, RestorableRange,
};
use kvorum_admin_api::{endpoints, format};
use kvorum_settings::{
    BACKUP_INTERVAL, BACKUP_MEMBER, BACKUP_RETENTION, BACKUP_S3_ENDPOINT, BACKUP_TARGET,
    RESTORE_DRILL,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::backups::status::assess;
use leptos::prelude::*;

use super::{Overview, SETUP, recovery_key, select, setup};
use crate::api;
use crate::components::{ConfirmContext, Tile};
use crate::live_context::use_live;
use crate::time_zone::day_and_time;

pub(super) fn inventory(overview: &BackupOverview) -> Option<&BackupInventory> {
    overview.state.as_ref()?.inventory.as_ref()
}

/// Label, value and note of each tile.
fn tile_texts(overview: &BackupOverview, now_ms: u64) -> [(&'static str, String, String); 4] {
    let unknown = || ("–".to_owned(), String::new());
    let ranges = inventory(overview).map_or(&[][..], |inventory| &inventory.ranges);
    let range = ranges.first();
    let moment = |unix_ms, revision| {
        let (day, time) = day_and_time(unix_ms);
        let is_today = day == day_and_time(now_ms.cast_signed()).0;
        let (value, note) = if is_today {
            (time, "today".to_owned())
        } else {
            (day, time)
        };
        (
            value,
            format!("{note}, revision {}", format::signed(revision)),
        )
    };
    let oldest = ranges.iter().min_by_key(|range| range.from_unix_ms);
    let mut from = oldest.map_or_else(unknown, |range| {
        moment(range.from_unix_ms, range.from_revision)
    });
    if ranges.len() > 1 {
        from.1 = format!("{}, in {} periods", from.1, ranges.len());
    }
    let mut to = range.map_or_else(unknown, |range| moment(range.to_unix_ms, range.to_revision));
    if range.is_some() && inventory(overview).is_some_and(|inventory| inventory.is_last_known) {
        to.1.push_str(" (last known)");
    }

    let verified = overview
        .state
        .as_ref()
        .and_then(|state| state.report.verified_unix_ms);
    let age =
        verified.map(|unix_ms| format!("{} ago", format::duration(now_ms.saturating_sub(unix_ms))));
    let total = inventory(overview).map(|inventory| {
        let count = format::plural(inventory.snapshot_count, "snapshot", "snapshots");
        format!("{count}, {}", format::bytes(inventory.snapshot_bytes))
    });
    let member = overview
        .state
        .as_ref()
        .map(|_| format!("reported by {}", overview.member));

    [
        (
            "Status",
            assess(overview).0.to_owned(),
            member.unwrap_or_default(),
        ),
        ("Restorable from", from.0, from.1),
        ("Restorable to", to.0, to.1),
        (
            "Last verified snapshot",
            age.unwrap_or_else(|| unknown().0),
            total.unwrap_or_default(),
        ),
    ]
}

pub(super) fn tiles(overview: Overview) -> AnyView {
    let clock_ms = use_live().clock_ms;
    let tile = |(name, value, note): (&'static str, String, String)| {
        view! { <Tile name stat=Signal::stored(Stat::new(value, note))/> }
    };
    let tiles = move || {
        clock_ms.track();
        let texts = overview
            .get()
            .map(|overview| tile_texts(&overview, api::now_ms()));
        texts.into_iter().flatten().map(tile).collect_view()
    };

    let problem = select(overview, |overview| assess(overview).1);
    let notice = |problem: String| view! { <p class="inline-notice" role="status"><span>{sentence(&problem)}</span></p> };
    view! {
        {move || problem.get().map(notice)}
        <div class="tiles">{tiles}</div>
    }
    .into_any()
}

/// Returns the label and value of each setting that is shown.
fn facts(overview: &BackupOverview) -> Vec<(&'static str, String)> {
    let value = |name| {
        let setting = overview.setting(name)?;
        let lock = if setting.is_locked {
            " (locked by the member's configuration)"
        } else {
            ""
        };
        Some(format!("{}{lock}", setting.value))
    };
    let reported = overview
        .state
        .as_ref()
        .map(|state| state.report.target.clone());
    let key = overview
        .recovery_public_key
        .as_ref()
        .and_then(|key| key.get(..16));

    let facts = [
        ("Location", value(BACKUP_TARGET).or(reported)),
        (
            "S3 endpoint",
            value(BACKUP_S3_ENDPOINT).filter(|_| !overview.is_s3_from_host),
        ),
        ("Snapshot interval", value(BACKUP_INTERVAL)),
        ("Retention", value(BACKUP_RETENTION)),
        (
            "Backup member",
            value(BACKUP_MEMBER).or_else(|| Some("The leader".to_owned())),
        ),
        (
            "Recovery key (public part)",
            Some(key.map_or("None".to_owned(), |start| format!("{start}…"))),
        ),
    ];
    facts
        .into_iter()
        .filter_map(|(label, value)| Some((label, value?)))
        .collect()
}

pub(super) fn target(overview: Overview, confirm: ConfirmContext, is_root: bool) -> AnyView {
    let facts = select(overview, facts);
    let fact = |(label, value): (&'static str, String)| view! { <div><dt>{label}</dt><dd>{value}</dd></div> };
    let can_turn_off = select(overview, |overview| {
        overview
            .setting(BACKUP_TARGET)
            .is_some_and(|target| !target.is_locked)
    });
    let turn_off = move || {
        let button =
            view! { <button on:click=move |_| confirm.open(setup::turn_off())>"Turn off"</button> };
        can_turn_off.get().then_some(button)
    };

    let is_drill = select(overview, |overview| {
        overview
            .setting(RESTORE_DRILL)
            .is_some_and(|drill| drill.value == "true")
    });
    let resume = move || {
        let button = view! { <button class="primary" on:click=move |_| confirm.open(setup::end_drill())>"Resume"</button> };
        is_drill.get().then_some(button)
    };

    view! {
        <section class="card table-card">
            <header>
                <h2>"Backup target"</h2>
                {is_root.then(|| view! {
                    <div class="form-buttons">
                        <a class="button" href=SETUP prop:replace=true data-noscroll="">"Edit settings"</a>
                        <button on:click=move |_| confirm.open(recovery_key::replace())>"Replace key"</button>
                        {turn_off}
                        {resume}
                    </div>
                })}
            </header>
            <dl class="backup-facts">{move || facts.get().into_iter().map(fact).collect_view()}</dl>
        </section>
    }
    .into_any()
}

/// Fetches the tables. Their last columns have the links that open or download a backup, which an observer may not do.
pub(super) async fn fetch_snapshots(has_links: bool) -> Result<Vec<DataTable>, ApiError> {
    let overview = api::get(endpoints::GetBackupOverview).await?;
    let mut tables = tables(inventory(&overview));
    for table in tables.iter_mut().filter(|_| !has_links) {
        let count = table.columns.len() - 1;
        table.columns = &table.columns[..count];
        table
            .rows
            .iter_mut()
            .for_each(|row| row.cells.truncate(count));
    }
    Ok(tables)
}

fn tables(known: Option<&BackupInventory>) -> Vec<DataTable> {
    let unknown = BackupInventory::default();
    let inventory = known.unwrap_or(&unknown);
    let shown = inventory.snapshots.len();
    let age_ms = api::now_ms().saturating_sub(inventory.listed_unix_ms.unsigned_abs());
    let notes = [
        inventory
            .is_last_known
            .then(|| format!("Last known list, from {} ago", format::duration(age_ms))),
        (inventory.snapshot_count > shown as u64).then(|| format!("Showing the newest {shown}")),
    ];

    let snapshots = DataTable {
        title: "Snapshots".to_owned(),
        notes: notes.into_iter().flatten().collect(),
        columns: &[
            "Time",
            "Revision",
            "Timeline",
            "Size",
            "Verification",
            "File",
        ],
        rows: inventory.snapshots.iter().map(snapshot_row).collect(),
        empty: known
            .map_or(
                "Unknown: no member has read the contents of the backup target.",
                |_| "No snapshots yet.",
            )
            .to_owned(),
    };
    if inventory.ranges.len() < 2 && inventory.lost.is_empty() {
        return vec![snapshots];
    }

    let mut rows: Vec<_> = inventory.ranges.iter().map(range_row).collect();
    rows.extend(inventory.lost.iter().map(lost_row));
    let periods = DataTable {
        title: "Periods".to_owned(),
        notes: vec![
            "A timeline is an unbroken history of changes. A new one starts after a restore, a recovery, a reverted \
             disk, a gap in the backups or a new recovery key"
                .to_owned(),
        ],
        columns: &["Timeline", "From", "To", "Revisions", "Keys"],
        rows,
        empty: String::new(),
    };
    vec![periods, snapshots]
}

fn browse_link(timeline: &str, revision: i64) -> (String, String) {
    let url = KeysUrl {
        backup: Some(OpenBackupRequest {
            unix_ms: None,
            revision: Some(revision),
            timeline: Some(timeline.to_owned()),
        }),
        ..KeysUrl::default()
    };
    ("Browse".to_owned(), url.href())
}

fn snapshot_row(snapshot: &BackupSnapshot) -> TableRow {
    let download = (
        "Download".to_owned(),
        api::backups::download_href(&snapshot.name),
    );
    TableRow {
        id: snapshot.name.clone(),
        cells: vec![
            Cell::Time(snapshot.unix_ms.unsigned_abs()),
            Cell::text(format::signed(snapshot.revision)).sorted_by(snapshot.revision as f64),
            Cell::text(snapshot.timeline.clone()),
            Cell::text(format::bytes(snapshot.bytes)).sorted_by(snapshot.bytes as f64),
            Cell::Badge("good", "Verified".to_owned(), String::new()),
            Cell::Links(
                vec![browse_link(&snapshot.timeline, snapshot.revision), download],
                String::new(),
            ),
        ],
        actions: Vec::new(),
    }
}

fn lost_row(period: &LostPeriod) -> TableRow {
    let revisions = [period.from_revision, period.to_revision].map(format::signed);
    TableRow {
        id: format!("lost {}", period.from_revision),
        cells: vec![
            Cell::Badge("critical", "Lost".to_owned(), String::new()),
            Cell::Time(period.from_unix_ms.unsigned_abs()),
            Cell::Time(period.to_unix_ms.unsigned_abs()),
            Cell::text(revisions.join(" to ")).sorted_by(period.from_revision as f64),
            Cell::text(String::new()),
        ],
        actions: Vec::new(),
    }
}

fn range_row(range: &RestorableRange) -> TableRow {
    let revisions = [range.from_revision, range.to_revision].map(format::signed);
    TableRow {
        id: format!("{} {}", range.timeline, range.from_revision),
        cells: vec![
            Cell::text(range.timeline.clone()),
            Cell::Time(range.from_unix_ms.unsigned_abs()),
            Cell::Time(range.to_unix_ms.unsigned_abs()),
            Cell::text(revisions.join(" to ")).sorted_by(range.from_revision as f64),
            Cell::Links(
                vec![browse_link(&range.timeline, range.to_revision)],
                String::new(),
            ),
        ],
        actions: Vec::new(),
    }
}
