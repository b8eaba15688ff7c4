//! `kvorum audit`: prints the audit log, oldest event first.

use anyhow::Result;
use clap::Args;
use kvorum_admin_api::{AuditEvent, AuditPage, format};

use super::encode;
use crate::commands::client::EndpointArgs;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// Show only events that contain all of these words
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    filter: String,
    /// Show only failed and rejected events
    #[arg(long)]
    failed: bool,
    /// Show only events newer than this, such as 30m or 7d
    #[arg(long, value_name = "DURATION", value_parser = time::parse_lifetime)]
    since: Option<i64>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl AuditArgs {
    pub(crate) fn run(self) -> Result<String> {
        let mut path = format!("/admin/v1/audit?text={}", encode(&self.filter));
        if self.failed {
            path += "&result=failed";
        }
        if let Some(since_s) = self.since {
            path += &format!("&max_age_s={}", since_s.min(u32::MAX.into()));
        }

        let client = self.cluster.client()?;
        let mut page: AuditPage = client.get(&path)?;
        let mut events = page.events;
        while let Some(before) = page.next {
            page = client.get(&format!("{path}&before={before}"))?;
            events.append(&mut page.events);
        }

        let mut output = String::new();
        for event in events.iter().rev() {
            output += &if self.json {
                serde_json::to_string(event)?
            } else {
                format_event(event)
            };
            output.push('\n');
        }
        Ok(output)
    }
}

fn format_event(event: &AuditEvent) -> String {
    let detail = match event.detail.as_str() {
        "" => String::new(),
        detail => format!(" ({detail})"),
    };
    escape_for_terminal(&format!(
        "{}  {:<12}  {:<15}  {}{detail}: {}",
        format::moment(event.unix_ms),
        event.user_label(),
        event.source_label(),
        event.operation,
        event.result
    ))
}
