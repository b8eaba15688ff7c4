//! Lease table and the confirmation for revoking a lease.

use kvorum_admin_api::{LeaseId, LeaseReport, LeaseSummary};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::leases::lease_href;
use kvorum_ui_logic::pages::leases::lease_table::{
    client, confirm_revoke, keys, notes, remaining_ttl,
};

use crate::api;

/// Fetches the leases that expire soonest or, if `id` is not empty, the lease with that ID.
pub(super) async fn fetch(id: String) -> Result<Vec<DataTable>, ApiError> {
    let report = api::leases(&id).await?;
    Ok(vec![table(&report, !id.trim().is_empty())])
}

fn table(report: &LeaseReport, is_search: bool) -> DataTable {
    let empty = if is_search {
        "Lease not found. It may have expired, or you may not have permission to read its keys."
    } else {
        "No leases to show. Keys attached to a lease are deleted when it expires."
    };
    DataTable {
        title: "Leases".to_owned(),
        notes: notes(report, is_search),
        columns: &["Lease", "Remaining TTL", "Last renewed by", "Keys"],
        rows: report.leases.iter().map(row).collect(),
        empty: empty.to_owned(),
    }
}

fn row(lease: &LeaseSummary) -> TableRow {
    TableRow {
        id: lease.id.to_string(),
        cells: vec![
            Cell::Link(lease.id.to_string(), lease_href(&lease.id.to_string())),
            remaining_ttl(lease).sorted_by(lease.remaining_ms as f64),
            client(lease),
            keys(lease),
        ],
        actions: vec![("Revoke", confirm_revoke(lease, send_revoke))],
    }
}

/// Sends the request that revokes a lease.
pub(super) fn send_revoke(id: LeaseId) -> ChangeFuture {
    Box::pin(async move { api::revoke_lease(id).await.map(drop) })
}
