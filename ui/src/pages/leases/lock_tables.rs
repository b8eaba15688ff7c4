//! Fetches the lock and election tables.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use kvorum_ui_logic::pages::leases::lock_tables::tables;

use super::lease_table::send_revoke;
use crate::api;

pub(super) async fn fetch() -> Result<Vec<DataTable>, ApiError> {
    api::get(endpoints::ListLocks)
        .await
        .map(|report| tables(&report, send_revoke))
}
