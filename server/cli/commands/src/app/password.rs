//! Applications with a password.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use kvorum_admin_api::applications::{
    ApplicationCredentials, CreateApplicationRequest, ReissueCredentialsRequest,
};
use kvorum_admin_api::{UsersResponse, endpoints};
use kvorum_daemon::error_chain::error_chain;
use kvorum_pki::safe_path;
use kvorum_proto::etcdserverpb::AuthenticateRequest;
use kvorum_types::shell_quote;

use super::password_files::{OutputDir, password_file};
use super::{AddArgs, find};
use crate::block_on;
use crate::client::AdminClient;
use crate::output::escape::escape_for_terminal;

pub(super) fn add(args: &AddArgs, client: &AdminClient) -> Result<String> {
    let name = &args.issue.name;
    let dir = args.issue.out_dir();
    if password_file(&dir, name).exists() {
        check_existing(args, client, &dir).map_err(|difference| {
            anyhow!(
                "{} already has credentials of {name}: {}\nReplace them with `kvorum app renew`. To start over, move the \
                 directory, and remove the application if it exists",
                dir.display(),
                error_chain(&difference)
            )
        })?;
        return confirm_existing(name, client);
    }

    let keys = args.access.keys().context(
        "specify the access with --prefix PREFIX or --all-keys, or get a new password with `kvorum app renew`",
    )?;
    let output = OutputDir::prepare(dir, name)?;
    let request = CreateApplicationRequest {
        name: name.clone(),
        keys,
        read_only: args.access.read_only,
        password: true,
        ttl_s: None,
    };
    let credentials = client.call(endpoints::CreateApplication, &request)?;
    save(&credentials, &output)
}

/// Completes a repeated command, and says what is still missing.
fn confirm_existing(name: &str, client: &AdminClient) -> Result<String> {
    let response = client.get(endpoints::ListApplications)?;
    warn(response.auth_warning.iter());
    warn(response.password_requirements.iter());
    Ok(format!(
        "application {name} exists as requested; nothing changed\n"
    ))
}

fn warn<'a>(warnings: impl Iterator<Item = &'a String>) {
    for warning in warnings {
        eprintln!("warning: {}", escape_for_terminal(warning));
    }
}

/// Replaces the password. The old one stops working immediately.
pub(super) fn renew(client: &AdminClient, name: &str, dir: PathBuf) -> Result<String> {
    let output = OutputDir::prepare(dir, name)?;
    let request = ReissueCredentialsRequest {
        name: name.to_owned(),
        ttl_s: None,
    };
    let credentials = client.call(endpoints::ReissueCredentials, &request)?;
    save(&credentials, &output)
}

fn save(credentials: &ApplicationCredentials, output: &OutputDir) -> Result<String> {
    let profile = output.write(credentials)?;

    warn(credentials.warnings.iter());
    Ok(format_usage(credentials, output) + &profile)
}

/// Fails with the first difference between the arguments and the result of an earlier run.
fn check_existing(args: &AddArgs, client: &AdminClient, dir: &Path) -> Result<()> {
    let name = &args.issue.name;
    args.access.check_keys(client, name)?;
    ensure!(
        find(client, name)?.is_some_and(|application| application.has_password),
        "the application is missing or has no password"
    );

    // Members verify passwords only while authentication is on.
    let UsersResponse { auth_enabled, .. } = client.get(endpoints::ListUsers)?;
    if !auth_enabled {
        return Ok(());
    }

    let request = AuthenticateRequest {
        name: name.clone(),
        password: safe_path::read_to_string(&password_file(dir, name))?,
    };
    let endpoints = args.issue.cluster.resolve()?;
    let login = kvorum_ctl::call(&endpoints, async |client: kvorum_ctl::Client| {
        client.auth().authenticate(request).await
    });
    block_on(async {
        login
            .await
            .map(drop)
            .context("failed to verify the password")
    })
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
