//! Fetches the table of all members' effective settings.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use kvorum_ui_logic::pages::settings::effective::table;

use crate::api;

/// Fetches the settings that the filter `only` selects and that contain `text`.
pub(super) async fn fetch(only: String, text: String) -> Result<Vec<DataTable>, ApiError> {
    Ok(vec![table(
        &api::get(endpoints::ListSettings).await?,
        &only,
        &text,
    )])
}
