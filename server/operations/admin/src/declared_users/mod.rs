//! Users of the configuration file. The state machine decides on their access (`kvorum_core::declared_users`), and this warns of
//! those that have none. At feature level 4 it also reports the sections, which [`crate::sections`] does from level 5 on.

mod warnings;

use std::time::Duration;

use kvorum_admin_api::applications::KeyScope;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::duty::{self, Duty, Failure, LastingCondition, Needs};
use kvorum_member::{AdminError, MemberHandle};
use kvorum_pki::PublicKeyDigest;
use kvorum_proto::kvorumpb::{DeclaredAccess, DeclaredRole, UserSection};
use kvorum_telemetry::Condition;
use kvorum_trust::SectionReporter;

use crate::applications::accounts::{check_name, permissions};
use crate::context::Admin;
use crate::process::DeclaredUser;
use crate::sections::{self, Input, InputReader};

const NOT_SET_UP: Condition = Condition::new(
    CheckName::ApplicationSetup,
    CheckSeverity::Warning,
    "User not set up",
);
const DECLARED_DIFFERENTLY: Condition = Condition::new(
    CheckName::ApplicationSetup,
    CheckSeverity::Warning,
    "User declared differently",
);

/// Rights that a section gives.
#[derive(Clone, Debug)]
pub enum UserAccess {
    /// All rights.
    Administrator,
    /// Reads the status, events, metrics and the list of backups.
    Observer,
    /// These keys, and `true` to deny writes.
    Keys(KeyScope, bool),
}

/// Validates a declaration, by the rules for applications.
pub fn section(
    name: &str,
    key: PublicKeyDigest,
    access: &UserAccess,
) -> Result<UserSection, AdminError> {
    check_name(name)?;

    let with_role = |role: DeclaredRole| DeclaredAccess {
        role: role.into(),
        ..DeclaredAccess::default()
    };
    let access = match access {
        UserAccess::Administrator => with_role(DeclaredRole::Administrator),
        UserAccess::Observer => with_role(DeclaredRole::Observer),
        UserAccess::Keys(keys, is_read_only) => {
            permissions(keys, *is_read_only)?;
            sections::key_access(keys, *is_read_only)
        }
    };

    Ok(UserSection {
        user: name.to_owned(),
        sha256: key.0.to_vec().into(),
        access: Some(access),
    })
}

struct Warnings {
    differences: Option<String>,
    denials: Option<String>,
}

impl Warnings {
    fn about(input: &Input, member: &MemberHandle) -> Self {
        let users = &input.declarations.users;
        let differences = || warnings::describe_differences(users, &input.ca, &input.members);
        Self {
            differences: (!sections::are_reported(member))
                .then(differences)
                .flatten(),
            denials: warnings::describe_denials(users, &input.ca, &input.auth),
        }
    }
}

/// Reports this member's sections, and warns of those that are not in effect.
pub struct DeclaredUsers {
    admin: Admin,
    input: InputReader,
    reporter: SectionReporter,
    /// The input of the last step, and the warnings about its users.
    last: Option<(Input, Warnings)>,
    difference: LastingCondition,
}

impl DeclaredUsers {
    /// Creates the duty.
    #[must_use]
    pub fn new(admin: Admin) -> Self {
        Self {
            input: InputReader::new(&admin.process),
            admin,
            last: None,
            reporter: SectionReporter::default(),
            difference: LastingCondition::new(DECLARED_DIFFERENTLY, Self::GRACE),
        }
    }
}

impl Duty for DeclaredUsers {
    const NAME: &'static str = "set up the declared users";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Ready;
    const FAILS_AS: Condition = NOT_SET_UP;
    /// The hosts reload one after the other.
    const GRACE: Duration = Duration::from_secs(5);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        if member.leader() == 0 || member.ca_state().is_locking_out() {
            return Err(Failure::Postponed);
        }

        let users = &self.input.declarations().users;
        let problem = report(&self.admin, &mut self.reporter, users).await.err();

        let input = self.input.read(member);
        self.last.take_if(|(last, _)| !last.is_same(&input));
        let (_, warnings) = self.last.get_or_insert_with(|| {
            let warnings = Warnings::about(&input, member);
            (input, warnings)
        });

        let difference = warnings.differences.clone().filter(|_| problem.is_none());
        self.difference.set(member.local_checks(), difference);

        let problem = problem.or_else(|| warnings.denials.clone());
        problem.map_or(Ok(()), |problem| Err(Failure::Transient(problem)))
    }

    async fn woken(&mut self, _member: &MemberHandle) {
        duty::changed(&mut self.admin.process.users).await;
    }

    fn describe(_member: &MemberHandle, sentences: &str) -> String {
        sentences.to_owned()
    }
}

/// Returns the text of the warning if the sections cannot take effect.
async fn report(
    admin: &Admin,
    reporter: &mut SectionReporter,
    users: &[DeclaredUser],
) -> Result<(), String> {
    let member = &admin.member;
    let unmet = |requirement: &str| match users.first() {
        Some(user) => Err(format!(
            "The [users] sections ({}) have no effect, because they need {requirement}.",
            user.source
        )),
        None => Ok(()),
    };

    if !member.ca_state().is_initialized() {
        return unmet("kvorum's own CA");
    }
    if member.feature_level().level < FeatureLevel::V0_6 {
        return unmet("feature level 4: upgrade all members, and run `kvorum upgrade finalize`");
    }

    if !sections::are_reported(member) {
        let sections: Vec<_> = users.iter().map(|user| user.section.clone()).collect();
        reporter.report(member, &sections).await.map_err(|error| {
            format!("Failed to apply the [users] sections: {error}. kvorum retries automatically.")
        })?;
    }

    let serves_clients = member.is_self_arbiter() == Some(false);
    if serves_clients && !admin.process.host.client_tls.uses_cluster_ca {
        return unmet("kvorum's own CA on this member's client port");
    }
    Ok(())
}
