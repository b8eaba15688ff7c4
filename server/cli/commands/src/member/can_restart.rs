//! `kvorum member can-restart`: the rule of the rolling upgrade, for tools that reboot hosts in turn.

use anyhow::{Context as _, Result, bail};
use clap::Args;
use kvorum_admin_api::{MemberId, Overview, endpoints};
use kvorum_daemon::config::{self, Flags};
use kvorum_daemon::exit::ProcessExit;
use serde_json::json;

use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::{UsageError, print_advice, service};

const AFTER_HELP: &str = "\
A member can be restarted if its settings are valid, and all others are healthy and keep a quorum.
The check does not stop others from restarting, so check and restart one host at a time.

Exit code: 0 if it can be restarted, 1 if not, 7 if the check failed.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CanRestartArgs {
    /// Member name or ID [default: the member on this host]
    member: Option<String>,
    /// Accept that a cluster of one or two voters is unavailable during the restart
    #[arg(long)]
    allow_downtime: bool,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl CanRestartArgs {
    pub(super) fn run(self) -> Result<ProcessExit> {
        let (client, id) = self.find_member()?;
        let plan = client.get(endpoints::GetUpgradePlan)?;
        let member = plan
            .members
            .iter()
            .find(|member| member.id == id)
            .with_context(|| {
                format!("unknown member {id}\n`kvorum member list` shows the names and IDs")
            })?;

        let blocker = plan
            .restart_blocker(member, self.allow_downtime)
            .or_else(|| self.service_error());
        let (verdict, exit) = match &blocker {
            None => ("can be restarted now".to_owned(), ProcessExit::Success),
            Some(reason) => (
                format!("must not be restarted now: {reason}"),
                ProcessExit::CheckFailed,
            ),
        };

        let reason = blocker.as_ref().map(ToString::to_string);
        let report =
            json!({ "member": member.name, "can_restart": blocker.is_none(), "reason": reason });
        let line = escape_for_terminal(&format!("{} {verdict}", member.name)) + "\n";
        print_advice(&self.json.render(&report, |_| line)?);
        Ok(exit)
    }

    /// Checks the settings of this host's service. The member knows its environment file only as of its own start.
    fn service_error(&self) -> Option<String> {
        let is_service = self.member.is_none()
            && service::can_manage()
            && self.cluster.data_dir() == config::service::data_dir();
        let error = is_service
            .then(|| service::settings(&Flags::new()))?
            .err()?;
        Some(format!(
            "it would not start until its settings are corrected: {error}"
        ))
    }

    fn find_member(&self) -> Result<(AdminClient, MemberId)> {
        if let Some(member) = &self.member {
            let client = self.cluster.client()?;
            let id = super::resolve_id(&client, member)?;
            return Ok((client, id));
        }
        if !self.cluster.is_local()? {
            bail!(UsageError(
                "specify the member's name or ID, because any of the endpoints may respond"
                    .to_owned()
            ));
        }

        // Not the other members: they would respond with their own ID.
        let client = AdminClient::local(&self.cluster.data_dir());
        let Overview { identity, .. } = client.get(endpoints::GetOverview)?;
        Ok((client, identity.member_id))
    }
}
