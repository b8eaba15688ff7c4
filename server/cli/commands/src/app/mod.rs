//! `kvorum app`: applications, each a user with its role and credentials.
//!
//! Certificates are the normal case, and are handled in [`crate::credentials`]. [`password`] is for programs that cannot
//! present one.

mod access;
mod dismiss;
mod groups;
mod list;
mod password;
mod password_files;

use access::{AccessArgs, UpdateArgs};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use dismiss::DismissArgs;
use kvorum_admin_api::applications::{Application, ApplicationsResponse, DeleteApplicationRequest};
use kvorum_admin_api::{Empty, endpoints};

use crate::client::{AdminClient, EndpointArgs};
use crate::credentials::{IssueArgs, RENEW_HELP, RenewArgs};
use crate::output::confirm::YesFlag;
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;

const ADD_HELP: &str = "\
With --prefix or --all-keys, creates the user NAME and the role app:NAME. Without them, issues one
more certificate for an existing application, or for a user whose roles you manage yourself.

As files to copy, valid for ten years:
  kvorum app add shop --prefix /shop/
For this host, renewed by the member:
  kvorum app add shop --prefix /shop/ --managed --owner shop --out-dir /etc/kvorum/clients/shop
For another host, renewed there by a timer:
  kvorum app add shop --prefix /shop/ --remote
For a program that supports only passwords; the command says what else it needs:
  kvorum app add shop --prefix /shop/ --password";

#[derive(Debug, Subcommand)]
pub(crate) enum AppCommand {
    /// Create an application and its credentials
    #[command(after_help = ADD_HELP)]
    Add(AddArgs),
    /// List applications with their status and access, and the clients that have had errors
    List {
        /// Show all instances and certificates of this application
        name: Option<String>,
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Dismiss the warning about a failing instance, such as a host whose certificate you have revoked on purpose
    Dismiss(DismissArgs),
    /// Change the keys that an application may access; it needs no new credentials
    Update(UpdateArgs),
    /// Renew the certificates in a directory, or replace a password
    #[command(after_help = RENEW_HELP)]
    Renew(RenewArgs),
    /// Revoke an application's credentials, and delete its user and role; its keys are kept
    Remove {
        /// Name of the application
        name: String,
        #[command(flatten)]
        yes: YesFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Give the certificate directories of declared applications to their groups; the service does this itself
    #[command(hide = true)]
    SetGroups,
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Generate a password instead of a certificate
    #[arg(long, conflicts_with_all = ["managed", "remote", "token", "ttl", "owner"])]
    password: bool,
    #[command(flatten)]
    issue: IssueArgs,
}

impl AppCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Add(args) => args.issue.report(add(&args)?),
            Self::List {
                name,
                json,
                cluster,
            } => list(name.as_deref(), json, &cluster),
            Self::Dismiss(args) => args.run(),
            Self::Update(args) => args.run(),
            Self::Renew(args) => renew(args),
            Self::SetGroups => groups::set_all(),
            Self::Remove { name, yes, cluster } => {
                let client = cluster.client()?;
                yes.ask(&format!(
                    "Remove application {name}, and revoke its credentials permanently?"
                ))?;
                let request = DeleteApplicationRequest { name };
                let Empty {} = client.call(endpoints::DeleteApplication, &request)?;
                Ok(format!("application {} is removed\n", request.name))
            }
        }
    }
}

fn list(name: Option<&str>, json: JsonFlag, cluster: &EndpointArgs) -> Result<String> {
    let response = cluster.client()?.get(endpoints::ListApplications)?;
    warn_if_unenforced(&response);
    let Some(name) = name else {
        return json.render(&response.applications, |_| list::describe(&response));
    };

    let mut applications = response.applications.iter();
    let application = applications
        .find(|application| application.name == name)
        .with_context(|| format!("application {name} does not exist; see `kvorum app list`"))?;
    json.render(application, |_| list::describe_one(application, &response))
}

fn add(args: &AddArgs) -> Result<String> {
    if args.issue.token.is_some() {
        return args.issue.run(&args.access);
    }

    let client = args.issue.cluster.client()?;
    let name = &args.issue.name;
    if args.password {
        return password::add(args, &client);
    }

    let response = client.get(endpoints::ListApplications)?;
    // The certificate of another user may be meant for a client port that is still being moved to the cluster CA.
    let mut known = response.applications.iter();
    let is_application = args.access.keys().is_some() || known.any(|known| known.name == *name);
    ensure!(
        response.uses_certificates || !is_application,
        "the client port does not use the cluster CA, so it accepts none of its certificates\nAdd --password"
    );
    let file = password_files::password_file(&args.issue.out_dir(), name);
    ensure!(
        !file.exists(),
        "{} exists, so this application uses a password\nAdd --password, or specify another --out-dir for a certificate",
        file.display()
    );

    if args.access.keys().is_some() {
        warn_if_unenforced(&response);
    }
    args.issue.run(&args.access)
}

fn renew(args: RenewArgs) -> Result<String> {
    // The holder of a key renews without an administrator's rights, so the cluster is not asked about it.
    if let Some(name) = &args.name
        && !args.out_dir().join(format!("{name}.key")).exists()
        && let Ok(client) = args.cluster.client()
        && let Ok(Some(application)) = find(&client, name)
        && application.has_password
    {
        return password::renew(&client, name, args.new_out_dir(name));
    }

    args.run()
}

fn find(client: &AdminClient, name: &str) -> Result<Option<Application>> {
    let ApplicationsResponse { applications, .. } = client.get(endpoints::ListApplications)?;
    let mut applications = applications.into_iter();
    Ok(applications.find(|application| application.name == name))
}

fn warn_if_unenforced(response: &ApplicationsResponse) {
    if let Some(warning) = &response.auth_warning {
        eprintln!("warning: {}", escape_for_terminal(warning));
    }
}
