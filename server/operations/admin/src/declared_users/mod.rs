//! Users of the configuration file. Each member reports its sections, and the state machine decides on the access
//! (`kvorum_core::declared_users`).

mod warnings;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kvorum_admin_api::applications::KeyScope;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::AdminError;
use kvorum_pki::PublicKeyDigest;
use kvorum_proto::kvorumpb::{DeclaredAccess, DeclaredRole, UserSection};
use kvorum_telemetry::Condition;
use kvorum_trust::SectionReporter;

use crate::applications::accounts::{check_name, permissions};
use crate::context::Admin;
use crate::process::DeclaredUser;

const INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a problem may last without a warning, because the hosts reload one after the other.
const GRACE: Duration = Duration::from_secs(5);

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
            let all_keys = [String::new()];
            let prefixes: BTreeSet<_> = keys.prefixes().unwrap_or(&all_keys).iter().collect();
            DeclaredAccess {
                prefixes: prefixes.into_iter().cloned().collect(),
                is_read_only: *is_read_only,
                ..with_role(DeclaredRole::Keys)
            }
        }
    };

    Ok(UserSection {
        user: name.to_owned(),
        sha256: key.0.to_vec().into(),
        access: Some(access),
    })
}

/// A condition that is reported once it has lasted.
struct Warning {
    condition: Condition,
    since: Option<Instant>,
}

impl Warning {
    const fn new(condition: Condition) -> Self {
        Self {
            condition,
            since: None,
        }
    }

    fn set(&mut self, admin: &Admin, detail: Option<String>) {
        let since = self.since.unwrap_or_else(Instant::now);
        self.since = detail.is_some().then_some(since);

        let lasting = detail.filter(|_| since.elapsed() >= GRACE);
        admin.member.local_checks().set(self.condition, lasting);
    }
}

/// Reports this member's sections, and warns of those that are not in effect, while the member runs.
pub async fn run(admin: Admin) {
    let member = &admin.member;
    let mut declared = admin.process.users.clone();
    let mut reporter = SectionReporter::default();
    let mut not_set_up = Warning::new(NOT_SET_UP);
    let mut differing = Warning::new(DECLARED_DIFFERENTLY);
    member.ready().await;

    loop {
        let users = declared.borrow_and_update().clone();

        // While nothing can be changed, the last result stands.
        if member.leader() != 0 && !member.ca_state().is_locking_out() {
            let problem = report(&admin, &mut reporter, &users).await.err();
            let (ca, auth) = (member.ca_state(), member.auth().store());

            let difference = warnings::describe_differences(&users, &ca, &member.members());
            differing.set(&admin, difference.filter(|_| problem.is_none()));
            let problem = problem.or_else(|| warnings::describe_denials(&users, &ca, &auth));
            not_set_up.set(&admin, problem);
        }

        tokio::select! {
            changed = declared.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(INTERVAL) => {}
        }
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

    let sections: Vec<_> = users.iter().map(|user| user.section.clone()).collect();
    reporter.report(member, &sections).await.map_err(|error| {
        format!("Failed to apply the [users] sections: {error}. kvorum retries automatically.")
    })?;

    let serves_clients = member.is_self_arbiter() == Some(false);
    if serves_clients && !admin.process.host.client_tls.uses_cluster_ca {
        return unmet("kvorum's own CA on this member's client port");
    }
    Ok(())
}
