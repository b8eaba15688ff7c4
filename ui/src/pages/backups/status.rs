//! Status of the backups, their target, and the snapshots.

use kvorum_admin_api::backups::{BackupInventory, BackupOverview, BackupSnapshot, RestorableRange};
use kvorum_admin_api::format;
use kvorum_settings::{
    BACKUP_INTERVAL, BACKUP_MEMBER, BACKUP_PUBLIC_KEYS, BACKUP_RETENTION, BACKUP_S3_ENDPOINT,
    BACKUP_TARGET,
};
use leptos::prelude::*;

use super::url::{Point, href};
use super::{Overview, SETUP, select, setup};
use crate::api;
use crate::components::{Cell, ConfirmContext, DataTable, TableRow, TablesFuture, sentence};
use crate::live_context::use_live;

pub(super) fn inventory(overview: &BackupOverview) -> Option<&BackupInventory> {
    overview.state.as_ref()?.inventory.as_ref()
}

/// Returns `true` if reading the backups may require a private key.
pub(super) fn has_encrypted_files(overview: &BackupOverview) -> bool {
    let mut snapshots = inventory(overview)
        .into_iter()
        .flat_map(|inventory| &inventory.snapshots);
    overview.setting(BACKUP_PUBLIC_KEYS).is_some()
        || snapshots.any(|snapshot| snapshot.is_encrypted)
}

/// Returns the date and the time of day in the browser's time zone.
pub(super) fn local_time(unix_ms: i64) -> (String, String) {
    let date = js_sys::Date::new(&(unix_ms as f64).into());
    (
        format!(
            "{}-{:02}-{:02}",
            date.get_full_year(),
            date.get_month() + 1,
            date.get_date()
        ),
        format!(
            "{:02}:{:02}:{:02}",
            date.get_hours(),
            date.get_minutes(),
            date.get_seconds()
        ),
    )
}

/// Returns the state of the service in a word, and the problem, if any.
fn assess(overview: &BackupOverview) -> (&'static str, Option<String>) {
    let Some(state) = &overview.state else {
        return (
            "Waiting",
            Some("no reachable member is taking backups yet".to_owned()),
        );
    };

    let report = &state.report;
    let word = match (&report.last_error, report.verified_unix_ms) {
        _ if report.is_paused => "Paused",
        (Some(_), _) => "Failing",
        _ if report.is_stale => "Stale",
        (None, None) => "Starting",
        (None, Some(_)) => "Healthy",
    };
    let waiting = format::plural(report.pending_files, "change log is", "change logs are");
    let problem = report
        .last_error
        .as_ref()
        .map(|problem| match report.pending_files {
            0 => problem.clone(),
            _ => format!("{problem}; {waiting} waiting on the member"),
        });
    (word, problem)
}

