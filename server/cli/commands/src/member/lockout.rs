//! `kvorum member remove --compromised`: shows all that has access, and locks out whatever is not confirmed.

use std::fmt::Write as _;

use anyhow::{Result, bail};
use clap::Args;
use kvorum_admin_api::lockout::{AccessGroup, LockoutReport, LockoutReview, REVIEW_DAYS};
use kvorum_admin_api::queries::ReviewQuery;
use kvorum_admin_api::{CertificateSummary, Empty, endpoints, format};
use kvorum_types::Timestamp;

use crate::client::{AdminClient, ca_status};
use crate::output::escape::escape_for_terminal;
use crate::output::time::parse_past;
use crate::{advice, confirm, print, print_advice};

pub(super) const HELP: &str = "\
With --compromised, the command first shows the members, the administrators, the backup settings and
all recent changes. Only what you confirm keeps its access. It then removes the member, replaces the
CA and the cluster key, and ends all sessions and tokens. Applications on other hosts keep working,
unless the review rejects their managed key: their member then replaces it, and they need a restart.
Keys that were generated on the stolen host are locked out unless you --keep them. The review names
the applications that then need new files.";

#[derive(Debug, Args)]
#[command(next_help_heading = "Stolen host")]
pub(crate) struct LockoutArgs {
    /// Lock out a stolen or breached host: also replace all keys that it had. This also works for a member that was
    /// already removed
    #[arg(long)]
    pub(super) compromised: bool,
    /// Start of the changes to review: a duration before now, such as 12h, or an RFC 3339 time [default: 30d]
    #[arg(long, value_name = "TIME", requires = "compromised", value_parser = parse_past)]
    since: Option<Timestamp>,
    /// Also lock out this item of the review, such as user/mallory; may be repeated
    #[arg(long, value_name = "ITEM", requires = "compromised")]
    reject: Vec<String>,
    /// Do not lock out this key, although it was generated on the stolen host. Unless it was deleted there before the
    /// theft, the thief can use it until you revoke it
    #[arg(long, value_name = "ITEM", requires = "compromised")]
    keep: Vec<String>,
    /// Confirm without a prompt, using the code that an earlier run printed with its review
    #[arg(long, value_name = "CODE", requires = "compromised")]
    confirm: Option<String>,
    /// Confirm that you have done the tasks that the lockout listed. Its health check then clears, once no key from the
    /// stolen host has access
    #[arg(long, requires = "compromised", conflicts_with_all = ["since", "reject", "keep", "confirm"])]
    done: bool,
}

impl LockoutArgs {
    pub(super) fn run(&self, client: &AdminClient, member: &str) -> Result<String> {
        if self.done {
            let Empty {} = client.call(endpoints::DismissLockout, &Empty {})?;
            return Ok("The tasks after the lockout are marked as done.\n".to_owned());
        }

        let since = self
            .since
            .map_or_else(|| parse_past(&format!("{REVIEW_DAYS}d")), Ok)?;
        let query = ReviewQuery {
            member: member.to_owned(),
            since_unix_ms: since.unix_ms(),
        };
        let review = client.call(endpoints::ReviewLockout, &query)?;
        let rejected = self.rejected(&review, &ca_status(client)?.certificates)?;

        if self.confirm.as_ref() != Some(&review.code) {
            let cluster = client.get(endpoints::GetOverview)?.identity.cluster_name;
            print_advice(&describe_review(&review, &rejected)?);
            print(&format!("Cluster: {}\n", escape_for_terminal(&cluster)));
            if self.confirm.is_some() || !confirm("Keep what is listed, and replace all keys?")? {
                let changed = if self.confirm.is_some() {
                    "the cluster has changed since that review; "
                } else {
                    ""
                };
                bail!(
                    "{changed}nothing was changed\nAdd --reject ITEM for each item that you do not recognize, and \
                     repeat this command with --confirm {}",
                    review.code
                );
            }
        }

        let report = client.call(endpoints::LockOut, &review.confirm(&rejected))?;
        let text = describe_report(&review, &rejected, &report)?;
        let done = format!("member remove {} --compromised --done", review.member_id);
        Ok(format!(
            "{text}`kvorum status` warns until you run: {}\n",
            advice::command(&done)
        ))
    }

