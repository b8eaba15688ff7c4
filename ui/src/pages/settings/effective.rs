//! Fetches the table of all members' effective settings.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::pages::settings::effective::table;

use crate::api;
use crate::components::TablesFuture;

/// Fetches the settings. `params` holds the filter and the search text, separated by a newline.
pub(super) fn fetch(params: String) -> TablesFuture {
    Box::pin(async move {
        let (only, text) = params.split_once('\n').unwrap_or_default();
        Ok(vec![table(
            &api::get(endpoints::ListSettings).await?,
            only,
            text,
        )])
    })
}
