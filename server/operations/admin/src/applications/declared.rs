//! Applications of the configuration file. Each member keeps their certificates on its host. The state machine keeps their
//! accounts (`kvorum_core::sections`).
//!
//! Below feature level 5, the members keep the accounts as 0.6.0 does: each creates what is missing, one idempotent step at a
//! time, and only the leader changes a permission.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::auth::AuthStore;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::sections::is_foreign_user;
use kvorum_member::duty::{self, Backoff, Duty, Failure, LastingCondition, Needs};
use kvorum_member::{AdminError, AuthInfo, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::Permission;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::kvorumpb::{SectionKind, UserAdd, UserRole};
use kvorum_telemetry::Condition;
use kvorum_trust::MemberCa as _;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::accounts::{check_name, describe_access, permission_step, permissions, role_name};
use super::key_group::give_key_to_group;
use crate::audit::{Actor, AuditRecord};
use crate::context::Admin;
use crate::process::DeclaredApplication;
use crate::sections::{self, Input, InputReader};
use crate::users;

/// Members race for each change, so this many failed steps in a row are normal.
const FAILURES_MIN: u32 = 3;
/// Longest delay after a failure. It is long because an attempt may add a certificate to the CA state.
const RETRY_DELAY_MAX: Duration = Duration::from_mins(4);
/// Time in which the leader applies a changed file, so that a follower reports only a difference that lasts.
const DIFFERENCE_GRACE: Duration = Duration::from_secs(2);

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

/// Keeps the users, roles and certificate directories of the declared applications in place.
pub struct DeclaredApplications {
    declared: watch::Receiver<Vec<DeclaredApplication>>,
    input: InputReader,
    /// The input of the last step, if that had nothing to change or report. Only the directories can change beside it.
    settled: Option<Input>,
    /// Set after each report of the sections.
    reported: watch::Receiver<bool>,
    attempted: watch::Sender<bool>,
    /// By the name of the application.
    backoffs: BTreeMap<String, Backoff>,
    /// Number of consecutive steps in which a change has failed.
    failed_steps: u32,
    difference: LastingCondition,
}

impl DeclaredApplications {
    /// Creates the duty. It sets `attempted` once the applications of this host can start, or the first attempt to set them up
    /// has failed.
    #[must_use]
    pub fn new(
        admin: &Admin,
        reported: watch::Receiver<bool>,
        attempted: watch::Sender<bool>,
    ) -> Self {
        Self {
            declared: admin.process.applications.clone(),
            input: InputReader::new(&admin.process),
            settled: None,
            reported,
            attempted,
            backoffs: BTreeMap::new(),
            failed_steps: 0,
            difference: LastingCondition::new(DECLARED_DIFFERENTLY, DIFFERENCE_GRACE),
        }
    }

    /// Fails with sentences about each application that is not usable on this host.
    async fn reconcile_all(
        &mut self,
        member: &MemberHandle,
        applications: &[DeclaredApplication],
    ) -> Result<(), Failure> {
        let mut results = Vec::new();
        let mut has_failed = false;
        for application in applications {
            let backoff = self.backoffs.entry(application.access.name.clone());
            let backoff = backoff.or_insert_with(|| Backoff::new(Self::INTERVAL, RETRY_DELAY_MAX));

            let set_up = backoff.attempt(set_up(member, application)).await;
            if set_up.is_ok() {
                let problems = directory_problems(member, application).await;
                results.extend(problems.into_iter().map(Failure::Error).map(Err));
            }
            has_failed |= set_up.is_err();
            results.push(set_up);
        }

        self.failed_steps = if has_failed { self.failed_steps + 1 } else { 0 };
        let result = Failure::combine(results, " ");
        result.map_err(|failure| failure.expected_if(self.may_have_lost_race()))
    }

    fn may_have_lost_race(&self) -> bool {
        (1..FAILURES_MIN).contains(&self.failed_steps)
    }
}

impl Duty for DeclaredApplications {
    const NAME: &'static str = "set up the declared applications";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Ready;
    const FAILS_AS: Condition = NOT_SET_UP;
    /// A new member waits for the cluster key, and a missing certificate is written again.
    const GRACE: Duration = Duration::from_secs(15);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let input = self.input.read(member);
        let is_settled = self.settled.take().is_some_and(|last| last.is_same(&input));
        let declared = input.declarations.applications.iter();
        let due =
            declared.filter(|application| !is_settled || application.certificate_dir.is_some());
        let mut applications = Vec::from_iter(due.cloned());

        let has_reported = *self.reported.borrow_and_update();
        let has_leader = member.leader() != 0;

        // The first leader of a new or restored cluster is about to set the feature level.
        let has_level = member.feature_level().level >= FeatureLevel::UNGATED;
        let follows_sections = sections::are_reported(member);
        if !applications.is_empty() && (!has_level || (follows_sections && !has_reported)) {
            return Err(Failure::Postponed);
        }
        if follows_sections {
            let ca_state = member.ca_state();
            applications.retain(|application| {
                let id = (SectionKind::Application, application.access.name.clone());
                ca_state.section(&id).is_some()
            });
        }
        let can_change = has_leader && !member.ca_state().is_locking_out();

        let mut result = Err(Failure::Postponed);
        if can_change || applications.is_empty() {
            result = self.reconcile_all(member, &applications).await;
            let difference = (!follows_sections)
                .then(|| describe_difference(&member.auth().store(), &applications));
            self.difference
                .set(member.local_checks(), difference.flatten());
        }

        // A lost race does not end the first attempt. A learner's promotion is awaited too, because it rejects writes.
        let is_serving = has_leader && !awaits_promotion(member);
        if applications.is_empty() || (is_serving && !self.may_have_lost_race()) {
            self.attempted.send_replace(true);
        }

        let is_complete = follows_sections && result.is_ok() && *self.attempted.borrow();
        self.settled = is_complete.then_some(input);
        result
    }

    fn interval(&self) -> Duration {
        if self.declared.borrow().is_empty() {
            Duration::MAX
        } else {
            Self::INTERVAL
        }
    }

    async fn woken(&mut self, _member: &MemberHandle) {
        tokio::select! {
            // The reload may have corrected a mistake.
            () = duty::changed(&mut self.declared) => self.backoffs.clear(),
            () = duty::changed(&mut self.reported) => {}
        }
    }

    fn describe(_member: &MemberHandle, sentences: &str) -> String {
        sentences.to_owned()
    }
}