    /// Returns the IDs of the items that lose their access.
    fn rejected(
        &self,
        review: &LockoutReview,
        listed: &[CertificateSummary],
    ) -> Result<Vec<String>> {
        // The review names a key by its first certificate, and `cert list` by its latest.
        let item_id = |id: &String| {
            let serial = id.strip_prefix("certificate/").unwrap_or_default();
            let key = listed.iter().find(|listed| listed.has_serial(serial));
            let first = key.and_then(|key| key.earlier_serials.first());
            first.map_or_else(|| id.clone(), |first| format!("certificate/{first}"))
        };
        let [reject, keep] =
            [&self.reject, &self.keep].map(|ids| Vec::from_iter(ids.iter().map(item_id)));

        let is_unknown = |id: &&String| review.items.iter().all(|item| item.id != **id);
        if let Some(unknown) = reject.iter().find(is_unknown) {
            bail!("--reject: the review has no item {unknown:?}; nothing was changed");
        }

        let by_default: Vec<_> = review.rejected_by_default().collect();
        if let Some(other) = keep.iter().find(|id| !by_default.contains(id)) {
            bail!(
                "--keep: {other:?} is not a key from that host that can be kept; nothing was changed"
            );
        }

        let unkept = by_default.into_iter().filter(|id| !keep.contains(id));
        Ok(unkept.chain(&reject).cloned().collect())
    }
}

fn describe_review(review: &LockoutReview, rejected: &[String]) -> Result<String> {
    let since = format::moment(review.since_unix_ms);
    let mut text = format!("Audit log since {since}:\n");
    for event in review.events.iter().rev() {
        let time = format::moment(event.unix_ms);
        let line = format!(
            "{time}  {} {}  {} {}",
            event.user_label(),
            event.source,
            event.operation,
            event.detail
        );
        writeln!(text, "    {}", escape_for_terminal(&line))?;
    }

    for (group, heading) in AccessGroup::ALL {
        writeln!(text, "\n{heading}:")?;
        for item in review.section(group) {
            let mark = match (item.is_rejected(rejected), item.is_recent) {
                (true, _) => "REJECTED",
                (false, true) => "*",
                (false, false) => " ",
            };
            writeln!(
                text,
                "  {mark} {}",
                escape_for_terminal(&format!("{}  {}", item.id, item.detail))
            )?;
        }
        if review.section(group).next().is_none() {
            text += "    none\n";
        }
    }

    let unlisted = format::plural(review.unlisted() as u64, "older item", "older items");
    writeln!(
        text,
        "\n* Created or changed since {since}. Also kept: {unlisted}, which an earlier --since shows."
    )?;
    if let Some(new_files) = review.describe_new_files(rejected) {
        writeln!(text, "\n{}", escape_for_terminal(&new_files))?;
    }
    Ok(text)
}

fn describe_report(
    review: &LockoutReview,
    rejected: &[String],
    report: &LockoutReport,
) -> Result<String> {
    // A replacement may have the same name.
    let (name, id) = (escape_for_terminal(&review.member_name), review.member_id);
    let mut text = format!(
        "{name} (member {id}) is locked out: the CA, the cluster key and all sessions and tokens are replaced.\n"
    );
    for item in &report.withdrawn {
        writeln!(text, "  locked out: {}", escape_for_terminal(item))?;
    }

    text += "\nWhat remains for you to do:\n";
    let new_files = review.describe_new_files(rejected);
    for (number, task) in (1..).zip(new_files.iter().chain(&report.tasks)) {
        writeln!(text, "{number}. {}", escape_for_terminal(task))?;
    }
    Ok(text)
}
