//! Health checks for what this host has to report: earlier files in its data directory, and names that it cannot resolve.

use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{MemberHandle, data_loss};
use kvorum_telemetry::Condition;
use kvorum_trust::replacement;

use crate::config::HostSettings;

const DATA_LOSS: Condition =
    Condition::new(CheckName::DataLoss, CheckSeverity::Warning, "Data loss");
const REPLACED: Condition = Condition::new(
    CheckName::MemberRebuilt,
    CheckSeverity::Advice,
    "Corrupt member replaced",
);
const KEPT_FILES: Condition = Condition::new(
    CheckName::KeptFiles,
    CheckSeverity::Advice,
    "Earlier files kept",
);
const UNRESOLVED_NAMES: Condition = Condition::new(
    CheckName::NameResolution,
    CheckSeverity::Warning,
    "Name resolution failing",
);

pub(crate) struct HostNotices(pub(crate) HostSettings);

impl Duty for HostNotices {
    const NAME: &'static str = "check the data directory";
    const INTERVAL: Duration = Duration::from_secs(2);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let checks = member.local_checks();
        let data_dir = &self.0.data_dir;

        checks.set(DATA_LOSS, data_loss::report(data_dir));
        checks.set(
            REPLACED,
            replacement::notice(data_dir, self.0.declaration()),
        );
        checks.set(KEPT_FILES, data_loss::kept_files_notice(data_dir));
        checks.set(UNRESOLVED_NAMES, describe_unresolved_names(member));
        Ok(())
    }
}

fn describe_unresolved_names(handle: &MemberHandle) -> Option<String> {
    let errors = handle.transport().unresolved_names();
    (!errors.is_empty()).then(|| {
        format!(
            "{} {}. Check the name server and /etc/hosts on its host.",
            handle.identity().name,
            errors.join("; ")
        )
    })
}
