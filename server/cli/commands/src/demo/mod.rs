//! `kvorum demo`: a temporary three-member cluster on loopback, used by the applications of a supermarket.
//!
//! [`cluster`] runs the members as child processes. [`site`] describes the applications, and [`traffic`] runs them as
//! real clients, so all metrics in the console are measured.

mod cluster;
mod keyboard;
mod published_console;
mod sample_data;
mod site;
mod traffic;

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use cluster::Cluster;
use kvorum_admin_api::health::{CheckName, DismissAdviceRequest};
use kvorum_admin_api::{ChangeMemberRequest, MemberRole, Secret, UserChange, endpoints};
use kvorum_core::auth::{ROOT_ROLE, ROOT_USER};
use kvorum_ctl::Signals;
use kvorum_daemon::welcome;
use kvorum_types::shell_quote;
use sample_data::OPENING_HOURS;
use site::Service;
use tokio::signal::unix::{SignalKind, signal};
use traffic::Application;

use crate::client::AdminClient;
use crate::{block_on, print};

/// Time after which the leadership is transferred once, so that the console has a leader change to show.
const TRANSFER_AFTER: Duration = Duration::from_secs(25);

const AFTER_HELP: &str = "\
The members listen on free ports of 127.0.0.1 and keep their data in a new directory under $TMPDIR
or /tmp. /etc/kvorum and KVORUM_ variables are ignored. Ctrl-C stops the members and deletes the data.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DemoArgs {
    /// In a container: also serve the console on this port of all interfaces, without TLS
    #[arg(long, value_name = "PORT")]
    publish_console: Option<u16>,
    /// Internal: run as a member that exits with the demo process of this ID
    #[arg(long, hide = true, value_name = "PID")]
    member_of: Option<u32>,
    /// Internal: settings of that member
    #[arg(last = true, hide = true, requires = "member_of")]
    member_flags: Vec<OsString>,
}

impl DemoArgs {
    pub(crate) fn run(self) -> Result<String> {
        if let Some(parent) = self.member_of {
            match cluster::exec_member(parent, &self.member_flags)? {}
        }

        block_on(run_until_signal(self.publish_console))?;
        Ok("\nStopped the demo cluster and deleted its data.\n".to_owned())
    }
}

async fn run_until_signal(published_port: Option<u16>) -> Result<()> {
    // Register the handlers before there is anything to clean up.
    let mut stop = Signals::listen().context("failed to register a signal handler")?;
    let mut hangup = signal(SignalKind::hangup()).context("failed to register a signal handler")?;

    let mut cluster = Cluster::create()?;
    let result = tokio::select! {
        biased;
        () = stop.next() => Ok(()),
        _ = hangup.recv() => Ok(()),
        result = serve(&mut cluster, published_port) => result,
    };

    let removed = cluster.remove();
    result.and(removed)
}

