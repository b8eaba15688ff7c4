//! Table of applications.

use kvorum_admin_api::applications::{Application, Denial};
use kvorum_admin_api::{GrantedAccess, endpoints, format};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};

use super::forms;
use crate::api;
use crate::components::TablesFuture;

/// A certificate is highlighted this long before it expires.
const EXPIRY_WARNING_MS: i64 = 30 * 24 * 3600 * 1000;

pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        let response = api::get(endpoints::ListApplications).await?;
        let now_ms = api::now_ms().cast_signed();
        let mut tables = vec![DataTable {
            title: "Applications".to_owned(),
            notes: Vec::new(),
            columns: &["Name", "Keys", "Access", "Credentials", "Denied"],
            rows: response.applications.iter().map(|application| row(application, now_ms)).collect(),
            empty: "No applications yet. Each one gets a user, a role, credentials to download and example code."
                .to_owned(),
        }];

        if response.denials().next().is_some() {
            tables.push(DataTable {
                title: "Denied requests in the last day".to_owned(),
                columns: &["User", "Operation", "Needs", "Count", "Last", "From"],
                rows: response.denials().map(denial_row).collect(),
                ..DataTable::default()
            });
        }
        Ok(tables)
    })
}

fn denial_row(denial: &Denial) -> TableRow {
    let missing = denial.describe_missing();
    TableRow {
        id: format!("{} {} {missing}", denial.user, denial.operation),
        cells: vec![
            Cell::Code(denial.user.clone()),
            Cell::text(denial.operation.clone()),
            Cell::Code(missing),
            Cell::text(denial.count.to_string()).sorted_by(denial.count as f64),
            Cell::Time(denial.last_unix_ms.unsigned_abs()),
            Cell::text(denial.address.clone()),
        ],
        actions: Vec::new(),
    }
}

fn row(application: &Application, now_ms: i64) -> TableRow {
    let effective = application.effective_access().into_iter();
    let described = effective.map(|(keys, access)| match access {
        GrantedAccess::Read => (keys, "Read only"),
        GrantedAccess::Write => (keys, "Write only"),
        GrantedAccess::ReadWrite => (keys, "Read and write"),
    });
    let (keys, mut access): (Vec<_>, Vec<_>) = described.unzip();
    if access.iter().all(|other| *other == access[0]) {
        access.truncate(1);
    }

    let mut actions = Vec::new();
    if application.has_user {
        actions.push(("Reissue", forms::reissue(application).into()));
    }
    let name = if let Some(source) = &application.declared_in {
        actions.push((
            "Change access",
            forms::show_declaration(application, source),
        ));
        Cell::Text(application.name.clone(), format!("declared in {source}"))
    } else {
        actions.push(("Change access", forms::change_access(application).into()));
        actions.push(("Delete", forms::delete(&application.name)));
        Cell::Code(application.name.clone())
    };

    TableRow {
        id: application.name.clone(),
        cells: vec![
            name,
            Cell::Code(keys.join(", ")),
            Cell::text(access.join(", ")),
            credentials(application, now_ms),
            denials(application),
        ],
        actions,
    }
}

/// Counts the requests that were denied in the last day, and describes the last one.
fn denials(application: &Application) -> Cell {
    let Some(last) = application.denials.first() else {
        return Cell::text("");
    };
    let count: u64 = application.denials.iter().map(|denial| denial.count).sum();
    Cell::Warning(
        format!("{} denied", format::count(count)),
        format!("{} {}", last.operation, last.describe_missing()),
    )
    .sorted_by(count as f64)
}

fn credentials(application: &Application, now_ms: i64) -> Cell {
    let expires_ms = match application.expires_unix_s {
        _ if !application.has_user => {
            return Cell::Warning("Incomplete".into(), "no user has its role".into());
        }
        _ if application.has_password => return Cell::text("Password"),
        None => return Cell::Warning("No certificate".into(), String::new()),
        Some(unix_s) => unix_s.saturating_mul(1000),
    };

    let (date, _) = crate::time_zone::day_and_time(expires_ms);
    match expires_ms - now_ms {
        ..=0 => Cell::Badge("critical", "Certificate expired".into(), date),
        1..EXPIRY_WARNING_MS => Cell::Warning("Certificate expires soon".into(), date),
        _ => Cell::Text("Certificate".into(), format!("access until {date}")),
    }
}
