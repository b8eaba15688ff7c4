//! What `restore`, `import`, `copy` and `rename` share: the preview, the confirmation, and following the writes.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use kvorum_admin_api::changes::{KeyDiff, ValuePreview};
use kvorum_admin_api::plan::{
    ApplyPlanRequest, KeyPlan, Obstacle, PlanAction, PlanRequest, PlannedKey,
};
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, endpoints, format};

use crate::backup::POLL_INTERVAL;
use crate::client::AdminClient;
use crate::output::escape::{escape_for_terminal, escape_key};
use crate::output::progress::{Progress, Unit};
use crate::output::report::{JsonFlag, table};

/// Number of characters of a value that a preview shows, and of those before the first difference.
const VALUE_CHARS_MAX: usize = 18;
const CONTEXT_CHARS: usize = 11;

#[derive(Debug, Args)]
pub(super) struct PlanArgs {
    /// Leave this key of the preview out; may be repeated
    #[arg(long, value_name = "KEY")]
    exclude: Vec<OsString>,
    /// Only show what would change
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    pub(super) json: JsonFlag,
}

/// Plan that the user has seen.
pub(super) struct Preview {
    pub(super) plan: KeyPlan,
    pub(super) excluded: Vec<ByteString>,
    /// Number of keys to write.
    pub(super) total: u64,
}

impl PlanArgs {
    /// Returns the keys that the user has left out.
    pub(super) fn excluded(&self) -> Vec<ByteString> {
        self.exclude.iter().map(named).collect()
    }

    /// Returns `true` without a terminal, unless a flag refers to the preview. The preview has values, which a script
    /// must not write to its log unasked.
    pub(super) fn is_plain_script(&self) -> bool {
        !self.dry_run && self.exclude.is_empty() && !io::stdout().is_terminal()
    }

    /// Leaves out keys, and prints the plan unless the output is JSON. `included` are written although they change
    /// constantly.
    pub(super) fn preview(&self, plan: KeyPlan, included: &[OsString]) -> Result<Preview> {
        self.preview_with(plan, included, describe)
    }

    /// Like [`Self::preview`], with a function that formats the plan and the keys that are left out.
    pub(super) fn preview_with(
        &self,
        plan: KeyPlan,
        included: &[OsString],
        describe: impl FnOnce(&KeyPlan, &[ByteString]) -> Result<String>,
    ) -> Result<Preview> {
        let mut excluded = self.excluded();
        let included: Vec<_> = included.iter().map(named).collect();

        let mut denied = None;
        for key in &plan.keys {
            let name = &key.diff.key;
            match key.obstacle {
                _ if excluded.contains(name) => {}
                Some(Obstacle::ChangesConstantly) if !included.contains(name) => {
                    excluded.push(name.clone())
                }
                Some(Obstacle::PermissionDenied) => denied = Some(escape_key(&name.bytes())),
                _ => {}
            }
        }

        // A mistyped name would not protect the key that was meant.
        let is_listed = |name: &&ByteString| plan.keys.iter().any(|key| key.diff.key == **name);
        if let Some(unknown) = excluded.iter().find(|name| !is_listed(name)) {
            let key = escape_key(&unknown.bytes());
            eprintln!("warning: --exclude {key} is not among the listed keys; it takes a full key");
        }

        if !self.json.is_set {
            crate::print(&describe(&plan, &excluded)?);
        }
        if let Some(key) = denied.filter(|_| !self.dry_run) {
            bail!("nothing was written: you may not write {key}\nLeave it out with --exclude.");
        }
        Ok(Preview {
            total: plan.select(&excluded).keys,
            plan,
            excluded,
        })
    }

    /// Fails unless the user confirms. `verb` completes "nothing was".
    pub(super) fn confirm(&self, question: &str, verb: &str) -> Result<()> {
        // With --json, the user has seen no preview to confirm.
        ensure!(
            self.yes || (!self.json.is_set && crate::confirm(question)?),
            "nothing was {verb}\nTo continue without confirmation, add --yes."
        );
        Ok(())
    }
}

fn named(key: &OsString) -> ByteString {
    ByteString::new(key.as_bytes())
}

fn describe(plan: &KeyPlan, excluded: &[ByteString]) -> Result<String> {
    let mut text = String::new();
    if !plan.keys.is_empty() {
        let rows = plan
            .keys
            .iter()
            .map(|key| row(key, excluded.contains(&key.diff.key)));
        text += &table(["ACTION", "KEY", "DIFFERENCE"], rows);
    }
    text += &describe_unlisted(plan);

    let selection = plan.select(excluded);
    let counts = [
        format::plural(selection.keys, "key", "keys") + " to write",
        plan.describe_untouched(),
    ];
    writeln!(text, "{}.", counts.join(", ").trim_end_matches(", "))?;
    if selection.keys > 0 {
        writeln!(text, "{}", selection.describe())?;
    }
    if plan.has_kubernetes {
        writeln!(
            text,
            "Kubernetes manages some of these keys. Writing them bypasses its validation."
        )?;
    }
    Ok(text)
}

