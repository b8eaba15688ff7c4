//! Routes of the health checks, and which of them a user may see.

use kvorum_admin::health::forced_recovery;
use kvorum_admin::{Actor, Admin, settings, status};
use kvorum_admin_api::health::{CheckName, DismissAdviceRequest, HealthCheck, summarize};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_admin_api::{Audience, Empty, Overview, StatusReport};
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
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<StatusReport, AdminError> {
    let mut report = status::report(&console.admin).await;
    audience(&console.member, &caller).restrict(&mut report.overview);
    report.health = summarize(&report.overview);
    Ok(report)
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
    audience(&console.member, caller).restrict(&mut overview);
    overview
}

/// Returns what `caller` may see with the roles that it has now.
pub(crate) fn audience(member: &MemberHandle, caller: &ConsoleCaller) -> Audience {
    let users = member.auth().store();
    match (caller, caller.user()) {
        (ConsoleCaller::Administrator(..), _) => Audience::Administrator,
        (ConsoleCaller::AuthDisabled, _) if !users.is_enabled() => Audience::Administrator,
        (_, Some(user)) if users.is_root(user) => Audience::Administrator,
        (_, Some(user)) if users.is_observer(user) => Audience::Observer,
        _ => Audience::Other,
    }
}
