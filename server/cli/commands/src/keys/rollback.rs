//! `kvorum keys rollback`: brings back keys from the history or the backups.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::str::FromStr as _;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use kvorum_admin_api::changes::{ChangeDetail, RevisionRange};
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::plan::{
    KeyPlan, KeySource, LastChange, NamespaceSource, PastState, PlanAction, PlanRequest, PlannedKey,
};
use kvorum_admin_api::queries::{ChangeQuery, RevisionQuery};
use kvorum_admin_api::{
    ByteString, ChangeAuthor, ErrorCode, KUBERNETES_PREFIX, PrefixDeletion, base64, endpoints,
    format,
};
use kvorum_settings::BACKUP_TARGET;
use serde::Serialize;

use super::plan::{PlanArgs, apply, counts, exclude_flags, request_plan, total, undo_advice};
use crate::backup::browse::{PointArgs, View};
use crate::client::{AdminClient, ClientError};
use crate::output::escape::escape_for_terminal;

const AFTER_HELP: &str = "\
With --at or --revision, reads the keys from the store's history, or from the backups if that point
has been compacted. Without either option, rolls back the latest deletion of 100 or more keys that
included KEY.

Missing keys are recreated. If a key has another value now, the command writes nothing unless
--overwrite, --prune or --missing-only says what to do with it.

With --namespace, recreates a deleted Kubernetes namespace and its missing objects as they were
before it was marked for deletion. KEY is then the API server's prefix, by default /registry/.

Shows a preview and asks for confirmation. Without a terminal, it fails unless --yes is given. A key
that changes after the preview is never overwritten, and keys with a lease are left alone. Only
--prune and --undo delete keys.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RollbackArgs {
    /// Key, or prefix with --prefix
    // The ID `key` belongs to the flag `--key`.
    #[arg(id = "name", value_name = "KEY", required_unless_present = "namespace")]
    key: Option<OsString>,
    /// Roll back all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Also replace the values of existing keys
    #[arg(long)]
    overwrite: bool,
    /// Only recreate missing keys, and keep the values of existing ones
    #[arg(long, conflicts_with_all = ["overwrite", "prune", "undo"])]
    missing_only: bool,
    /// Roll back completely: also overwrite, and delete the keys that did not exist then
    #[arg(long)]
    prune: bool,
    /// Undo the changes of these revisions, such as 12-15, and touch only their keys. An import prints its revisions, and `kvorum keys changes KEY` lists all
    #[arg(long, value_name = "REVISIONS", value_parser = RevisionRange::from_str, value_delimiter = ',', requires = "prefix")]
    #[arg(conflicts_with_all = ["at", "revision", "timeline", "prune"])]
    undo: Vec<RevisionRange>,
    /// Bring back this Kubernetes namespace with its objects, and touch nothing else
    #[arg(long, value_name = "NAME", conflicts_with_all = ["overwrite", "prune", "undo", "timeline"])]
    namespace: Option<String>,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    point: PointArgs,
}

/// Output of `kvorum keys rollback --json`.
#[derive(Serialize)]
struct RollbackReport<'a> {
    /// Revision that the keys were read from.
    revision: i64,
    created: u64,
    overwritten: u64,
    deleted: u64,
    preview: &'a KeyPlan,
}

/// Where the requested point is read from.
enum Location {
    History(i64),
    /// With the start of the error, should they lack it too.
    Backups(String),
}