fn awaits_promotion(member: &MemberHandle) -> bool {
    let pending = member.cluster().pending_promotions();
    pending.contains(&member.identity().member_id)
}

async fn set_up(member: &MemberHandle, application: &DeclaredApplication) -> Result<(), Failure> {
    reconcile(member, application).await.map_err(|error| {
        let advice = if error.code == ErrorCode::Unavailable {
            "kvorum retries automatically; if this lasts, check the other warnings and the log"
        } else {
            "Correct this, and reload the service"
        };

        let (name, source) = (&application.access.name, &application.source);
        Failure::Error(format!(
            "Failed to set up {name} ({source}): {error}. {advice}."
        ))
    })
}

/// Returns a sentence for each reason why the application cannot use its certificate directory.
async fn directory_problems(
    member: &MemberHandle,
    application: &DeclaredApplication,
) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(dir) = &application.certificate_dir
        && member.is_self_arbiter() == Some(false)
    {
        let name = &application.access.name;
        if let Err(error) = member.ca().check_managed(dir, name).await {
            problems.push(format!(
                "The application {name} cannot connect, because {error}."
            ));
        }
        problems.extend(set_group(application, dir).await);
    }
    problems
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
    while !sections::are_reported(member)
        && let Some((op, operation)) =
            next_step(&member.auth().store(), name, &wanted, is_leader())?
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

    check_not_foreign(&member.auth().store(), name)?;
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

/// The directory would get another user's access, or that user the application's.
fn check_not_foreign(store: &AuthStore, name: &str) -> Result<(), AdminError> {
    if is_foreign_user(store, name) {
        let text = "a user of this name exists, and is not an application";
        return Err(AdminError::conflict(text));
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
    check_not_foreign(store, name)?;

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