/// Starts the cluster and generates traffic. Returns only on an error.
async fn serve(cluster: &mut Cluster, published_port: Option<u16>) -> Result<()> {
    let console = cluster::free_port()?;
    let (address, terminal) = match published_port {
        Some(port) => (
            published_console::start(port, console.local_addr()?).await?,
            "a shell in this container (docker exec -it CONTAINER sh)",
        ),
        None => (console.local_addr()?, "another terminal"),
    };

    print("Starting three members on 127.0.0.1...\n");
    let data_dirs = cluster.start(console).await?;
    let [first, ..] = &data_dirs;

    let mut applications = Vec::new();
    for (service, data_dir) in Service::RUNNING.into_iter().zip(data_dirs.iter().cycle()) {
        applications.push(Application::create(data_dir, service)?);
    }

    cluster::set_up_backups(first)
        .await
        .context("failed to set up backups")?;
    write_compacted_past(first, &applications)
        .await
        .context("failed to back up the sample data")?;
    for application in &applications {
        let written = application.write(Service::initial_data).await;
        written.context("failed to write the sample data")?;
    }

    // A member forgets who is gone when it restarts, so this is not the one that the user can crash.
    let kiosk = Application::create(first, Service::Kiosk)?;
    kiosk
        .watch_briefly()
        .await
        .context("failed to watch the sample data")?;

    dismiss_advice(first)?;

    let password = create_administrator(first).context("failed to create the user root")?;
    let program = welcome::program();
    let data_dir = shell_quote(&first.to_string_lossy());
    print(&format!(
        "
Open the console and sign in:
  http://{address}
  User:     {ROOT_USER}
  Password: {password}

Read the sample data from {terminal}:
  {program} get --prefix /config/ --data-dir {data_dir}

Show changes that only the backups still have:
  {program} keys history {OPENING_HOURS} --data-dir {data_dir}

Check the cluster status:
  {program} status --data-dir {data_dir}

The demo is running. Press Enter to crash a member. Press Ctrl-C to stop the demo.
"
    ));

    let simulations = applications.into_iter().map(Application::simulate);
    let traffic = futures_util::future::join_all(simulations);
    let transfer = async {
        tokio::time::sleep(TRANSFER_AFTER).await;
        // The user may have stopped a member by now, which is a leader change of their own or prevents this one.
        let _ = transfer_leadership(first);
        std::future::pending().await
    };

    tokio::select! {
        _ = traffic => unreachable!("a simulation never ends"),
        result = transfer => result,
        result = crash_on_enter(cluster) => result,
    }
}

/// Writes the earliest changes, and compacts the history, so that only the backups have them.
async fn write_compacted_past(data_dir: &Path, applications: &[Application]) -> Result<()> {
    cluster::run_command(data_dir, &["backup", "now"]).await?;
    let mut revision = 0;
    for application in applications {
        revision = revision.max(application.write(Service::compacted_data).await?);
    }

    cluster::run_command(data_dir, &["backup", "now"]).await?;
    cluster::run_command(data_dir, &["compaction", &revision.to_string()]).await
}

/// Crashes a member or starts it again whenever the user presses Enter. Returns only on an error.
async fn crash_on_enter(cluster: &mut Cluster) -> Result<()> {
    let mut presses = keyboard::enter_presses();
    loop {
        tokio::select! {
            Some(()) = presses.recv() => {
                print(&cluster.crash_or_start()?);
            }
            error = cluster.all_exited() => return Err(error),
        }
    }
}

/// Creates the user root, and returns its password. Other users of this host can reach the console, so it is random.
fn create_administrator(data_dir: &Path) -> Result<String> {
    let password = kvorum_admin::password::generate()?;
    let add = UserChange::AddUser {
        name: ROOT_USER.to_owned(),
        password: Some(Secret(password.clone())),
    };
    let grant = UserChange::GrantRole {
        user: ROOT_USER.to_owned(),
        role: ROOT_ROLE.to_owned(),
    };

    for change in [add, grant] {
        AdminClient::local(data_dir).call(endpoints::ChangeUsers, &change)?;
    }
    Ok(password)
}

/// Dismisses the advice that applies to a real site only: to back up to another disk, and to send notifications.
fn dismiss_advice(data_dir: &Path) -> Result<()> {
    for name in [CheckName::BackupDisk, CheckName::NoNotifications] {
        let request = DismissAdviceRequest {
            name,
            is_dismissed: true,
        };
        AdminClient::local(data_dir).call(endpoints::DismissAdvice, &request)?;
    }
    Ok(())
}

/// Makes one of the followers the leader.
fn transfer_leadership(data_dir: &Path) -> Result<()> {
    let admin = AdminClient::local(data_dir);
    let mut members = admin
        .get(endpoints::GetStatus)?
        .overview
        .members
        .into_iter();
    let follower = members.find(|member| member.role == MemberRole::Follower);

    let member_id = follower.context("there is no follower")?.id;
    admin.call(
        endpoints::TransferLeadership,
        &ChangeMemberRequest { member_id },
    )?;
    Ok(())
}
