//! What `rollback`, `import`, `copy` and `rename` share: the preview, the confirmation, and following the writes.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use kvorum_admin_api::changes::RevisionRange;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::plan::{ApplyPlanRequest, KeyPlan, PlanAction, PlanRequest, PlannedKey};
use kvorum_admin_api::queries::BulkChangeQuery;
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, endpoints, format};

use crate::backup::POLL_INTERVAL;
use crate::client::{AdminClient, ConnectionFlags};
use crate::output::escape::{escape_for_terminal, shell_key};
use crate::output::progress::{Progress, Unit};
use crate::output::report::{JsonFlag, table};

#[derive(Debug, Args)]
pub(super) struct PlanArgs {
    /// Leave out this key, or this folder if it ends with a slash; may be repeated
    #[arg(long, value_name = "KEY")]
    exclude: Vec<OsString>,
    /// Only show what would change
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) json: JsonFlag,
}

impl PlanArgs {
    /// Returns the keys that the user has left out.
    pub(super) fn excluded(&self) -> Vec<ByteString> {
        self.exclude
            .iter()
            .map(|key| ByteString::new(key.as_bytes()))
            .collect()
    }

    /// Returns `true` without a terminal, unless a flag refers to the preview. The preview has values, which a script
    /// must not write to its log unasked.
    pub(super) fn is_plain_script(&self) -> bool {
        !self.dry_run && self.exclude.is_empty() && !io::stdout().is_terminal()
    }

    /// Prints a plan unless the output is JSON.
    pub(super) fn preview(&self, plan: &KeyPlan) -> Result<()> {
        self.show(plan, &plan.keys)
    }

    /// Like [`Self::preview`], without the table of the keys.
    pub(super) fn summarize(&self, plan: &KeyPlan) -> Result<()> {
        self.show(plan, &[])
    }

    fn show(&self, plan: &KeyPlan, listed: &[PlannedKey]) -> Result<()> {
        if !self.json.is_set {
            crate::print(&describe(plan, listed)?);
        }

        if let Some(key) = plan.denied().next() {
            let key = escaped(&key.bytes());
            ensure!(
                self.dry_run,
                "nothing was written: you may not write {key}\nLeave it out with --exclude."
            );
            eprintln!("note: these credentials may not write {key}, so they could not apply this");
        }
        Ok(())
    }

    /// Fails unless the user confirms. `verb` completes "nothing was".
    pub(super) fn confirm(&self, question: &str, verb: &str) -> Result<()> {
        ensure!(
            self.yes || crate::confirm(question)?,
            "nothing was {verb}\nTo continue without confirmation, add --yes."
        );
        Ok(())
    }
}

/// Formats the counts of a plan, the `listed` keys, and what else to know before confirming.
fn describe(plan: &KeyPlan, listed: &[PlannedKey]) -> Result<String> {
    let selection = plan.select(&[]);
    let mut text = format::plural(selection.keys, "key", "keys") + " to write";
    let actions = Vec::from_iter(selection.counts().map(|(_, count)| count));
    if !actions.is_empty() {
        write!(text, " ({})", actions.join(", "))?;
    }
    let kept = (plan.keep > 0).then(|| format::count(plan.keep) + " with another value");
    let untouched = Some(plan.describe_untouched()).filter(|text| !text.is_empty());
    for count in kept.into_iter().chain(untouched) {
        write!(text, ", {count}")?;
    }
    text += ".\n";

    if !listed.is_empty() {
        text += &table(["ACTION", "KEY", "DIFFERENCE"], listed.iter().map(row));
        text += &describe_unlisted(plan);
    }
    for note in &plan.notes {
        writeln!(text, "{}", escape_for_terminal(note))?;
    }
    if selection.keys > 0 {
        writeln!(text, "{}", selection.describe())?;
    }
    if plan.has_kubernetes {
        writeln!(
            text,
            "Kubernetes manages some of these keys. Writing them bypasses its validation."
        )?;
    }
    if !plan.cluster_name.is_empty() {
        writeln!(text, "Cluster: {}", escape_for_terminal(&plan.cluster_name))?;
    }
    Ok(text)
}

/// Returns a line that counts the keys that a plan does not list, if there are any.
fn describe_unlisted(plan: &KeyPlan) -> String {
    match plan.differing() - plan.keys.len() as u64 {
        0 => String::new(),
        keys => format!("and {}\n", format::plural(keys, "more key", "more keys")),
    }
}

fn row(key: &PlannedKey) -> [String; 3] {
    let action = match key.action {
        PlanAction::Create => "Create",
        PlanAction::Overwrite => "Overwrite",
        PlanAction::Delete => "Delete",
        PlanAction::Keep => "Keep",
    };
    [
        action.to_owned(),
        escaped(&key.diff.key.bytes()),
        key.diff.describe("->"),
    ]
}

/// Returns the number of keys that a plan writes.
pub(super) fn total(plan: &KeyPlan) -> u64 {
    plan.select(&[]).keys
}

