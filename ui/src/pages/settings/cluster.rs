//! Fetches the table of the cluster settings.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::pages::settings::cluster::table;

use super::send_changes;
use crate::api;
use crate::components::TablesFuture;

pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async move {
        Ok(vec![table(
            &api::get(endpoints::GetConfig).await?,
            send_changes,
        )])
    })
}
