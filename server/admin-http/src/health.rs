//! Routes of the health checks, and which of them a user may see.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin::health::forced_recovery;
use kvorum_admin::{settings, status};
use kvorum_admin_api::Overview;
use kvorum_admin_api::health::{CheckName, DismissAdviceRequest};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_member::MemberHandle;
use kvorum_settings::DISMISSED_ADVICE;

use crate::error::ApiError;
use crate::login::Caller;
use crate::state::{Acting, ConsoleState, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{json_response, respond_empty};

pub(crate) async fn list(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    json_response(&visible_overview(&console, &caller).checks)
}

pub(crate) async fn status(State(console): ConsoleStateExt) -> Response {
    json_response(&status::report(&console.admin).await)
}

/// Adds a check to the `dismissed-advice` setting, or removes it. A recovery is dismissed only this once.
pub(crate) async fn dismiss(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<DismissAdviceRequest>,
) -> Result<Response, ApiError> {
    if request.name == CheckName::ForcedRecovery && request.is_dismissed {
        return respond_empty(forced_recovery::finish(&admin.member, Some(&actor)).await);
    }

    let mut names = admin.member.settings().view().list(DISMISSED_ADVICE);
    names.retain(|name| name != request.name.as_str());
    if request.is_dismissed {
        names.push(request.name.as_str().to_owned());
    }

    let value = serde_json::Value::from(names).to_string();
    let changes = SettingChanges::default().set(DISMISSED_ADVICE, value);
    respond_empty(settings::update(&admin, &actor, changes).await)
}

/// Returns the overview with the checks that `caller` may see.
pub(crate) fn visible_overview(console: &ConsoleState, caller: &Caller) -> Overview {
    let mut overview = console.admin.overview();
    if !sees_all_checks(&console.member, caller) {
        overview.checks.retain(|check| !check.name.requires_root());
    }

    overview
}

/// Returns `true` if `caller` has the root role now, or neither the console nor the store requires a login.
pub(crate) fn sees_all_checks(member: &MemberHandle, caller: &Caller) -> bool {
    let users = member.auth().store();
    match caller {
        Caller::Administrator(..) => true,
        Caller::SignedIn(_) => caller.user().is_some_and(|user| users.is_root(user)),
        Caller::AuthDisabled => !users.is_enabled(),
        Caller::Anonymous => false,
    }
}
