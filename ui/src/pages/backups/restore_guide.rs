//! Fetches the restore instructions.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::pages::backups::restore_guide::guide;

use crate::api;
use crate::components::TablesFuture;

/// Fetches the membership, data directories and CA status, and builds the instructions.
pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        let overview = api::get(endpoints::GetOverview).await?;
        let disks = api::get(endpoints::ListDisks).await?;
        let has_ca = api::get(endpoints::GetCa).await?.cluster_ca.is_some();
        Ok(vec![guide(&overview.members, &disks, has_ca)])
    })
}
