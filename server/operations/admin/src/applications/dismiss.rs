//! Dismisses or restores the warning about a failing instance.

use std::net::IpAddr;

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::instances::{DismissInstanceRequest, Instance};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_core::ca::CaState;
use kvorum_pki::Serial;
use kvorum_settings::DISMISSED_ADVICE;

use super::dismissals::Dismissal;
use super::instances;
use crate::audit::Actor;
use crate::context::Admin;
use crate::error::AdminError;
use crate::settings;

/// Number of dismissals that are kept. The oldest gives way, so that the setting stays within its size.
const DISMISSALS_MAX: usize = 100;

/// Dismisses or restores the warning about the failing instances that the request selects.
pub async fn dismiss(
    admin: Admin,
    actor: Actor,
    request: DismissInstanceRequest,
) -> Result<(), AdminError> {
    let member = &admin.member;
    let selected = select(&admin, &request).await?;

    let entries = member.settings().view().list(DISMISSED_ADVICE);
    let mut dismissals = Dismissal::all(member);
    let users = member.auth().store();
    dismissals.retain(|dismissal| users.user(&dismissal.user).is_some());

    for (instance, series) in selected {
        let new = Dismissal {
            address: request.address.as_ref().map(|_| instance.address.clone()),
            user: instance.user,
            series,
            unix_ms: member.time().now.unix_ms(),
        };
        dismissals.retain(|old| {
            let is_replaced = !request.is_dismissed || old.address == new.address;
            !(is_replaced && old.covers(&new.user, &instance.address, new.series.as_deref()))
        });
        dismissals.extend(request.is_dismissed.then_some(new));
    }
    dismissals.drain(..dismissals.len().saturating_sub(DISMISSALS_MAX));

    let checks = entries.into_iter();
    let checks = checks.filter(|entry| Dismissal::parse(entry).is_none());
    let entries = checks.chain(dismissals.iter().map(ToString::to_string));
    let value = serde_json::Value::from_iter(entries).to_string();
    let changes = SettingChanges::default().set(DISMISSED_ADVICE, value);
    settings::update(&admin, &actor, changes).await
}

/// Returns the failing instances that match the request, each with the series of its certificate. There is at least one.
async fn select(
    admin: &Admin,
    request: &DismissInstanceRequest,
) -> Result<Vec<(Instance, Option<String>)>, AdminError> {
    if request.address.is_none() && request.certificate.is_none() {
        return Err(AdminError::unprocessable(
            "specify the address of the instance, its certificate, or both",
        ));
    }

    let ca_state = admin.member.ca_state();
    let address = request.address.as_deref().map(canonical).transpose()?;
    let series_of = |serial: Option<&str>| serial.map(|serial| series(&ca_state, serial));
    let wanted = series_of(request.certificate.as_deref()).transpose()?;

    let mut selected = Vec::new();
    for instance in instances::collect(admin).await.instances {
        let series = series_of(instance.certificate.as_deref()).transpose()?;
        if instance.user == request.name
            && instance.failure.is_some()
            && address.as_ref().is_none_or(|one| *one == instance.address)
            && (wanted.is_none() || wanted == series)
        {
            selected.push((instance, series));
        }
    }

    if selected.is_empty() {
        let text = "no such instance is failing: `kvorum app list` shows those that are";
        return Err(AdminError::new(ErrorCode::NotFound, text));
    }
    Ok(selected)
}

fn canonical(address: &str) -> Result<String, AdminError> {
    let address = address.parse::<IpAddr>();
    let address = address.map_err(|_| AdminError::unprocessable("the address is no IP address"))?;
    Ok(address.to_canonical().to_string())
}

/// Returns the series of a certificate, or its own serial number if the cluster has no record of it.
fn series(ca_state: &CaState, serial: &str) -> Result<String, AdminError> {
    let serial = serial.parse::<Serial>();
    let serial = serial.map_err(|error| AdminError::unprocessable(error.to_string()))?;

    let key = ca_state.key_with_serial(serial.as_bytes());
    let series = key.map_or(serial, |key| Serial::from_bytes(&key.series));
    Ok(series.to_string())
}
