//! Lockout of a stolen host: the review, the checks before it starts, and the tasks afterward. The members carry it out;
//! see `kvorum_core::lockout`.

mod review;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use kvorum_admin_api::health::{CheckName, CheckRemedy, CheckSeverity, HealthCheck, member_label};
use kvorum_admin_api::lockout::{LockoutReport, LockoutRequest, LockoutReview};
use kvorum_admin_api::quorum::Quorum;
use kvorum_admin_api::{MemberRole, MemberStatus};
use kvorum_core::lockout::{ExposedSecrets, exposed_secrets};
use kvorum_member::AdminError;
use kvorum_proto::AuditOperation;
use kvorum_settings::BACKUP_KEY;
use kvorum_trust::{CaRequestError, MemberCa as _};
use kvorum_types::{Timestamp, shell_quote};
use tokio::time::{sleep, timeout};

use crate::audit::Actor;
use crate::context::Admin;

pub use review::review;

/// How long a request waits for the lockout. Each removal may first wait five seconds for stable connections.
const TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Locks out a stolen host, and returns once none of its keys opens anything.
///
/// # Errors
/// Fails without a change if the confirmed members could not continue. After a timeout, the lockout still completes.
pub async fn lock_out(
    admin: Admin,
    actor: Actor,
    request: LockoutRequest,
) -> Result<LockoutReport, AdminError> {
    let (detail, by) = (request.member.clone(), actor.name.clone());
    let begin = async move |admin, actor| begin(&admin, &actor, &request).await;
    let operation = AuditOperation::LockoutStarted;
    let name = admin
        .clone()
        .audited(actor, operation, detail, begin)
        .await?;

    let finished = async {
        while admin.member.ca_state().is_locking_out() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let has_finished = timeout(TIMEOUT, finished).await.is_ok();

    // Until the keys are replaced, the thief can start a lockout too.
    let ca_state = admin.member.ca_state();
    let own = ca_state
        .lockout()
        .filter(|lockout| lockout.member_name == name && lockout.started_by == by);
    match own {
        Some(lockout) if has_finished => Ok(LockoutReport {
            withdrawn: lockout.withdrawn.clone(),
            tasks: tasks(&admin),
        }),
        Some(_) => Err(AdminError::unavailable(
            "the lockout has not finished yet, and the host still has access. It continues while the cluster has a \
             quorum: `kvorum status` shows when it is done",
        )),
        None => Err(AdminError::conflict(
            "another lockout has replaced this one: check `kvorum events`, and start again",
        )),
    }
}

/// Checks and starts the lockout. Returns the name of the member.
async fn begin(
    admin: &Admin,
    actor: &Actor,
    request: &LockoutRequest,
) -> Result<String, AdminError> {
    let current = review(admin, &request.member, Timestamp::MAX).await?;
    let requested: BTreeSet<&String> = request.confirmed.iter().collect();
    let items = current.items.iter();
    let unconfirmed = items
        .clone()
        .filter(|item| !requested.contains(&item.fingerprint));
    let rejected: Vec<_> = unconfirmed.map(|item| item.id.clone()).collect();
    let kept: Vec<_> = items.filter(|item| !item.is_rejected(&rejected)).collect();

    let mut members = admin.overview().members;
    members.retain(|member| {
        kept.iter()
            .any(|item| item.id == format!("member/{}", member.id))
    });
    check_remaining(&members)?;

    let decode = |fingerprint: &String| {
        HEXLOWER
            .decode(fingerprint.as_bytes())
            .ok()
            .map(Bytes::from)
    };
    let confirmed = kept
        .iter()
        .filter_map(|item| decode(&item.fingerprint))
        .collect();
    let LockoutReview { member_name, .. } = &current;
    let begun = admin
        .member
        .ca()
        .begin_lockout(&actor.name, member_name, confirmed)
        .await;
    begun.map_err(CaRequestError::from)?;
    Ok(member_name.clone())
}

/// Checks that the confirmed members can serve by themselves.
fn check_remaining(members: &[MemberStatus]) -> Result<(), AdminError> {
    let is_server =
        |member: &MemberStatus| member.role != MemberRole::Learner && !member.is_arbiter;
    let quorum = Quorum::of(members);
    if !members.iter().any(|member| member.is_self) {
        Err(AdminError::conflict(
            "the member that received this request is not confirmed, or has changed since the review: review again on a member that you keep",
        ))
    } else if !quorum.is_met() || !members.iter().any(is_server) {
        let names: Vec<_> = members.iter().map(member_label).collect();
        Err(AdminError::conflict(format!(
            "the confirmed members ({}) could not serve by themselves, with {}: start them, or confirm more members",
            names.join(", "),
            quorum.describe()
        )))
    } else {
        Ok(())
    }
}

/// Ends the health check of the last lockout.
pub async fn dismiss(admin: Admin, actor: Actor) -> Result<(), AdminError> {
    let ca_state = admin.member.ca().latest_state().await?;
    let lockout = ca_state
        .lockout()
        .ok_or_else(|| AdminError::conflict("no lockout has remaining tasks"))?;

    let detail = lockout.member_name.clone();
    let dismiss = async move |admin: Admin, _| {
        let dismissed = admin.member.ca().dismiss_lockout().await;
        Ok(dismissed.map_err(CaRequestError::from)?)
    };
    admin
        .audited(actor, AuditOperation::LockoutDismissed, detail, dismiss)
        .await
}

/// Returns what only a person can do after a lockout. A password or credential leaves the list once it has changed.
fn tasks(admin: &Admin) -> Vec<String> {
    let member = &admin.member;
    let ExposedSecrets {
        users,
        mut settings,
    } = exposed_secrets(
        &member.ca_state(),
        &member.auth().store(),
        &member.console(),
    );

    // The key is exposed if it is unchanged, or comes from a file that the stolen host had too.
    let view = member.settings().view();
    let is_unchanged = settings.extract_if(.., |name| name == BACKUP_KEY).count() > 0;
    let is_from_file = view.get(BACKUP_KEY).is_none()
        && admin
            .process
            .backup_service
            .recovery_public_key(&view)
            .is_some();

    let mut tasks = Vec::from_iter(exposed_keys_task(admin));
    if is_unchanged || is_from_file {
        tasks.push(
            "Replace the recovery key now, with `kvorum backup setup --recovery-key NEW_FILE`: until then, the thief \
             can write forged backups that a restore would accept."
                .to_owned(),
        );
    }
    if member.ca().has_disabled_secret() {
        tasks.push(
            "Put a new bootstrap secret on all hosts: the old one is disabled, so no empty host joins until then. Then \
             `kvorum member admit NAME` lets a new host take the place of the stolen one.".to_owned(),
        );
    }
    if !users.is_empty() {
        tasks.push(format!(
            "Change the passwords of these users, whose hashes the thief has: {}.",
            users.join(", ")
        ));
    }
    if !settings.is_empty() {
        tasks.push(format!(
            "Revoke these credentials where they were issued, and set new ones: {}.",
            settings.join(", ")
        ));
    }
    tasks.extend([
        "Give all clients and browsers the new CA certificate from `kvorum ca export`, and restart them; until then, the \
         thief can pose as a server, and an application whose managed key was locked out and replaced has no access."
            .to_owned(),
        "Replace all other keys that were on that host: client keys that were copied to it, the console's public \
         certificate, and credentials in its configuration."
            .to_owned(),
    ]);
    tasks
}

/// Returns the task to replace the applications' keys that were generated on a stolen host, while any has access.
fn exposed_keys_task(admin: &Admin) -> Option<String> {
    let ca_state = admin.member.ca_state();
    let exposed = ca_state.exposed_keys(admin.member.time().now.unix_s());
    let revocations: BTreeSet<_> = exposed
        .map(|key| {
            format!(
                "{} (`kvorum cert revoke {:x} --with-renewals`)",
                key.user, key.series
            )
        })
        .collect();

    (!revocations.is_empty()).then(|| {
        format!(
            "A thief may have the keys of these applications, which were generated on a stolen host. Give each one new \
             files from `kvorum app add NAME --out-dir DIR`, and then revoke its old key; a renewal does not help, because \
             the thief can renew too: {}.",
            Vec::from_iter(revocations).join(", ")
        )
    })
}

/// Returns the check that stays from the start of a lockout until its tasks are dismissed, and the exposed keys of
/// applications are revoked.
pub(crate) fn health_check(admin: &Admin) -> Option<HealthCheck> {
    let member = &admin.member;
    let name = CheckName::CompromisedHost;
    let ca_state = member.ca_state();
    let Some(lockout) = ca_state.lockout() else {
        let detail = exposed_keys_task(admin)?;
        return Some(HealthCheck::new(
            name,
            CheckSeverity::Warning,
            "Compromised host",
            detail,
        ));
    };

    let stolen = &lockout.member_name;
    if ca_state.is_locking_out() {
        let detail = format!(
            "{stolen} is being locked out, and may still have access. This needs a quorum."
        );
        return Some(HealthCheck::new(
            name,
            CheckSeverity::Warning,
            "Lockout in progress",
            detail,
        ));
    }

    let detail = format!(
        "{stolen} is locked out. {} Then run `kvorum member remove {} --compromised --done`.",
        tasks(admin).join(" "),
        shell_quote(stolen)
    );
    let check = HealthCheck::new(name, CheckSeverity::Warning, "Compromised host", detail);
    Some(check.with_remedy(CheckRemedy::DismissLockout))
}
