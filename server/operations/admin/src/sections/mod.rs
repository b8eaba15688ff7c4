//! Reports the sections of this member's configuration file, from feature level 5 on. The state machine decides which are in
//! effect (`kvorum_core::sections`).

mod channels;
mod differences;
mod file;
mod input;
mod reporter;

use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::ca::CaState;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::sections::is_settled;
use kvorum_member::MemberHandle;
use kvorum_member::duty::{self, Duty, Failure, LastingCondition, Needs};
use kvorum_telemetry::Condition;
use tokio::sync::watch;

use crate::context::Admin;
use reporter::Reporter;

pub(crate) use file::key_access;
pub(crate) use input::{Input, InputReader};

/// Time in which the hosts reload one after the other.
const DIFFERENCE_GRACE: Duration = Duration::from_secs(5);

const DECLARED_DIFFERENTLY: Condition = Condition::new(
    CheckName::ApplicationSetup,
    CheckSeverity::Warning,
    "Section declared differently",
);

/// Returns `true` if the cluster has the feature level at which its members report all sections.
pub(crate) fn are_reported(member: &MemberHandle) -> bool {
    member.feature_level().level >= FeatureLevel::V0_7
}

/// Keeps the cluster's copy of this member's sections up to date, and warns while the hosts' files differ.
pub struct Sections {
    admin: Admin,
    ca_changes: watch::Receiver<Arc<CaState>>,
    input: InputReader,
    reporter: Reporter,
    attempted: watch::Sender<bool>,
    /// The input of the last step if that had nothing to report, and the differences that it has found.
    settled: Option<(Input, Option<String>)>,
    difference: LastingCondition,
}

impl Sections {
    /// Creates the duty. It sets `attempted` whenever it has acted on a change.
    #[must_use]
    pub fn new(admin: Admin, attempted: watch::Sender<bool>) -> Self {
        channels::publish(&admin);
        let mut input = InputReader::new(&admin.process);
        Self {
            ca_changes: admin.member.watch_ca_state(),
            reporter: Reporter::new(input.declarations()),
            input,
            admin,
            attempted,
            settled: None,
            difference: LastingCondition::new(DECLARED_DIFFERENTLY, DIFFERENCE_GRACE),
        }
    }

    async fn report(&mut self, member: &MemberHandle, input: Input) -> Result<(), Failure> {
        // The leader's file has applied below this level, so the cluster starts from it.
        let can_report = member.leader() != 0 && (input.ca.has_sections() || input.is_leader);
        if !member.is_ready() || !can_report || input.ca.is_locking_out() {
            return Err(Failure::Postponed);
        }

        // Only the leader knows who takes no part, and one report is enough to bring the cluster up to date.
        let unreachable = input.unreachable.iter().filter(|_| input.is_leader);
        let unreachable = Vec::from_iter(unreachable.map(|id| id.0));
        let members = member.cluster().member_table();
        let is_due = input.is_leader && !is_settled(&input.ca, &input.auth, &members, &unreachable);

        let result = self
            .reporter
            .report(member, &input.declarations, unreachable, is_due)
            .await;
        if !matches!(result, Err(Failure::Transient(_))) {
            self.attempted.send_replace(true);
        }
        result?;

        let own = member.identity().member_id;
        let differences =
            differences::describe(&member.ca_state(), &input.members, &input.unreachable, own);
        self.settled = Some((input, differences));
        Ok(())
    }
}

impl Duty for Sections {
    const NAME: &'static str = "apply the sections of the configuration file";
    const INTERVAL: Duration = Duration::from_secs(1);
    /// A member that has started without a quorum notifies through the channels in effect too.
    const NEEDS: Needs = Needs::Nothing;
    const GRACE: Duration = Duration::from_secs(15);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let input = self.input.read(member);
        if !are_reported(member) {
            self.reporter = Reporter::new(input.declarations);
            return Ok(());
        }

        self.settled.take_if(|(last, _)| !last.is_same(&input));
        if self.settled.is_none() {
            channels::publish(&self.admin);
            self.report(member, input).await?;
        }

        let differences = self.settled.as_ref().and_then(|(_, text)| text.clone());
        self.difference.set(member.local_checks(), differences);
        Ok(())
    }

    async fn woken(&mut self, member: &MemberHandle) {
        // A reload publishes all kinds of sections.
        tokio::select! {
            () = duty::changed(&mut self.admin.process.applications) => {}
            () = duty::changed(&mut self.ca_changes) => {}
            () = member.ready(), if !member.is_ready() => {}
        }
    }
}
