//! `kvorum keys copy` and `kvorum keys rename`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, ensure};
use clap::Args;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::plan::{KeySource, PlanRequest};
use kvorum_admin_api::{ByteString, format};

use super::plan::{PlanArgs, apply, counts, request_plan, total};
use crate::client::EndpointArgs;

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// Existing key, or prefix with --prefix
    from: OsString,
    /// New key or prefix
    to: OsString,
    /// Select all keys with the prefix FROM, and replace that prefix with TO
    #[arg(long)]
    prefix: bool,
    /// Allow replacing the values of existing keys
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl CopyArgs {
    /// `source` makes it a copy or a rename.
    pub(super) fn run(self, source: fn(ByteString) -> KeySource) -> Result<String> {
        let client = self.cluster.client()?;
        let request = PlanRequest {
            key: ByteString::new(self.to.as_bytes()),
            is_prefix: self.prefix,
            source: source(ByteString::new(self.from.as_bytes())),
            overwrite: self.overwrite,
            prune: false,
            except: self.plan.excluded(),
            undo_until: None,
            undo_only: Vec::new(),
        };

        let plan = request_plan(&client, &request)?;
        ensure!(
            plan.differing() + plan.unchanged + plan.leased + plan.excluded > 0,
            "{} does not exist\nFor a folder, add --prefix.",
            escaped(self.from.as_bytes())
        );
        self.plan.preview(&plan)?;
        // The plan lists only the new names.
        if matches!(request.source, KeySource::Rename(_)) && !self.plan.json.is_set {
            let from = escaped(self.from.as_bytes());
            crate::print(&if self.prefix {
                format!("Each renamed key will be deleted from {from}.\n")
            } else {
                format!("Renaming deletes {from}.\n")
            });
        }

        if self.plan.dry_run {
            return self.plan.json.render(&plan, |_| String::new());
        }

        ensure!(
            plan.keep == 0,
            "nothing was written: {} with the new name\nTo replace existing keys, add --overwrite.",
            format::plural(plan.keep, "key exists", "keys exist")
        );
        ensure!(
            total(&plan) > 0 || plan.unchanged > 0,
            "nothing was written: all keys have a lease, or are left out"
        );
        let question = format!("Write {}?", plan.select(&[]).describe_keys());
        self.plan.confirm(&question, "written")?;
        let is_rename = matches!(request.source, KeySource::Rename(_));
        let unmoved = plan.describe_unmoved(&[]).filter(|_| is_rename);

        let change = apply(&client, request, &plan)?;
        self.plan.json.render(&change, |change| match &unmoved {
            Some(unmoved) => format!("Partly renamed: {}. {unmoved}\n", counts(change)),
            None => format!("Done: {}.\n", counts(change)),
        })
    }
}
