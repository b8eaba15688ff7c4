//! Table of applications, which shows whether each one works.

use kvorum_admin_api::applications::{Application, ApplicationStatus, ApplicationsResponse};
use kvorum_admin_api::instances::{Instance, InstanceState};
use kvorum_admin_api::{GrantedAccess, format};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};

use super::forms;

/// A certificate is highlighted this long before it expires.
const EXPIRY_WARNING_MS: i64 = 30 * 24 * 3600 * 1000;

pub(super) fn table(response: &ApplicationsResponse) -> DataTable {
    let row = |application| row(application, response.quota_bytes);
    let missing = |name| format!("No data from {name}, so its clients are not counted.");

    DataTable {
        title: "Applications".to_owned(),
        notes: response.unreachable_members.iter().map(missing).collect(),
        columns: &["Name", "Status", "Keys", "Requests/s", "Watchers", "Leases", "Storage"],
        rows: response.applications.iter().map(row).collect(),
        empty: "No applications yet. Each one gets a user, a role, credentials to download and example code."
            .to_owned(),
    }
}

fn row(application: &Application, quota_bytes: Option<u64>) -> TableRow {
    let Application { name, activity, .. } = application;
    let keys = application.effective_access().into_iter();
    let keys = keys.map(|(keys, access)| match access {
        GrantedAccess::Read => format!("{keys} (read only)"),
        GrantedAccess::Write => format!("{keys} (write only)"),
        GrantedAccess::ReadWrite => keys,
    });

    let storage = activity.storage_bytes.map_or(Cell::text("–"), |bytes| {
        let text = format::bytes(bytes);
        let cell = match quota_bytes {
            Some(quota) => Cell::Usage(text, bytes as f64 / quota as f64),
            None => Cell::text(text),
        };
        cell.sorted_by(bytes as f64)
    });
    let watchers = Cell::Link(
        format::count(activity.watchers),
        format!("/watches?filter={name}"),
    );

    let is_removable = application.declared_in.is_none();
    TableRow {
        id: name.clone(),
        cells: vec![
            Cell::Link(name.clone(), format!("/applications?name={name}")),
            status(application),
            Cell::Code(Vec::from_iter(keys).join(", ")),
            Cell::text(format::rate(activity.requests_per_s)).sorted_by(activity.requests_per_s),
            watchers.sorted_by(activity.watchers as f64),
            Cell::text(format::count(activity.leases)).sorted_by(activity.leases as f64),
            storage,
        ],
        actions: Vec::from_iter(is_removable.then(|| ("Delete", forms::delete(name)))),
    }
}

fn status(application: &Application) -> Cell {
    let activity = &application.activity;
    let is_working = |instance: &Instance| instance.state == InstanceState::Working;
    let level = match activity.status {
        ApplicationStatus::Active if activity.instances.iter().any(is_working) => "good",
        ApplicationStatus::Active | ApplicationStatus::NotConnected => "neutral",
        ApplicationStatus::NearLimit
        | ApplicationStatus::LeaseLimitReached
        | ApplicationStatus::StorageLimitReached
        | ApplicationStatus::PartlyFailing => "warning",
        ApplicationStatus::Failing => "critical",
    };

    let status = activity.describe_status(crate::api::now_ms().cast_signed());
    // The reason can be long, so it is the note, which wraps.
    if let Some(error) = activity.failure().filter(|_| level == "critical") {
        return Cell::Badge(level, "Failing".to_owned(), error.reason());
    }

    let mut instances = activity.instances.iter();
    let note = match instances.find(|instance| instance.has_lost_watchers()) {
        Some(instance) => format!("{} has lost its watchers", instance.address),
        None => credentials_problem(application)
            .unwrap_or_default()
            .to_owned(),
    };
    Cell::Badge(level, status, note)
}

fn credentials_problem(application: &Application) -> Option<&'static str> {
    let expires_ms = match application.expires_unix_s {
        _ if !application.has_user => return Some("the role exists, but no user has it"),
        _ if application.has_password => return None,
        None => return Some("no certificate"),
        Some(unix_s) => unix_s.saturating_mul(1000),
    };

    match expires_ms - crate::api::now_ms().cast_signed() {
        ..=0 => Some("certificate expired"),
        1..EXPIRY_WARNING_MS => Some("certificate expires soon"),
        _ => None,
    }
}