/// Returns a line that counts the keys that a plan does not list, if there are any.
pub(super) fn describe_unlisted(plan: &KeyPlan) -> String {
    match plan.differing() - plan.keys.len() as u64 {
        0 => String::new(),
        keys => format!("and {}\n", format::plural(keys, "more key", "more keys")),
    }
}

fn row(key: &PlannedKey, is_excluded: bool) -> [String; 3] {
    let action = match key.action {
        _ if is_excluded => "Keep",
        PlanAction::Create => "Create",
        PlanAction::Overwrite => "Overwrite",
        PlanAction::Delete => "Delete",
        PlanAction::Keep => "Keep",
    };
    let difference = match key.obstacle {
        Some(obstacle) if is_excluded || obstacle == Obstacle::PermissionDenied => {
            format!("({})", obstacle.label())
        }
        _ => difference(&key.diff),
    };
    [
        action.to_owned(),
        escape_key(&key.diff.key.bytes()),
        difference,
    ]
}

/// Shows the values around their first difference.
fn difference(diff: &KeyDiff) -> String {
    if diff.is_masked {
        return "(masked)".to_owned();
    }
    if let Some(decoded) = &diff.decoded {
        return decoded.clone();
    }

    let chars = |value: &ValuePreview| escape_key(&value.start.bytes()).chars().collect();
    let values: Vec<Vec<char>> = diff.before.iter().chain(&diff.after).map(chars).collect();
    let (start, width) = match &values[..] {
        [before, after] if before.len().max(after.len()) > VALUE_CHARS_MAX => {
            let common = before.iter().zip(after).take_while(|(a, b)| a == b).count();
            (common.saturating_sub(CONTEXT_CHARS), VALUE_CHARS_MAX)
        }
        _ => (0, 2 * VALUE_CHARS_MAX),
    };

    let excerpt = |value: &Vec<char>| {
        let ellipsis = |is_cut: bool| is_cut.then_some('…');
        let shown = value.iter().copied().skip(start).take(width);
        let end = ellipsis(value.len() > start + width);
        ellipsis(start > 0)
            .into_iter()
            .chain(shown)
            .chain(end)
            .collect::<String>()
    };
    values.iter().map(excerpt).collect::<Vec<_>>().join(" -> ")
}

impl Preview {
    /// Returns the number of existing keys that get another value.
    pub(super) fn overwritten(&self) -> u64 {
        let is_spared = |key: &&PlannedKey| {
            key.action == PlanAction::Overwrite && self.excluded.contains(&key.diff.key)
        };
        self.plan.overwrite - self.plan.keys.iter().filter(is_spared).count() as u64
    }

    /// Applies the plan that `request` returned, and waits until the member has written all of it.
    pub(super) fn apply(&self, client: &AdminClient, request: PlanRequest) -> Result<BulkChange> {
        let request = ApplyPlanRequest {
            plan: request,
            expected_revision: self.plan.expected_revision,
            exclude: self.excluded.clone(),
        };
        let mut change = client
            .call(endpoints::ApplyPlan, &request)?
            .context("the member reports no operation")?;

        let mut progress = Progress::new();
        while change.state == BulkChangeState::Running {
            show_progress(&mut progress, &change, self.total);
            std::thread::sleep(POLL_INTERVAL);

            let latest = client.get(endpoints::GetBulkChange)?;
            let latest = latest.filter(|latest| latest.number == change.number);
            change = latest.context("the operation has ended; the audit log has its result")?;
        }

        check_ended(&change)?;
        let keys: Vec<String> = change
            .keys
            .iter()
            .map(|key| escape_key(&key.bytes()))
            .collect();
        ensure!(
            change.skipped == 0,
            "{}; skipped {} that changed after the preview:\n  {}",
            counts(&change),
            format::plural(change.skipped, "key", "keys"),
            keys.join("\n  ")
        );
        Ok(change)
    }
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
    if change.written() == 0 {
        bail!("{problem}");
    }
    bail!("{problem} ({})", counts(change))
}

/// Formats the numbers of written keys.
pub(super) fn counts(change: &BulkChange) -> String {
    let [created, replaced, deleted] =
        [change.created, change.replaced, change.deleted].map(format::count);
    match change.deleted {
        0 => format!("{created} created, {replaced} overwritten"),
        _ => format!("{created} created, {replaced} overwritten, {deleted} deleted"),
    }
}