impl RollbackArgs {
    pub(super) fn run(mut self) -> Result<String> {
        let client = self.point.cluster.client()?;
        self.choose_default_point(&client)?;
        ensure!(
            self.undo
                .is_sorted_by(|earlier, later| earlier.last < later.first),
            "--undo: list the revisions in ascending order"
        );

        // The backup stays open until the end.
        let mut view = None;
        let source = self.source(&client, &mut view)?;
        let request = PlanRequest {
            key: ByteString::new(self.key()),
            is_prefix: self.prefix || self.namespace.is_some(),
            source,
            overwrite: self.overwrite || self.deletes(),
            except: self.plan.excluded(),
            undo_until: self.undo.last().map(|range| range.last),
            undo_only: self.undo.clone(),
            prune: self.prune,
        };

        let plan = request_plan(&client, &request)?;
        let past = plan
            .source
            .as_ref()
            .context("the member reports no source")?;
        let revision = past.revision;
        let undone = (request.undo_until)
            .map(|last| entry(&client, self.key(), last, &self.undo))
            .transpose()?;
        if let Some(undone) = &undone {
            self.check_later_changes(&request, &plan, &undone.entry.author)?;
        }
        ensure!(
            plan.differing() + plan.unchanged + plan.leased + plan.excluded > 0
                || self.namespace.is_some(),
            "{} does not exist at revision {revision}\n{}If it was deleted, choose an earlier time or revision, which \
             `kvorum keys changes` or `kvorum backup browse` shows.",
            escaped(self.key()),
            if self.prefix {
                ""
            } else {
                "If it is a folder, add --prefix. "
            }
        );
        self.show_preview(&plan, past, undone.as_ref())?;
        self.check_kept_values(&plan)?;

        let mut report = RollbackReport {
            revision,
            created: 0,
            overwritten: 0,
            deleted: 0,
            preview: &plan,
        };
        if total(&plan) == 0 || self.plan.dry_run {
            let advice = match (total(&plan), plan.keep) {
                (0, 0) if plan.leased > 0 => "Nothing to roll back, except keys with a lease.\n",
                (0, 0) => {
                    "Nothing to roll back. To select an earlier state, use --at or --revision.\n"
                }
                (0, _) => "No key is missing.\n",
                _ => "",
            };
            return self.plan.json.render(&report, |_| advice.to_owned());
        }

        let question = format!("Roll back {}?", plan.select(&[]).describe_keys());
        self.plan.confirm(&question, "rolled back")?;
        // A relative time would select another revision when the command is repeated.
        let again = match self.point.at {
            None => String::new(),
            Some(_) => format!("\nTo try again, use --revision {revision} instead of --at."),
        };
        let change = apply(&client, request, &plan).map_err(|error| anyhow!("{error:#}{again}"))?;
        (report.created, report.overwritten) = (change.created, change.replaced);
        report.deleted = change.deleted;

        let flags = self.point.cluster.connection_flags()?;
        self.plan.json.render(&report, |_| {
            let advice = undo_advice(&flags, self.key(), &change);
            format!("Rolled back: {}.\n{advice}", counts(&change))
        })
    }

    /// Returns the key or the prefix. Only a namespace may lack one.
    fn key(&self) -> &[u8] {
        self.key
            .as_ref()
            .map_or(KUBERNETES_PREFIX, |key| key.as_bytes())
    }

    const fn has_point(&self) -> bool {
        self.point.at.is_some() || self.point.revision.is_some()
    }

