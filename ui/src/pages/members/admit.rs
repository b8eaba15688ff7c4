//! The hosts of a declared cluster that cannot join until an administrator admits them.

use kvorum_admin_api::endpoints;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::members::AdmitHostRequest;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::text::bytes::shell_word;

use crate::api;

const BARRED: &str = "This host's member was removed, so the host cannot join.";
const DELAYED: &str = "This host's member was replaced too often, so its next join is delayed.";

/// Returns a table of those hosts, if there are any.
pub(super) async fn fetch() -> Result<Vec<DataTable>, ApiError> {
    let barred = api::get(endpoints::ListMembers).await?.barred_hosts;
    let checks = api::get(endpoints::ListHealthChecks).await?;
    let delayed = checks.iter().filter(|check| {
        check.name == CheckName::MemberReplaced
            && check.severity == CheckSeverity::Warning
            && !barred.contains(&check.subject)
    });

    let rows = barred.iter().map(|name| row(name, BARRED));
    let table = DataTable {
        title: "Hosts awaiting admission".to_owned(),
        columns: &["Host", "Reason"],
        rows: rows
            .chain(delayed.map(|check| row(&check.subject, DELAYED)))
            .collect(),
        ..DataTable::default()
    };
    Ok(Vec::from_iter((!table.rows.is_empty()).then_some(table)))
}

fn row(name: &str, reason: &str) -> TableRow {
    let request = AdmitHostRequest {
        name: name.to_owned(),
    };
    let admit = Confirmation::new(
        format!("Admit {name}?"),
        "A host with this name and address and the bootstrap secret can then join, and gets all data. If the former host \
         was stolen, replace the secret first."
            .to_owned(),
        "Admit",
        format!("kvorum member admit {}", shell_word(name.as_bytes())),
        move || api::change(endpoints::AdmitHost, request.clone()),
    );

    TableRow {
        id: name.to_owned(),
        cells: vec![Cell::Code(name.to_owned()), Cell::text(reason)],
        actions: vec![("Admit", admit.non_destructive())],
    }
}
