//! Dismisses or restores the warning about a failing instance, and deletes a dismissal once the instance works.

use std::net::IpAddr;
use std::time::Duration;

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::instances::{AttemptKind, DismissInstanceRequest, Instance};
use kvorum_core::ca::CaState;
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::settings::ChangeAuthor;
use kvorum_member::{AdminError, AuthInfo, MemberHandle};
use kvorum_pki::Serial;
use kvorum_proto::AuditOperation;

use super::dismissals::Dismissal;
use super::instances;
use crate::audit::Actor;
use crate::context::Admin;

/// Number of dismissals that are kept. The oldest gives way, so that the record stays within its size.
const DISMISSALS_MAX: usize = 100;
/// Pause after a search that has queried all members.
const PAUSE_AFTER_QUERIES: Duration = Duration::from_secs(5);

/// Dismisses or restores the warning about the failing instances that the request selects.
pub async fn dismiss(
    admin: Admin,
    actor: Actor,
    request: DismissInstanceRequest,
) -> Result<(), AdminError> {
    let selected = select(&admin, &request).await?;
    let operation = if request.is_dismissed {
        AuditOperation::WarningDismissed
    } else {
        AuditOperation::WarningRestored
    };
    let addresses = selected.iter().map(|(instance, ..)| &*instance.address);
    let detail = match Vec::from_iter(addresses)[..] {
        [address] => format!("{} at {address}", request.name),
        ref several => format!("{} instances of {}", several.len(), request.name),
    };

    let change = async move |admin: Admin, actor: Actor| {
        let author = ChangeAuthor {
            auth_info: actor.auth_info,
            name: actor.name,
            source: actor.source,
        };
        let edit = |dismissals: &mut _| apply(&admin.member, &request, &selected, dismissals);
        Dismissal::change(&admin.member, &author, edit).await
    };
    admin.audited(actor, operation, detail, change).await
}

fn apply(
    member: &MemberHandle,
    request: &DismissInstanceRequest,
    selected: &[(Instance, AttemptKind, Option<String>)],
    dismissals: &mut Vec<Dismissal>,
) {
    let users = member.auth().store();
    dismissals.retain(|dismissal| users.user(&dismissal.user).is_some());

    for (instance, kind, series) in selected {
        let new = Dismissal {
            address: request.address.as_ref().map(|_| instance.address.clone()),
            user: instance.user.clone(),
            series: series.clone(),
            kind: Dismissal::stored_kind(member, *kind),
            unix_ms: member.time().now.unix_ms(),
        };
        dismissals.retain(|old| {
            let is_replaced =
                !request.is_dismissed || (old.address == new.address && old.hides(*kind));
            !(is_replaced && old.covers(&new.user, &instance.address, new.series.as_deref()))
        });
        dismissals.extend(request.is_dismissed.then_some(new));
    }
    dismissals.drain(..dismissals.len().saturating_sub(DISMISSALS_MAX));
}

fn own_author(member: &MemberHandle) -> ChangeAuthor {
    ChangeAuthor {
        auth_info: AuthInfo::internal(),
        name: "kvorum".to_owned(),
        source: member.identity().name.clone(),
    }
}

/// Deletes each dismissal whose instance this member has seen work again.
///
/// A member forgets successes when it restarts, so a dismissal that stayed would then hide the next failure.
pub struct DismissalExpiry {
    admin: Admin,
    has_queried: bool,
}

impl DismissalExpiry {
    /// Creates the duty.
    #[must_use]
    pub const fn new(admin: Admin) -> Self {
        Self {
            admin,
            has_queried: false,
        }
    }
}

impl Duty for DismissalExpiry {
    const NAME: &'static str = "delete the dismissals of instances that work again";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Ready;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        self.has_queried = false;
        if Dismissal::read(member).map_err(Failure::error)?.is_empty() {
            return Ok(());
        }
        if member.is_leader() {
            Dismissal::convert(member, &own_author(member)).await?;
        }

        // A dismissal can stay for years, so the others are queried only after a success on this member.
        let own = [member.telemetry().instances().report()];
        if instances::spent_dismissals(member, &own).is_empty() {
            return Ok(());
        }

        self.has_queried = true;
        Ok(delete_spent(&self.admin).await?)
    }

    fn interval(&self) -> Duration {
        if self.has_queried {
            PAUSE_AFTER_QUERIES
        } else {
            Self::INTERVAL
        }
    }
}

/// Deletes the dismissals whose failure has ended on all members.
async fn delete_spent(admin: &Admin) -> Result<(), AdminError> {
    let member = &admin.member;
    let (reports, _) = instances::query_reports(admin).await;
    let spent = instances::spent_dismissals(member, &reports);
    if spent.is_empty() {
        return Ok(());
    }

    let delete = |all: &mut Vec<Dismissal>| all.retain(|dismissal| !spent.contains(dismissal));
    Dismissal::change(member, &own_author(member), delete).await
}

/// Returns the failing instances that match the request, each with what is rejected and the series of its certificate.
/// There is at least one.
async fn select(
    admin: &Admin,
    request: &DismissInstanceRequest,
) -> Result<Vec<(Instance, AttemptKind, Option<String>)>, AdminError> {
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
            && let Some(failure) = instance.failure
            && address.as_ref().is_none_or(|one| *one == instance.address)
            && (wanted.is_none() || wanted == series)
        {
            selected.push((instance, failure.kind, series));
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
