//! Fetches the table of the cluster settings.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use kvorum_ui_logic::pages::settings::cluster::table;

use crate::api;

pub(super) async fn fetch() -> Result<Vec<DataTable>, ApiError> {
    Ok(vec![table(
        &api::get(endpoints::GetConfig).await?,
        api::configure,
    )])
}
