//! Applications of the configuration file. Every member creates what is missing, one idempotent step at a time. Only the
//! leader changes a permission, so that members whose files differ do not undo each other's work. Nothing is deleted.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::auth::AuthStore;
use kvorum_member::{AdminError, AuthInfo, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::Permission;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::kvorumpb::{UserAdd, UserRole};
use kvorum_telemetry::Condition;
use kvorum_trust::MemberCa as _;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::accounts::{check_name, describe_access, permission_step, permissions, role_name};
use super::key_group::give_key_to_group;
use crate::audit::{Actor, AuditRecord};
use crate::context::Admin;
use crate::process::DeclaredApplication;
use crate::users;

const INTERVAL: Duration = Duration::from_secs(1);
/// Time for which an application may be unusable without a warning. A new member waits for the cluster key, and a missing
/// certificate is written again.
const GRACE: Duration = Duration::from_secs(15);
/// Members race for each step, so this many failures in a row are normal.
const FAILURES_MIN: u32 = 3;
/// The interval doubles with each failure up to this exponent, because an attempt may add a certificate to the CA state.
const BACKOFF_EXPONENT_MAX: u32 = 8;

const NOT_SET_UP: Condition = Condition::new(
    CheckName::ApplicationSetup,
    CheckSeverity::Warning,
    "Application not set up",
);
const DECLARED_DIFFERENTLY: Condition = Condition::new(
    CheckName::ApplicationSetup,
    CheckSeverity::Warning,
    "Application declared differently",
);

/// Validates the name and the prefixes of a declaration.
pub fn check_declared(application: &DeclaredApplication) -> Result<(), AdminError> {
    let access = &application.access;
    let checked =
        check_name(&access.name).and_then(|()| permissions(&access.keys, access.read_only));
    checked.map(drop)
}

/// Keeps the users, roles and certificate directories of the declared applications in place, while the member runs.
///
/// Sets `attempted` once the applications of this host can start, or the first attempt to set them up has failed.
pub async fn reconcile_declared(admin: Admin, attempted: watch::Sender<bool>) {
    let member = &admin.member;
    let mut declared = admin.process.applications.clone();
    let mut failed_rounds: u32 = 0;
    let mut differing_rounds = 0;
    let mut failing_since: Option<Instant> = None;
    member.ready().await;

    loop {
        let applications = declared.borrow_and_update().clone();
        let has_leader = member.leader() != 0;
        let can_change = has_leader && !member.ca_state().is_locking_out();

        // While nothing can be changed, the last result stands.
        if can_change || applications.is_empty() {
            let round = reconcile_all(member, &applications).await;
            failed_rounds = if round.has_failed {
                failed_rounds + 1
            } else {
                0
            };

            failing_since =
                (!round.problems.is_empty()).then(|| failing_since.unwrap_or_else(Instant::now));
            let is_lasting = failing_since.is_some_and(|since| since.elapsed() >= GRACE);
            let problems = is_lasting.then(|| round.problems.join(" "));
            member.local_checks().set(NOT_SET_UP, problems);

            // The leader needs a moment to apply a change, so a follower reports only a difference that lasts.
            let difference = describe_difference(&member.auth().store(), &applications);
            differing_rounds = difference.as_ref().map_or(0, |_| differing_rounds + 1);
            let difference = difference.filter(|_| differing_rounds >= FAILURES_MIN);
            member.local_checks().set(DECLARED_DIFFERENTLY, difference);
        }

        // A lost race does not end the first attempt. A learner's promotion is awaited too, because it rejects writes.
        let may_have_lost_race = (1..FAILURES_MIN).contains(&failed_rounds);
        let is_serving = has_leader && !awaits_promotion(member);
        if applications.is_empty() || (is_serving && !may_have_lost_race) {
            attempted.send_replace(true);
        }

        let exponent = failed_rounds
            .saturating_sub(FAILURES_MIN)
            .min(BACKOFF_EXPONENT_MAX);
        tokio::select! {
            changed = declared.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(INTERVAL * (1 << exponent)), if !applications.is_empty() => {}
        }
    }
}

fn awaits_promotion(member: &MemberHandle) -> bool {
    let pending = member.cluster().pending_promotions();
    pending.contains(&member.identity().member_id)
}

/// Result of one attempt to set up all applications.
#[derive(Default)]
struct Round {
    /// Sentences about each application that is not usable on this host.
    problems: Vec<String>,
    /// True if a change has failed.
    has_failed: bool,
}

async fn reconcile_all(member: &MemberHandle, applications: &[DeclaredApplication]) -> Round {
    let mut round = Round::default();
    for application in applications {
        let (name, source) = (&application.access.name, &application.source);
        if let Err(error) = reconcile(member, application).await {
            round.has_failed = true;
            let advice = if error.code == ErrorCode::Unavailable {
                "kvorum retries automatically; if this lasts, check the other warnings and the log"
            } else {
                "Correct this, and reload the service"
            };
            round.problems.push(format!(
                "Failed to set up {name} ({source}): {error}. {advice}."
            ));
        } else if let Some(dir) = &application.certificate_dir
            && member.is_self_arbiter() == Some(false)
        {
            if let Err(error) = member.ca().check_managed(dir, name).await {
                round.problems.push(format!(
                    "The application {name} cannot connect, because {error}."
                ));
            }
            round.problems.extend(set_group(application, dir).await);
        }
    }
    round
}

/// Lets the application's group read the key in `dir`. Returns the problem if that fails.
async fn set_group(application: &DeclaredApplication, dir: &str) -> Option<String> {
    let group = application.group.as_ref()?;
    let name = &application.access.name;

    // The directory may be on a stalled disk.
    let shared = spawn_blocking({
        let (dir, name, group) = (PathBuf::from(dir), name.clone(), group.clone());
        move || give_key_to_group(&dir, &name, &group, rustix::process::geteuid().as_raw())
    });
    let error = shared
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .err()?;

    let advice = if group.id.is_some() {
        "Run `systemctl reload kvorum`; without that service, add the member's user to the group"
    } else {
        "Create the group, or specify its number, and reload the service"
    };
    Some(format!(
        "The group {} cannot read the key of the application {name} in {dir}: {error}. {advice}.",
        group.name
    ))
}

/// Describes the first application whose access would change if this member became the leader.
fn describe_difference(store: &AuthStore, applications: &[DeclaredApplication]) -> Option<String> {
    applications.iter().find_map(|DeclaredApplication { access, source, .. }| {
        let role = role_name(&access.name);
        let wanted = permissions(&access.keys, access.read_only).ok()?;
        permission_step(&role, &store.role(&role)?.key_permission, &wanted)?;

        Some(format!(
            "The application {} ({source}) is declared to {}, which differs from the leader's file. Its access changes \
             when this member becomes the leader. Give all hosts the same file, and reload the service.",
            access.name,
            describe_access(&access.keys, access.read_only)
        ))
    })
}

async fn reconcile(
    member: &MemberHandle,
    application: &DeclaredApplication,
) -> Result<(), AdminError> {
    let access = &application.access;
    let name = &access.name;
    let wanted = permissions(&access.keys, access.read_only)?;
    let actor = Actor {
        name: "configuration file".to_owned(),
        source: member.identity().name.clone(),
        auth_info: AuthInfo::internal(),
    };
    let record = async |operation, detail| {
        actor
            .record(
                member,
                AuditRecord { operation, detail },
                &Ok::<(), AdminError>(()),
            )
            .await;
    };

    let is_leader = || member.leader() == member.identity().member_id.0;
    while let Some((op, operation)) = next_step(&member.auth().store(), name, &wanted, is_leader())?
    {
        member
            .auth()
            .change(&actor.auth_info, op)
            .await
            .map_err(users::api_error)?;
        record(
            operation,
            format!(
                "application {name}, which is now declared to {}",
                describe_access(&access.keys, access.read_only)
            ),
        )
        .await;
    }

    if let Some(dir) = &application.certificate_dir
        && member.is_self_arbiter() == Some(false)
        && member.ca().ensure_managed(dir, name).await?
    {
        record(
            AuditOperation::CertificateIssued,
            format!("for client {name} in {dir}"),
        )
        .await;
    }
    Ok(())
}

/// Returns the next change toward a user `name` whose role has exactly the `wanted` permissions.
fn next_step(
    store: &AuthStore,
    name: &str,
    wanted: &[Permission],
    is_leader: bool,
) -> Result<Option<(Op, AuditOperation)>, AdminError> {
    let role = role_name(name);
    let user = store.user(name);

    // The directory would get another user's access, or that user the application's.
    let is_foreign = user.is_some_and(|user| {
        !user.roles.contains(&role) && (!user.roles.is_empty() || !user.password.is_empty())
    });
    if is_foreign {
        let text = "a user of this name exists, and is not an application";
        return Err(AdminError::conflict(text));
    }

    let Some(granted) = store.role(&role).map(|role| &role.key_permission) else {
        return Ok(Some((Op::RoleAdd(role), AuditOperation::RoleAdded)));
    };
    let change =
        permission_step(&role, granted, wanted).filter(|_| is_leader || granted.is_empty());

    let step = if let Some(change) = change {
        change
    } else if user.is_none() {
        let user = UserAdd {
            name: name.to_owned(),
            no_password: true,
            ..UserAdd::default()
        };
        (Op::UserAdd(user), AuditOperation::UserAdded)
    } else if user.is_some_and(|user| user.roles.is_empty()) {
        let user = name.to_owned();
        (
            Op::UserGrantRole(UserRole { user, role }),
            AuditOperation::RoleGranted,
        )
    } else {
        return Ok(None);
    };
    Ok(Some(step))
}
