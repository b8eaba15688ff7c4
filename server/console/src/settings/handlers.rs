//! Routes that list and change the cluster settings.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::Empty;
use kvorum_admin_api::settings::{
    ClusterConfig, SettingReport, UpdateConfigRequest, VALUE_BYTES_MAX,
};
use kvorum_member::ConnectionInfo;

use crate::error::ApiError;
use crate::login::{Caller, JsonBody};
use crate::members::queries::MemberQuery;
use crate::settings::update;
use crate::state::ConsoleStateExt;
use crate::web::response::json_response;

/// Maximum size of a request body, in bytes.
const BODY_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX;

/// Returns the cluster settings and each member's deviations from them.
pub(crate) async fn list(State(console): ConsoleStateExt) -> Response {
    let members = console.members.query_all(MemberQuery::Config).await;
    let settings = console.member.settings();

    // A default may depend on how the member was started, for example in etcd mode.
    let own = console.member.identity().member_id;
    let effective = console
        .members
        .query_one::<Vec<SettingReport>>(own, MemberQuery::Settings)
        .await;
    let view = settings.view();
    let mut list = settings.list();
    for report in effective.unwrap_or_default() {
        let setting = list.iter_mut().find(|setting| setting.name == report.name);
        if let Some(setting) =
            setting.filter(|setting| !setting.is_set && !view.is_local(&setting.name))
        {
            setting.default = report.value;
        }
    }

    json_response(&ClusterConfig {
        settings: list,
        members,
        can_store_secrets: settings.can_store_secrets(),
    })
}

pub(crate) async fn change(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<UpdateConfigRequest, BODY_BYTES_MAX>,
) -> Result<Response, ApiError> {
    update(&console, &caller, &peer, request.changes).await?;
    Ok(json_response(&Empty {}))
}
