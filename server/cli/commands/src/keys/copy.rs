//! `kvorum keys copy` and `kvorum keys rename`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, ensure};
use clap::Args;
use kvorum_admin_api::plan::{KeySource, PlanRequest};
use kvorum_admin_api::{ByteString, endpoints, format};

use super::plan::{PlanArgs, counts};
use crate::client::EndpointArgs;
use crate::output::escape::escape_key;

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// Existing key, or prefix with --prefix
    from: OsString,
    /// New key or prefix
    to: OsString,
    /// Select all keys that start with FROM, and replace that start with TO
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
        let is_folder = |name: &OsString| name.as_bytes().ends_with(b"/");
        if self.prefix && is_folder(&self.from) && !is_folder(&self.to) {
            let to = escape_key(self.to.as_bytes());
            eprintln!("warning: the keys lose the slash after their folder; to keep it, use {to}/");
        }

        let client = self.cluster.client()?;
        let request = PlanRequest {
            key: ByteString::new(self.to.as_bytes()),
            is_prefix: self.prefix,
            source: source(ByteString::new(self.from.as_bytes())),
            overwrite: self.overwrite,
            prune: false,
        };

        let plan = client.call(endpoints::PlanKeys, &request)?;
        ensure!(
            plan.differing() + plan.unchanged + plan.leased > 0,
            "{} does not exist\nFor a folder, add --prefix.",
            escape_key(self.from.as_bytes())
        );
        let preview = self.plan.preview(plan, &[])?;
        // The plan lists only the new names.
        if matches!(request.source, KeySource::Rename(_)) && !self.plan.json.is_set {
            let from = escape_key(self.from.as_bytes());
            crate::print(&if self.prefix {
                format!("Each renamed key will be deleted from {from}.\n")
            } else {
                format!("Renaming deletes {from}.\n")
            });
        }

        if self.plan.dry_run {
            return self.plan.json.render(&preview.plan, |_| String::new());
        }

        ensure!(
            preview.plan.keep == 0,
            "nothing was written: {} with the new name\nTo replace existing keys, add --overwrite.",
            format::plural(preview.plan.keep, "key exists", "keys exist")
        );
        ensure!(
            preview.total > 0 || preview.plan.unchanged > 0,
            "nothing was written: all keys have a lease, or are left out"
        );
        self.plan.confirm("Write these keys?", "written")?;
        let change = preview.apply(&client, request)?;
        self.plan
            .json
            .render(&change, |change| format!("Done: {}.\n", counts(change)))
    }
}