/// Returns what a request would change, and warns of what it leaves out.
pub(super) fn request_plan(client: &AdminClient, request: &PlanRequest) -> Result<KeyPlan> {
    let plan = client.call(endpoints::PlanKeys, request)?;
    warn_of_omissions(&plan);
    Ok(plan)
}

/// Names the keys that a plan leaves out by itself, and the exclusions that have no effect.
pub(super) fn warn_of_omissions(plan: &KeyPlan) {
    for omission in plan.describe_omissions() {
        eprintln!("warning: {omission}");
    }
}

/// Returns the command that undoes an operation on the keys with `prefix`; empty if it has written nothing.
///
/// The command lists the revisions of the operation's own transactions. It therefore touches no excluded key, and
/// nothing that other clients or other operations have written, even under the same user.
pub(super) fn undo_advice(flags: &ConnectionFlags, prefix: &[u8], change: &BulkChange) -> String {
    if change.written_revisions.is_empty() {
        return String::new();
    }

    let command = flags.command(&format!(
        "keys rollback --prefix {} --undo {}",
        shell_key(prefix),
        RevisionRange::format_list(&change.written_revisions)
    ));
    format!("To roll this back:\n  {command}\n")
}

/// Applies the plan that `request` returned, and waits until the member has written all of it.
pub(super) fn apply(
    client: &AdminClient,
    request: PlanRequest,
    plan: &KeyPlan,
) -> Result<BulkChange> {
    let request = ApplyPlanRequest {
        plan: request,
        expected_revision: plan.expected_revision,
        exclude: Vec::new(),
    };
    let change = client
        .call(endpoints::ApplyPlan, &request)?
        .context("the member reports no operation")?;
    follow(client, change, total(plan))
}

/// Waits until an operation that writes `total` keys has ended, and fails unless it is complete.
pub(super) fn follow(
    client: &AdminClient,
    mut change: BulkChange,
    total: u64,
) -> Result<BulkChange> {
    let mut progress = Progress::new();
    let started = Instant::now();
    while change.state == BulkChangeState::Running {
        show_progress(&mut progress, &change, total);
        pause(started);
        let number = Some(change.number);
        change = client
            .call(endpoints::GetBulkChange, &BulkChangeQuery { number })?
            .context("the operation has ended; the audit log has its result")?;
    }

    check_ended(&change)?;
    Ok(change)
}

/// Waits before the next poll of an operation, so briefly that this adds at most a tenth to its duration.
pub(super) fn pause(started: Instant) {
    std::thread::sleep((started.elapsed() / 10).clamp(Duration::from_millis(2), POLL_INTERVAL));
}

/// Fails if an import has skipped more keys than the `leased` ones of its preview, because others have a lease by now.
pub(super) fn check_skipped(change: &BulkChange, leased: u64) -> Result<()> {
    let keys: Vec<String> = change
        .keys
        .iter()
        .map(|key| escaped(&key.bytes()))
        .collect();
    ensure!(
        change.skipped <= leased,
        "{}; skipped {} that changed after the preview:\n  {}",
        counts(change),
        format::plural(change.skipped - leased, "key", "keys"),
        keys.join("\n  ")
    );
    Ok(())
}

/// Formats the flags that leave these keys out, each after a space.
pub(super) fn exclude_flags(keys: &[ByteString]) -> String {
    let flags = keys
        .iter()
        .map(|key| format!(" --exclude={}", shell_key(&key.bytes())));
    flags.collect::<Vec<_>>().concat()
}

/// Shows on a terminal how many of `total` keys an operation has written.
pub(super) fn show_progress(progress: &mut Progress, change: &BulkChange, total: u64) {
    progress.count("writing keys", Unit::Items, change.written(), Some(total));
}

/// Fails if an operation failed or was stopped.
pub(super) fn check_ended(change: &BulkChange) -> Result<()> {
    let problem = match change.state {
        BulkChangeState::Done => return Ok(()),
        BulkChangeState::Failed => escape_for_terminal(&change.error),
        BulkChangeState::Running | BulkChangeState::Stopped => {
            "the operation was stopped".to_owned()
        }
    };

    let written = match change.written() {
        0 => String::new(),
        _ => format!(" ({})", counts(change)),
    };
    if change.conflicts.is_empty() {
        bail!("{problem}{written}");
    }
    bail!(
        "{problem}{written}\nIf another client keeps writing them, leave them out with{}",
        exclude_flags(&change.conflicts)
    )
}

/// Formats the numbers of written keys.
pub(super) fn counts(change: &BulkChange) -> String {
    if let Some(renamed) = change.describe_renamed() {
        return renamed;
    }

    let [created, replaced, deleted] =
        [change.created, change.replaced, change.deleted].map(format::count);
    match change.deleted {
        0 => format!("{created} created, {replaced} overwritten"),
        _ => format!("{created} created, {replaced} overwritten, {deleted} deleted"),
    }
}