    /// Returns where the keys come from. If that is a backup, it is open for as long as `view` is kept.
    fn source<'a>(
        &self,
        client: &'a AdminClient,
        view: &mut Option<View<'a>>,
    ) -> Result<KeySource> {
        if let Some(RevisionRange { first, .. }) = self.undo.first() {
            check_undo(client, first - 1)?;
            return Ok(KeySource::Revision(first - 1));
        }

        let namespace = |revision| {
            let name = self.namespace.clone()?;
            Some(KeySource::Namespace(NamespaceSource { name, revision }))
        };
        if let Some(source) = namespace(None).filter(|_| !self.has_point()) {
            return Ok(source);
        }

        let (revision, source) = match self.locate(client)? {
            Location::History(revision) => (revision, KeySource::Revision(revision)),
            Location::Backups(why) => {
                let opened = self.point.open(client);
                let view = view.insert(opened.map_err(|error| anyhow!("{why}{error:#}"))?);
                (view.revision, KeySource::Backup(view.id.clone()))
            }
        };
        Ok(namespace(Some(revision)).unwrap_or(source))
    }

    /// Fails if a key would keep a value that differs, unless the user has asked for that. A dry run only says so.
    fn check_kept_values(&self, plan: &KeyPlan) -> Result<()> {
        let is_leased_key = plan.leased > 0 && !self.prefix && self.namespace.is_none();
        if self.missing_only || plan.keep == 0 && !is_leased_key {
            return Ok(());
        }

        // Masked values are not compared, because that would confirm a guess.
        let is_masked = |key: &PlannedKey| key.action == PlanAction::Keep && key.diff.is_masked;
        let masked = if plan.keys.iter().any(is_masked) {
            ", or a masked value that was written since"
        } else {
            ""
        };
        let problem = if is_leased_key {
            "the key has a lease, now or at that time\nLet its application write it, or use `kvorum put`.".to_owned()
        } else {
            format!(
                "{} another value now{masked}\nTo roll the values back too, add --overwrite. To keep them, and only \
                 recreate missing keys, add --missing-only.",
                format::plural(plan.keep, "key has", "keys have")
            )
        };
        ensure!(self.plan.dry_run, "nothing was rolled back: {problem}");
        eprintln!("note: {problem}");
        Ok(())
    }

    /// Rejects an undo of `author`'s changes that would also undo later ones.
    fn check_later_changes(
        &self,
        request: &PlanRequest,
        plan: &KeyPlan,
        author: &ChangeAuthor,
    ) -> Result<()> {
        let is_later = |change: &LastChange| {
            request.is_later_change(change.revision) || change.author != *author
        };
        let later = plan
            .keys
            .iter()
            .filter(|key| key.last_change.as_ref().is_some_and(is_later));
        let later = Vec::from_iter(later.map(|key| key.diff.key.clone()));
        ensure!(
            self.overwrite || later.is_empty(),
            "some keys have changed since\nTo roll those back too, add --overwrite. To keep them, add{}",
            exclude_flags(&later)
        );
        Ok(())
    }

    const fn deletes(&self) -> bool {
        self.prune || !self.undo.is_empty()
    }

    /// Prints where the keys come from, and the plan.
    fn show_preview(
        &self,
        plan: &KeyPlan,
        past: &PastState,
        undone: Option<&ChangeDetail>,
    ) -> Result<()> {
        if self.plan.json.is_set {
            return self.plan.preview(plan);
        }

        if let Some(detail) = undone {
            let author = escape_for_terminal(&detail.entry.author.to_string());
            crate::print(&format!("Rolling back the changes of {author}.\n"));
            if let Some(outside) = detail.describe_outside() {
                crate::print(&format!("Not rolled back: {outside}.\n"));
            }
        }
        crate::print(&format!("From {}:\n", past.describe(format::moment)));
        if self.plan.is_plain_script() && !self.deletes() {
            self.plan.summarize(plan)
        } else {
            self.plan.preview(plan)
        }
    }

    /// Selects the revision before the latest large deletion, unless the user has chosen a point.
    fn choose_default_point(&mut self, client: &AdminClient) -> Result<()> {
        if self.has_point() || !self.undo.is_empty() || self.namespace.is_some() {
            return Ok(());
        }
        ensure!(!self.prune, "--prune requires --at or --revision");

        // The latest backup is no default: it has either the deletion, or a state of up to 10 seconds before it.
        if self.point.timeline.is_none() {
            let deletions = client.get(endpoints::ListDeletions)?;
            let revision = before_deletion(&deletions, self.key(), self.prefix).context(
                "no large deletion of these keys is recorded\nSpecify when they existed, with --at or --revision; \
                 `kvorum keys history KEY` shows that.",
            )?;
            self.point.revision = Some(revision);
        }
        Ok(())
    }

    /// Prefers the store's own history to the backups.
    fn locate(&self, client: &AdminClient) -> Result<Location> {
        let point = &self.point;
        // The same revision of another timeline has other keys.
        if point.timeline.is_some() {
            return Ok(Location::Backups(String::new()));
        }

        let query = match point.at {
            Some(time) => RevisionQuery::at_time(time.unix_ms()),
            None => RevisionQuery {
                revision: point.revision,
                unix_s: None,
            },
        };
        let reason = match client.call(endpoints::FindRevision, &query) {
            // The store was empty at any earlier time, so a mistyped year would delete all keys.
            Ok(found) if point.at.is_some() && found.revision == 1 => {
                "that time precedes the first change".to_owned()
            }
            Ok(found) => return Ok(Location::History(found.revision)),
            Err(ClientError::Rejected {
                code: ErrorCode::Compacted | ErrorCode::NotFound | ErrorCode::FutureRevision,
                message,
            }) => message,
            Err(error) => return Err(error.into()),
        };

        require_backups(client, &reason)?;
        Ok(Location::Backups(format!(
            "{reason}\nThe backups do not have it either: "
        )))
    }
}

