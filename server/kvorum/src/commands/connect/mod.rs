//! `kvorum connect`: creates an application's user, role and credentials through the local member's admin API.

mod files;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{ArgGroup, Args};
use kvorum_admin_api::applications::{
    Application, ApplicationCredentials, ApplicationsResponse, CreateApplicationRequest,
    DeleteApplicationRequest, KeyScope, ReissueCredentialsRequest,
};
use kvorum_admin_api::{Empty, GrantedAccess, UsersResponse};
use kvorum_pki::{safe_path, shell_quote};
use kvorum_proto::etcdserverpb::AuthenticateRequest;

use super::cert::RequestedCertificate;
use super::client::{AdminClient, EndpointArgs};
use super::key_access::KeyAccessArgs;
use super::output::escape::escape_for_terminal;
use super::output::time;
use crate::error_chain::error_chain;
use files::OutputDir;

const APPLICATIONS: &str = "/admin/v1/applications";

const AFTER_HELP: &str = "\
The command creates the user NAME and the role app:NAME, and writes the credentials and a README.md
with examples for etcdctl, Go, Python, Java and kube-apiserver. Without the cluster CA, the
application gets a password instead of a certificate, and its prefix is enforced only while
authentication is on. Turning that on locks out all clients without a user and a role.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
#[command(group(ArgGroup::new("action").required(true).args(["prefix", "all_keys", "reissue", "delete", "list"])))]
pub(crate) struct ConnectArgs {
    /// Name of the application and of its user
    #[arg(required_unless_present = "list", conflicts_with = "list")]
    name: Option<String>,
    #[command(flatten)]
    access: KeyAccessArgs,
    /// Only grant the access, to existing and future certificates with this name
    #[arg(long, requires = "keys", conflicts_with_all = ["enable_auth", "ttl", "out_dir"])]
    no_credentials: bool,
    /// Also turn on authentication, which an application with a password needs
    #[arg(long, conflicts_with_all = ["reissue", "delete", "list"])]
    enable_auth: bool,
    /// Issue a new certificate or password for an existing application
    #[arg(long)]
    reissue: bool,
    /// Revoke the application's certificates, and delete its user and role; its keys are kept
    #[arg(long)]
    delete: bool,
    /// List applications (name, access, prefix, credentials)
    #[arg(long)]
    list: bool,
    /// Certificate lifetime [default: 365d]
    #[arg(long, value_name = "DURATION", value_parser = time::parse_lifetime, conflicts_with_all = ["delete", "list"])]
    ttl: Option<i64>,
    /// Output directory [default: NAME]
    #[arg(long, value_name = "DIR", conflicts_with_all = ["delete", "list"])]
    out_dir: Option<PathBuf>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ConnectArgs {
    pub(super) fn run(self) -> Result<String> {
        let client = self.cluster.client()?;
        let Some(name) = self.name.clone() else {
            return Ok(format_list(&client.get(APPLICATIONS)?));
        };
        if self.delete {
            let request = DeleteApplicationRequest { name };
            let Empty {} = client.post(&format!("{APPLICATIONS}/delete"), &request)?;
            return Ok(format!("application {} is deleted\n", request.name));
        }
        if self.no_credentials {
            let change = if self.access.is_granted(&client, &name)? {
                "; nothing changed"
            } else {
                ""
            };
            self.access.grant(&client, &name)?;
            return Ok(format!("application {name} has the access{change}\n"));
        }

        let dir = self.out_dir.clone().unwrap_or_else(|| PathBuf::from(&name));
        if !self.reissue && files::has_credentials(&dir, &name) {
            self.check_existing(&client, &dir, &name).map_err(|difference| {
                anyhow!(
                    "{} already has credentials of {name}: {}\nReplace them with --reissue. To start over, move the \
                     directory, and --delete the application if it exists",
                    dir.display(),
                    error_chain(&difference)
                )
            })?;
            return Ok(format!(
                "application {name} exists as requested; nothing changed\n"
            ));
        }

        let output = OutputDir::prepare(dir, &name, self.reissue)?;
        let credentials: ApplicationCredentials = match self.access.keys() {
            Some(keys) => {
                let request = CreateApplicationRequest {
                    name,
                    keys,
                    read_only: self.access.read_only,
                    ttl_s: self.ttl,
                    enable_auth: self.enable_auth,
                };
                client.post(APPLICATIONS, &request)?
            }
            None => {
                let request = ReissueCredentialsRequest {
                    name,
                    ttl_s: self.ttl,
                };
                client.post(&format!("{APPLICATIONS}/credentials"), &request)?
            }
        };
        output.write(&credentials)?;

        for warning in &credentials.warnings {
            eprintln!("warning: {}", escape_for_terminal(warning));
        }
        Ok(format_usage(&credentials, &output))
    }

    /// Fails with the first difference between the arguments and the result of an earlier run.
    fn check_existing(&self, client: &AdminClient, dir: &Path, name: &str) -> Result<()> {
        ensure!(
            self.access.is_granted(client, name)?,
            "the application is missing or has different access"
        );
        let UsersResponse { auth_enabled, .. } = client.get("/admin/v1/users")?;
        ensure!(
            auth_enabled || !self.enable_auth,
            "authentication is off (`kvorum auth enable` turns it on)"
        );

        let password_file = dir.join(format!("{name}.password"));
        if !password_file.exists() {
            let requested = RequestedCertificate {
                ttl_s: self.ttl,
                ..RequestedCertificate::default()
            };
            return requested.check(client, dir, name);
        }
        // Members verify passwords only while authentication is on.
        if !auth_enabled {
            return Ok(());
        }

        let request = AuthenticateRequest {
            name: name.into(),
            password: safe_path::read_to_string(&password_file)?,
        };
        let endpoints = self.cluster.resolve()?;
        let login = kvorum_ctl::call(&endpoints, async |client: kvorum_ctl::Client| {
            client.auth().authenticate(request).await
        });
        super::block_on(async {
            login
                .await
                .map(drop)
                .context("failed to verify the password")
        })
    }
}

fn format_usage(credentials: &ApplicationCredentials, output: &OutputDir) -> String {
    let dir = shell_quote(&output.path.to_string_lossy());
    let names: Vec<&str> = credentials
        .files
        .iter()
        .map(|file| file.name.as_str())
        .collect();
    let etcdctl = credentials.snippets.iter().take(1);
    let example: String = etcdctl
        .flat_map(|snippet| snippet.code.lines())
        .map(|line| format!("  {line}\n"))
        .collect();

    format!(
        "Wrote {} to {dir}.\n{}\n\nTry it (README.md has examples for other clients):\n  cd {dir}\n{example}",
        names.join(", "),
        credentials.renewal
    )
}

fn format_list(response: &ApplicationsResponse) -> String {
    if let Some(warning) = &response.auth_warning {
        eprintln!("warning: {}", escape_for_terminal(warning));
    }
    response
        .applications
        .iter()
        .map(format_application)
        .collect()
}

fn format_application(application: &Application) -> String {
    let permissions = application.permissions.iter().map(|permission| {
        let access = match permission.access {
            GrantedAccess::Read => "read",
            GrantedAccess::Write => "write",
            GrantedAccess::ReadWrite => "readwrite",
        };
        let prefix = escape_for_terminal(KeyScope::of(&permission.keys).label());
        format!("{access}, {prefix}, ")
    });
    let credentials = match application.expires_unix_s {
        _ if !application.has_user => "incomplete".to_owned(),
        _ if application.has_password => "password".to_owned(),
        Some(unix_s) => format!("certificate {}", time::format_expiry(unix_s)),
        None => "no certificate".to_owned(),
    };
    format!(
        "{}, {}{credentials}\n",
        application.name,
        permissions.collect::<String>()
    )
}
