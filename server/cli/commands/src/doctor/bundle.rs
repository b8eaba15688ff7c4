//! `kvorum doctor --bundle`: the member's support bundle with the findings of this command. It works without a running member.

use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use kvorum_admin::support_bundle::{OMITTED, SupportBundle, settings_file};
use kvorum_admin_api::queries::LogQuery;
use kvorum_admin_api::{LogLevel, endpoints};
use kvorum_daemon::config::HostSettings;
use kvorum_host::durable;
use kvorum_pki::safe_path;

use super::finding::{Finding, Outcome};
use crate::client::AdminClient;

/// Host checks with safe details. The others quote health checks, backup targets or the journal.
const SAFE_FINDINGS: [&str; 4] = ["disk", "encryption", "clock", "ports"];

/// Writes the archive to a new file. Returns the names of the files that a running member would have provided.
pub(super) fn write(
    path: &Path,
    settings: &HostSettings,
    findings: String,
) -> Result<Vec<&'static str>> {
    let client = AdminClient::local(&settings.data_dir);
    let status = client.get(endpoints::GetStatus).ok();
    let all_lines = LogQuery {
        level: LogLevel::Debug,
        ..LogQuery::default()
    };

    // Do not wait again for a member that has not responded.
    let responding = status.as_ref().map(|_| &client);
    let bundle = SupportBundle {
        data_dir: settings.data_dir.clone(),
        extra_files: vec![
            ("findings.txt", findings),
            ("local-settings.json", settings_file(&settings.effective())),
        ],
        settings: responding.and_then(|client| client.get(endpoints::ListSettings).ok()),
        log: responding.and_then(|client| client.call(endpoints::ListLogLines, &all_lines).ok()),
        status,
    };
    let (archive, missing) = bundle.archive()?;

    let mut file = safe_path::create_new(path)
        .with_context(|| format!("failed to create {}", path.display()))?;
    let written = file
        .write_all(&archive)
        .and_then(|()| durable::sync_output(&file, path));
    if let Err(error) = written {
        let _ = safe_path::remove_file(path);
        return Err(error).with_context(|| format!("failed to write {}", path.display()));
    }
    Ok(missing)
}

/// Formats a finding of the host checks, without details that could be secret.
pub(super) fn filter_finding(finding: &Finding) -> String {
    if SAFE_FINDINGS.contains(&finding.subject.as_str()) {
        return finding.to_string();
    }

    let label = Outcome::of(&finding.verdict).label();
    format!("{label} {}: {OMITTED}", finding.subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_findings_are_omitted() {
        let health = Finding {
            subject: "notifications".to_owned(),
            verdict: Err(anyhow::anyhow!("https://hooks.example/canary")),
        };
        assert_eq!(filter_finding(&health), "FAIL notifications: <omitted>");
    }
}