/// Fails unless the cluster has backups that this user may read. `reason` says why the history does not suffice.
fn require_backups(client: &AdminClient, reason: &str) -> Result<()> {
    let backups = match client.get(endpoints::GetBackupOverview) {
        Err(ClientError::Rejected {
            code: ErrorCode::Forbidden,
            ..
        }) => bail!("{reason}\nReading the backups requires the root role."),
        backups => backups?,
    };
    ensure!(
        backups.setting(BACKUP_TARGET).is_some(),
        "{reason}\nChoose a time or a revision that `kvorum keys changes` lists. Without backups, only the history is available.\n\
         To reach further back in the future, set up backups with `kvorum backup setup`, or keep more history with the \
         setting auto-compaction-retention."
    );
    Ok(())
}

/// Says what to do if neither the history nor backups that this user may read have the revision `before` an undo.
fn check_undo(client: &AdminClient, before: i64) -> Result<()> {
    let query = RevisionQuery {
        revision: Some(before),
        unix_s: None,
    };
    match client.call(endpoints::FindRevision, &query) {
        Err(ClientError::Rejected {
            code: ErrorCode::Compacted,
            ..
        }) => require_backups(
            client,
            "the history no longer has these changes, because it has been compacted",
        ),
        // The plan reports any other error.
        _ => Ok(()),
    }
}

/// Requests the entry with these revisions, of which `last` is the latest.
fn entry(
    client: &AdminClient,
    prefix: &[u8],
    last: i64,
    revisions: &[RevisionRange],
) -> Result<ChangeDetail> {
    let mut query = ChangeQuery {
        prefix64: Some(base64::encode_url(prefix)),
        revision: last,
        revisions: Some(RevisionRange::format_list(revisions)),
        ..ChangeQuery::default()
    };

    // A member of release 0.6.0 rejects the list, and so does any other if it is too long for a URL. The entry that
    // ends at the same revision has the same author.
    Ok(client.call(endpoints::GetChange, &query).or_else(|_| {
        query.revisions = None;
        client.call(endpoints::GetChange, &query)
    })?)
}

/// Returns the revision before the newest deletion that affected this key or prefix. `deletions` are newest first.
fn before_deletion(deletions: &[PrefixDeletion], key: &[u8], is_prefix: bool) -> Option<i64> {
    let overlaps = |deletion: &&PrefixDeletion| {
        let deleted = deletion.prefix.bytes();
        key.starts_with(&deleted) || (is_prefix && deleted.starts_with(key))
    };
    deletions
        .iter()
        .find(overlaps)
        .map(|deletion| deletion.revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_the_newest_deletion_that_affected_the_keys() {
        let deletions =
            [("jobs/", 30), ("shop/a/", 20), ("shop/", 10)].map(|(prefix, revision)| {
                PrefixDeletion {
                    prefix: ByteString::new(prefix.as_bytes()),
                    revision,
                    unix_ms: 0,
                    user: String::new(),
                }
            });

        assert_eq!(before_deletion(&deletions, b"shop/", true), Some(20));
        assert_eq!(before_deletion(&deletions, b"shop/", false), Some(10));
        assert_eq!(before_deletion(&deletions, b"shop/b", false), Some(10));
        assert_eq!(before_deletion(&deletions, b"web/", true), None);
    }
}
