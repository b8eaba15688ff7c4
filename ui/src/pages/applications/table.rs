//! Table of applications.

use kvorum_admin_api::applications::{Application, KeyScope};
use kvorum_admin_api::{GrantedAccess, KeyPermission};

use super::forms;
use crate::api;
use crate::components::{Cell, DataTable, TableRow, TablesFuture};

/// A certificate is highlighted this long before it expires.
const EXPIRY_WARNING_MS: i64 = 30 * 24 * 3600 * 1000;

pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        let applications = api::applications().await?.applications;
        let now_ms = api::now_ms().cast_signed();
        Ok(vec![DataTable {
            title: "Applications".to_owned(),
            notes: Vec::new(),
            columns: &["Name", "Prefix", "Access", "Credentials"],
            rows: applications.iter().map(|application| row(application, now_ms)).collect(),
            empty: "No applications yet. Each one gets a user, a role, credentials to download and example code."
                .to_owned(),
        }])
    })
}

fn row(application: &Application, now_ms: i64) -> TableRow {
    let list = |describe: fn(&KeyPermission) -> String| {
        let texts: Vec<String> = application.permissions.iter().map(describe).collect();
        texts.join(", ")
    };
    let prefixes = list(|permission| KeyScope::of(&permission.keys).label().to_owned());
    let access = list(|permission| match permission.access {
        GrantedAccess::Read => "Read only".to_owned(),
        GrantedAccess::Write => "Write only".to_owned(),
        GrantedAccess::ReadWrite => "Read and write".to_owned(),
    });

    let mut actions = Vec::new();
    if application.has_user {
        actions.push(("Reissue", forms::reissue(application).into()));
    }
    let name = if let Some(source) = &application.declared_in {
        Cell::Text(application.name.clone(), format!("declared in {source}"))
    } else {
        actions.push(("Delete", forms::delete(&application.name)));
        Cell::Code(application.name.clone())
    };

    TableRow {
        id: application.name.clone(),
        cells: vec![
            name,
            Cell::Code(prefixes),
            Cell::text(access),
            credentials(application, now_ms),
        ],
        actions,
    }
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
        _ => Cell::Text("Certificate".into(), format!("expires {date}")),
    }
}
