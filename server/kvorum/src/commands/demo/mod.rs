//! `kvorum demo`: a temporary three-member cluster on loopback, with sample data and light traffic.
//!
//! [`cluster`] runs the members as child processes, and [`traffic`] is their client.

mod cluster;
mod traffic;

use std::ffi::OsString;

use anyhow::{Context as _, Result};
use clap::Args;
use kvorum_admin_api::CreateSetupLinkRequest;
use kvorum_pki::shell_quote;
use tokio::signal::unix::{SignalKind, signal};

use super::{block_on, print};
use crate::commands::admin::setup_link;
use crate::commands::client::AdminClient;
use crate::welcome;
use cluster::Cluster;
use traffic::Application;

const AFTER_HELP: &str = "\
The members listen on free ports of 127.0.0.1 and keep their data in a new directory under $TMPDIR
or /tmp. /etc/kvorum and KVORUM_ variables are ignored. Ctrl-C stops the members and deletes the data.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DemoArgs {
    /// Internal: run as a member that exits with the demo process of this ID
    #[arg(long, hide = true, value_name = "PID")]
    member_of: Option<u32>,
    /// Internal: settings of that member
    #[arg(last = true, hide = true, requires = "member_of")]
    member_flags: Vec<OsString>,
}

impl DemoArgs {
    pub(super) fn run(self) -> Result<String> {
        if let Some(parent) = self.member_of {
            match cluster::exec_member(parent, &self.member_flags)? {}
        }

        block_on(run_until_signal())?;
        Ok("\nStopped the demo cluster and deleted its data.\n".to_owned())
    }
}

async fn run_until_signal() -> Result<()> {
    // Register the handlers before there is anything to clean up.
    let listen = |kind| signal(kind).context("failed to register a signal handler");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;

    let mut cluster = Cluster::create()?;
    let result = tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
        result = serve(&mut cluster) => result,
    };

    let removed = cluster.remove();
    result.and(removed)
}

/// Starts the cluster and generates traffic. Returns only on an error.
async fn serve(cluster: &mut Cluster) -> Result<()> {
    print("Starting three members on 127.0.0.1...\n");
    let [first, second, third] = cluster.start().await?;
    traffic::load_sample_data(&first)
        .await
        .context("failed to write the sample data")?;

    cluster::set_up_backups(&first)
        .await
        .context("failed to set up backups")?;
    let api = Application::create(&first, "api")?;
    let checkout = Application::create(&second, "checkout")?;
    let search = Application::create(&third, "search")?;

    let link = setup_link(
        &AdminClient::local(&first),
        &CreateSetupLinkRequest::default(),
    )?
    .url
    .0;
    let program = welcome::program();
    let data_dir = shell_quote(&first.to_string_lossy());
    print(&format!(
        "
Open the console and choose a password (single-use link, valid for 15 minutes):
  {link}

Read the sample data from another terminal:
  {program} get --prefix /config/ --data-dir {data_dir}

Check the cluster status:
  {program} status --data-dir {data_dir}

Print a new console link:
  {program} admin login-link --data-dir {data_dir}

The demo is running. Press Ctrl-C to stop it and delete its data.
"
    ));

    tokio::select! {
        never = api.simulate() => match never {},
        never = checkout.simulate() => match never {},
        never = search.simulate() => match never {},
        error = cluster.all_exited() => Err(error),
    }
}
