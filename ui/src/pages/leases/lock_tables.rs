//! Fetches the lock and election tables.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::pages::leases::lock_tables::tables;

use super::lease_table::send_revoke;
use crate::api;
use crate::components::TablesFuture;

pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        api::get(endpoints::ListLocks)
            .await
            .map(|report| tables(&report, send_revoke))
    })
}
