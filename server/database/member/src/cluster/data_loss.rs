//! Reports of lost writes. A report is a file in the data directory, so that it stays until an administrator has read it.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::formation::SuspectedLoss;
use kvorum_core::start_decision::Declaration;
use kvorum_pki::secret_files::DOMAIN;
use kvorum_storage::data_dir::{IDENTITY, LOG, Marker, PKI, REPLACED, STATE, kept_directories};
use kvorum_telemetry::Condition;
use kvorum_types::shell_quote;

use crate::handle::MemberHandle;
use crate::options::MemberOptions;

/// Holds while this member may have lost log entries, and waits for its peers.
pub const LOG_DAMAGED: Condition =
    Condition::new(CheckName::DataLoss, CheckSeverity::Warning, "Log damaged");

/// Returns the entries that a member's next start needs, and that its data directory has. A state file counts only if it is
/// the one that the member has open. Blocks on the disk.
#[must_use]
pub fn intact_files(member: &MemberHandle) -> BTreeSet<&'static str> {
    let data_dir = &member.options().data_dir;
    // Only a definite answer of the file system counts as a loss.
    let is_intact = |name: &&str| match fs::read_dir(data_dir.join(name)) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        Err(_) => *name != STATE || !member.shared.store.file().is_replaced(),
    };
    [IDENTITY, LOG, PKI, STATE]
        .into_iter()
        .filter(is_intact)
        .collect()
}

/// Returns this member's report about writes that may have been lost, if it has one.
#[must_use]
pub fn report(data_dir: &Path) -> Option<String> {
    let path = data_dir.join(Marker::DataLoss.name());
    let text = Marker::DataLoss.describe(data_dir)?;
    Some(format!(
        "{} To dismiss this, remove {}.",
        text.trim(),
        path.display()
    ))
}

/// Reports that no voter has the entries up to `index`, which this member had synced.
pub(crate) fn report_lost_entries(data_dir: &Path, index: u64) {
    let report = format!(
        "The log of this member was corrupt, and no other voter has its entries up to {index}. Acknowledged writes \
         may be lost. The corrupt segments are in {}.",
        data_dir.join(LOG).display()
    );
    save(data_dir, &report);
}

/// Reports that the end of a single member's log was destroyed, and nothing shows what it held.
pub(crate) fn report_unknown_end(data_dir: &Path) {
    let report = "The end of this member's log was corrupt or missing. Unless the member was stopped cleanly, the writes \
                  of its last seconds may be lost. Check the disk.";
    save(data_dir, report);
}

/// Reports that this member gives up a state that differs from the majority's, which need not be the wrong one.
pub(crate) fn report_divergence(options: &MemberOptions) {
    let report = format!(
        "This member's data differed from that of the majority, and is replaced with theirs. If the other members were \
         reverted to a snapshot, acknowledged writes are lost, and their only copy is in {}.",
        options.data_dir.join(REPLACED).display()
    );
    save(&options.data_dir, &report);
}

/// Reports that this member has committed entries that its cluster lacks. Call it before fencing the member.
///
/// Only a declared host needs the report, because it replaces fenced files by itself. Elsewhere, an administrator reads the
/// reason of the fence, and may decide to keep this history.
pub(crate) fn report_other_history(options: &MemberOptions) {
    if options.declaration() == Declaration::Listed {
        let report = "This member has acknowledged writes that its cluster lacks, as happens after members were \
                      reverted to a snapshot.";
        save(&options.data_dir, report);
    }
}

/// Reports that the files in `kept` may hold writes of this site's clients that the cluster lacks.
pub fn report_kept_writes(data_dir: &Path, kept: &Path, loss: SuspectedLoss) {
    let kept = kept.display().to_string();
    let report = match loss {
        SuspectedLoss::OtherCa => format!(
            "This host had the data of a cluster with another CA, and has moved it to {kept}. Hosts that boot without \
             their volumes can create a new, empty cluster. If that has happened, the moved data is this site's real \
             data. To get it back, stop kvorum on all hosts, mount all volumes, run `kvorum recover reinstate {}` \
             here and likewise on each host that reports this, and then start them. If the data is another site's or \
             obsolete, nothing is lost.",
            shell_quote(&kept)
        ),
        SuspectedLoss::OtherHistory => format!(
            "This host had other data than the cluster that it has joined, as after a restore, a recovery or a reverted \
             disk. Writes that it had acknowledged may exist only in {kept}."
        ),
        SuspectedLoss::LongerLog => format!(
            "This host had a longer log than the cluster that it has joined again, and no other voter has its entries. If the \
             other members were reverted to a snapshot, acknowledged writes exist only in {kept}."
        ),
    };
    save(data_dir, &report);
}

/// Returns a notice for as long as files of an earlier member are kept for an administrator.
#[must_use]
pub fn kept_files_notice(data_dir: &Path) -> Option<String> {
    let domain = |dir: &Path| fs::read(dir.join(PKI).join(DOMAIN)).ok();
    let own = domain(data_dir);

    let describe = |kept: PathBuf| match domain(&kept) {
        Some(other) if own.as_ref().is_some_and(|own| *own != other) => format!(
            "{} holds the data and the CA keys of another site, or of another cluster that this site has had. Whoever has \
             this disk is an administrator there. Once you are sure that no one needs the data, remove the directory. If the \
             disk was out of your control, lock out its member with `kvorum member remove --compromised` on a host of that site.",
            kept.display()
        ),
        _ => format!(
            "The files of this host's earlier member may hold writes that the cluster lacks, so they are kept. Once you \
             no longer need them, remove {}.",
            kept.display()
        ),
    };
    let notices: Vec<_> = kept_directories(data_dir)
        .into_iter()
        .map(describe)
        .collect();
    (!notices.is_empty()).then(|| notices.join(" "))
}

fn save(data_dir: &Path, report: &str) {
    tracing::error!(report, "log entries may be lost");
    if let Err(error) = Marker::DataLoss.set(data_dir, report) {
        tracing::error!(%error, "failed to save the data loss report");
    }
}

/// Returns the command that continues with what is left in a data directory.
pub(crate) fn accept_command(data_dir: &Path) -> String {
    let dir = data_dir.display().to_string();
    format!(
        "kvorum recover force-single --sole-survivor --data-dir {}",
        shell_quote(&dir)
    )
}

/// Explains why a member that may have lost entries does not vote.
pub(crate) fn waiting_notice(data_dir: &Path) -> String {
    format!(
        "The end of this member's log is damaged, so it may have lost acknowledged writes. To protect them, it votes \
         only for a leader that is certain to have them. Start the other voters. If one is permanently lost and no \
         leader is elected, stop all members and run `{}` on the one with the most recent log.",
        accept_command(data_dir)
    )
}
