//! Routes of the health checks, and which of them a user may see.

use kvorum_admin::health::forced_recovery;
use kvorum_admin::{Actor, Admin, settings, status};
use kvorum_admin_api::health::{CheckName, DismissAdviceRequest, HealthCheck, hide_root_checks};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_admin_api::{Empty, Overview, StatusReport};
use kvorum_member::{AdminError, MemberHandle};
use kvorum_settings::DISMISSED_ADVICE;

use crate::call::Call;
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;

pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Vec<HealthCheck>, AdminError> {
    Ok(visible_overview(&console, &caller).checks)
}

pub(crate) async fn status(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<StatusReport, AdminError> {
    Ok(status::report(&console.admin).await)
}

/// Adds a check to the `dismissed-advice` setting, or removes it. A recovery is dismissed only this once.
pub(crate) async fn dismiss(
    admin: Admin,
    actor: Actor,
    request: DismissAdviceRequest,
) -> Result<(), AdminError> {
    if request.name == CheckName::Other {
        return Err(AdminError::unprocessable("unknown health check"));
    }

    if request.name == CheckName::ForcedRecovery && request.is_dismissed {
        return forced_recovery::finish(&admin.member, Some(&actor)).await;
    }

    if request.is_dismissed && !request.name.is_dismissible() {
        return Err(AdminError::unprocessable(format!(
            "the check {} cannot be dismissed; it clears when its cause is fixed",
            request.name.as_str()
        )));
    }

    let mut names = admin.member.settings().view().list(DISMISSED_ADVICE);
    names.retain(|name| name != request.name.as_str());
    if request.is_dismissed {
        names.push(request.name.as_str().to_owned());
    }

    let value = serde_json::Value::from(names).to_string();
    let changes = SettingChanges::default().set(DISMISSED_ADVICE, value);
    settings::update(&admin, &actor, changes).await
}

/// Returns the overview with the checks that `caller` may see.
pub(crate) fn visible_overview(console: &ConsoleState, caller: &ConsoleCaller) -> Overview {
    let mut overview = console.admin.overview();
    if !sees_all_checks(&console.member, caller) {
        hide_root_checks(&mut overview);
    }

    overview
}

/// Returns `true` if `caller` has the root role now, or neither the console nor the store requires a login.
pub(crate) fn sees_all_checks(member: &MemberHandle, caller: &ConsoleCaller) -> bool {
    let users = member.auth().store();
    match caller {
        ConsoleCaller::Administrator(..) => true,
        ConsoleCaller::SignedIn(_) => caller.user().is_some_and(|user| users.is_root(user)),
        ConsoleCaller::AuthDisabled => !users.is_enabled(),
        ConsoleCaller::Anonymous | ConsoleCaller::Idle(_) | ConsoleCaller::Client(_) => false,
    }
}
