//! The connection test of `kvorum backup test` and `kvorum backup setup`.

use anyhow::{Result, ensure};
use kvorum_admin_api::backups::{BackupTestRequest, BackupTestResult};
use kvorum_admin_api::endpoints;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::BACKUP_TARGET;

use crate::client::AdminClient;
use crate::output::escape::escape_for_terminal;
use crate::output::progress::Progress;
use crate::output::report::JsonFlag;

/// One rule suits every bucket, and reading a bucket's rules would take a permission that backups do not need.
const LIFECYCLE_ADVICE: &str = "\
note: give the bucket a lifecycle rule with these actions, or it keeps and bills data that is gone:
  AbortIncompleteMultipartUpload   for uploads that kvorum could not abort
  NoncurrentVersionExpiration      for expired backups, if it is versioned, as with Object Lock or on Backblaze B2
  ExpiredObjectDeleteMarker        for their delete markers
Do not let the rule expire current versions. The manual's page \"Back up to S3\" has an example.
";

/// Returns what the administrator must still configure in a target.
pub(super) fn advice(target: &str) -> &'static str {
    if target.starts_with("s3://") {
        LIFECYCLE_ADVICE
    } else {
        ""
    }
}

/// Runs `kvorum backup test`.
pub(super) fn run(client: &AdminClient, json: JsonFlag) -> Result<String> {
    let results = request(client, SettingChanges::default())?;
    let text = describe(&results);

    let has_passed = results.iter().all(|result| result.error.is_none());
    let output = json.render(&results, |_| format!("{text}\n"))?;
    if json.is_set && !has_passed {
        crate::print_advice(&output);
    }
    ensure!(has_passed, "the connection test failed\n{text}");

    let overview = client.get(endpoints::GetBackupOverview)?;
    let target = overview.setting(BACKUP_TARGET).filter(|_| !json.is_set);
    Ok(output + target.map_or("", |target| advice(&target.value)))
}

/// Fails unless backups can be saved with these changes. Only warns of a member that is down, or that cannot delete.
pub(super) fn check(client: &AdminClient, changes: SettingChanges, outcome: &str) -> Result<()> {
    let mut failures = request(client, changes)?;
    failures.retain(|result| result.error.is_some());
    let (warnings, errors): (Vec<_>, Vec<_>) = failures
        .into_iter()
        .partition(|result| result.is_unreachable || result.is_deletion_error);

    ensure!(
        errors.is_empty(),
        "the connection test failed; {outcome}\n{}",
        describe(&errors)
    );
    for line in describe(&warnings).lines() {
        eprintln!("warning: {line}");
    }
    Ok(())
}

fn request(client: &AdminClient, changes: SettingChanges) -> Result<Vec<BackupTestResult>> {
    let _progress = Progress::of("testing the backup target");
    let results = client.call(endpoints::TestBackupTarget, &BackupTestRequest { changes })?;

    ensure!(
        !results.is_empty(),
        "no member can take backups: check backup-member"
    );
    Ok(results)
}

/// Returns one line for each member.
fn describe(results: &[BackupTestResult]) -> String {
    let line = |result: &BackupTestResult| {
        let step = if result.is_deletion_error {
            "failed to delete the test file: "
        } else {
            ""
        };
        let outcome = result.error.as_deref().unwrap_or("ok");
        escape_for_terminal(&format!("{}: {step}{outcome}", result.member))
    };
    Vec::from_iter(results.iter().map(line)).join("\n")
}