/// Label, value and note of each tile.
fn tile_texts(overview: &BackupOverview, now_ms: u64) -> [(&'static str, String, String); 4] {
    let unknown = || ("–".to_owned(), String::new());
    let range = inventory(overview).and_then(|inventory| inventory.ranges.last());
    let moment = |unix_ms, revision| {
        let (day, time) = local_time(unix_ms);
        let is_today = day == local_time(now_ms.cast_signed()).0;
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
    let from = range.map_or_else(unknown, |range| {
        moment(range.from_unix_ms, range.from_revision)
    });
    let to = range.map_or_else(unknown, |range| moment(range.to_unix_ms, range.to_revision));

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
        view! { <div class="tile"><dt>{name}</dt><dd class="stat">{value}</dd><dd class="muted small">{note}</dd></div> }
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
        <dl class="card tiles">{tiles}</dl>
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
    let encryption = overview.setting(BACKUP_PUBLIC_KEYS).map_or("Off", |_| "On");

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
        ("Encryption", Some(encryption.to_owned())),
    ];
    facts
        .into_iter()
        .filter_map(|(label, value)| Some((label, value?)))
        .collect()
}

pub(super) fn target(overview: Overview, confirm: ConfirmContext) -> AnyView {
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

    view! {
        <section class="card table-card">
            <header>
                <h2>"Backup target"</h2>
                <div class="form-buttons">
                    <a class="button" href=SETUP prop:replace=true data-noscroll="">"Edit settings"</a>
                    {turn_off}
                </div>
            </header>
            <dl class="backup-facts">{move || facts.get().into_iter().map(fact).collect_view()}</dl>
        </section>
    }
    .into_any()
}

pub(super) fn fetch_snapshots(_: String) -> TablesFuture {
    Box::pin(async {
        let overview = api::backups::overview().await?;
        Ok(tables(
            inventory(&overview).unwrap_or(&BackupInventory::default()),
        ))
    })
}

fn tables(inventory: &BackupInventory) -> Vec<DataTable> {
    let shown = inventory.snapshots.len();
    let is_truncated = inventory.snapshot_count > shown as u64;
    let snapshots = DataTable {
        title: "Snapshots".to_owned(),
        notes: Vec::from_iter(is_truncated.then(|| format!("Showing the newest {shown}"))),
        columns: &["Time", "Revision", "Size", "Verification", "File"],
        rows: inventory.snapshots.iter().map(snapshot_row).collect(),
        empty: "No snapshots yet.".to_owned(),
    };
    if inventory.ranges.len() < 2 {
        return vec![snapshots];
    }

    let ranges = DataTable {
        title: "Restorable ranges".to_owned(),
        notes: vec!["The changes between these ranges are missing from the backups".to_owned()],
        columns: &["From", "To", "Revisions"],
        rows: inventory.ranges.iter().rev().map(range_row).collect(),
        empty: String::new(),
    };
    vec![snapshots, ranges]
}

fn snapshot_row(snapshot: &BackupSnapshot) -> TableRow {
    let note = if snapshot.is_encrypted {
        "encrypted"
    } else {
        ""
    };
    let (level, verification) = if snapshot.is_verified {
        ("good", "Verified")
    } else {
        ("warning", "Not verified")
    };
    let links = vec![
        (
            "Browse".to_owned(),
            href(Point::Revision(snapshot.revision), b""),
        ),
        (
            "Download".to_owned(),
            api::backups::download_href(&snapshot.name),
        ),
    ];

    TableRow {
        id: snapshot.name.clone(),
        cells: vec![
            Cell::Time(snapshot.unix_ms.unsigned_abs()),
            Cell::text(format::signed(snapshot.revision)),
            Cell::text(snapshot.bytes.map(format::bytes).unwrap_or_default()),
            Cell::Badge(level, verification.to_owned(), note.to_owned()),
            Cell::Links(links, String::new()),
        ],
        actions: Vec::new(),
    }
}

fn range_row(range: &RestorableRange) -> TableRow {
    let revisions = [range.from_revision, range.to_revision].map(format::signed);
    TableRow {
        id: range.from_revision.to_string(),
        cells: vec![
            Cell::Time(range.from_unix_ms.unsigned_abs()),
            Cell::Time(range.to_unix_ms.unsigned_abs()),
            Cell::text(revisions.join(" to ")),
        ],
        actions: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::BackupReport;
    use kvorum_admin_api::backups::BackupState;

    use super::*;

    #[test]
    fn old_snapshot_is_not_healthy() {
        for (is_stale, problem, expected) in [
            (false, None, "Healthy"),
            (true, None, "Stale"),
            (false, Some("no space".to_owned()), "Failing"),
        ] {
            let report = BackupReport {
                verified_unix_ms: Some(1000),
                is_stale,
                last_error: problem.clone(),
                ..BackupReport::default()
            };
            let overview = BackupOverview {
                state: Some(BackupState {
                    report,
                    ..BackupState::default()
                }),
                ..BackupOverview::default()
            };
            assert_eq!(assess(&overview), (expected, problem));
        }
    }
}
