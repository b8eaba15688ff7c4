//! `kvorum cert`: issues, renews, lists and revokes certificates. Private keys are generated locally and never sent.

mod enroll;
mod output_files;
mod ownership;
mod renew;
mod revoke_check;
mod status;
mod usage_hint;

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{Args, Subcommand};
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, Serial, csr};
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CertificateEntry, CertificateIssueRequest, CertificateKind,
    CertificateListRequest, RevokeCertificateRequest, revocation, revoke_certificate_request,
};
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};

use super::block_on;
use super::endpoint::{EndpointArgs, warn_if_stale};
use super::member::client_urls;
use super::status::columns;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;
use crate::error_chain::error_chain;
use crate::host::sudo;

pub(super) use enroll::enroll;
use output_files::{CreatedDirs, OutputFiles};
pub(super) use output_files::{check_file_name, write_public};
use status::CertificateStatuses;
pub(super) use usage_hint::operand;

const CLIENT_HELP: &str = "\
The private key is generated locally and never leaves this host. The command prints the matching
flags for etcdctl and kube-apiserver.";

const RENEW_HELP: &str = "\
A certificate authorizes its own renewal, up to 30 days after it expires. Only --admin and --ttl
require an administrator. Files are replaced atomically, so clients that reload them need no restart.";

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Issue a client certificate
    #[command(after_help = CLIENT_HELP)]
    Client(ClientArgs),
    /// Renew a client certificate, or all certificates in --out-dir that are due
    #[command(after_help = RENEW_HELP)]
    Renew(RenewArgs),
    /// List certificates and revoked users
    List {
        /// Print the list as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Revoke a certificate and its renewals, or all of a user's, and close their connections
    Revoke {
        /// Allow a serial number or user that `kvorum cert list` does not show, such as a password-only user
        #[arg(long)]
        unlisted: bool,
        #[command(flatten)]
        args: RevokeArgs,
    },
    /// Undo a revocation
    Unrevoke(RevokeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ClientArgs {
    /// User name
    name: String,
    /// Authenticate with a token from `kvorum token create --role client --name NAME` instead of an admin certificate
    /// (use - to read it from standard input)
    #[arg(long, conflicts_with_all = ["admin", "ttl", "managed", "no_renewal", "owner"])]
    token: Option<String>,
    /// Have the local member renew the certificate in --out-dir automatically
    #[arg(long, conflicts_with = "no_renewal")]
    managed: bool,
    /// Forbid self-renewal, so that access ends when the certificate expires
    #[arg(long)]
    no_renewal: bool,
    /// Owner of the files, by name or ID [default: current user; with sudo, you if --out-dir is yours]
    #[arg(long, value_name = "USER[:GROUP]")]
    owner: Option<String>,
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// User whose certificate to renew, even if it is not due
    name: Option<String>,
    /// Also generate a new private key; key and certificate briefly mismatch while they are replaced
    #[arg(long)]
    new_key: bool,
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Debug, Args)]
struct IssueArgs {
    /// Output directory for NAME.key, NAME.crt and ca.crt
    #[arg(long, value_name = "DIR", default_value = ".")]
    out_dir: PathBuf,
    /// Grant CA administration rights (tokens, certificates, revocation, rotation)
    #[arg(long)]
    admin: bool,
    /// Certificate lifetime [default: that of the replaced certificate, or the cluster default]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    ttl: Option<i64>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    /// Certificate serial number, as shown by `kvorum cert list`
    serial: Option<String>,
    /// Select all certificates of this user
    #[arg(long, value_name = "NAME", conflicts_with = "serial")]
    user: Option<String>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl CertCommand {
    pub(super) fn run(self) -> Result<String> {
        match self {
            Self::Client(args) => match &args.token {
                Some(token) => {
                    let token = super::join_token::read_token(token)?;
                    enroll(
                        &token,
                        &args.issue.out_dir,
                        &args.name,
                        &args.issue.cluster.explicit_urls(),
                    )
                }
                None => block_on(create(&args)),
            },
            Self::Renew(args) => match &args.name {
                Some(user) if renew::is_by_administrator(&args.issue, user) => {
                    block_on(replace(&args, user))
                }
                _ => renew::run(&args),
            },
            Self::List { json, cluster } => block_on(list(&cluster, json)),
            Self::Revoke { unlisted, args } => block_on(revoke(&args, unlisted)),
            Self::Unrevoke(args) => block_on(unrevoke(&args)),
        }
    }
}

/// Generates a key and obtains its first certificate.
async fn create(args: &ClientArgs) -> Result<String> {
    let user = &args.name;
    let cluster = &args.issue.cluster;
    let owner = args.owner.as_deref().map(ownership::parse).transpose()?;
    let sudo_user = sudo::owner_of(&args.issue.out_dir).filter(|_| !args.managed);
    let owner = owner.or(sudo_user.map(|(uid, gid)| (uid, Some(gid))));

    let _cleanup = CreatedDirs::before(&args.issue.out_dir);
    let output = OutputFiles::new(&args.issue.out_dir, user)?;
    if output.key_exists() {
        bail!(
            "{} already exists; replace it with `kvorum cert renew {}`, or specify another --out-dir",
            output.key.display(),
            operand(user)
        );
    }

    let mut request = CertificateIssueRequest {
        kind: CertificateKind::Client.into(),
        no_renewal: args.no_renewal,
        ..CertificateIssueRequest::default()
    };
    if args.managed {
        ownership::share_with_member(&output.dir, &cluster.data_dir())?;
        let dir = output
            .dir
            .to_str()
            .context("--out-dir: the path is not valid UTF-8")?;
        request.managed_dir = dir.to_owned();
    }

    let bundle = issue(&args.issue, &output, KeyPair::generate()?, request).await?;
    if let Some(owner) = owner {
        ownership::set(&[&output.key, &output.cert], owner)?;
    }

    let addresses = addresses(cluster).await?;
    let renewal = if args.managed {
        "\nThe local member renews the certificate until it is revoked or its key is deleted.\n"
            .to_owned()
    } else if args.no_renewal {
        String::new()
    } else {
        output.write_endpoints(&addresses)?;
        renew::timer_hint(&output.dir)
    };
    Ok(usage_hint::usage_hint(&output, user, &bundle, &addresses) + &renewal)
}

/// Replaces a certificate using administrator credentials.
async fn replace(args: &RenewArgs, user: &str) -> Result<String> {
    let _cleanup = CreatedDirs::before(&args.issue.out_dir);
    let output = OutputFiles::new(&args.issue.out_dir, user)?;
    let key = renew::next_key(args, &output)?;

    let request = CertificateIssueRequest {
        // Keep the kind of the replaced certificate.
        kind: CertificateKind::Unspecified.into(),
        replaces: output.serial().into(),
        ..CertificateIssueRequest::default()
    };
    let bundle = issue(&args.issue, &output, key, request).await.map_err(|error| {
        anyhow!(
            "{}\nIf `kvorum cert list` does not show the certificate, issue a new one with `kvorum cert client {}`",
            error_chain(&error),
            operand(user)
        )
    })?;

    let addresses = addresses(&args.issue.cluster).await?;
    Ok(usage_hint::usage_hint(&output, user, &bundle, &addresses))
}

/// Completes the request from the arguments, sends it and writes the files.
async fn issue(
    args: &IssueArgs,
    output: &OutputFiles,
    key: KeyPair,
    mut request: CertificateIssueRequest,
) -> Result<KeyPairChain> {
    request.csr_der = csr::create(&key)?.into();
    request.user.clone_from(&output.user);
    request.ttl_s = args.ttl.unwrap_or_default();
    if args.admin {
        request.set_kind(CertificateKind::Admin);
    }

    let issued = args
        .cluster
        .call(async |client| client.trust().certificate_issue(request).await)
        .await?;
    let chain = CertificateChain::new(certificates(issued.chain_der))?;
    let bundle = KeyPairChain::new(key, chain)?;
    output.write(&bundle, &certificates(issued.bundle_der))?;
    Ok(bundle)
}

/// Returns the client URLs to print: those in `--endpoints`, or else those of all voters.
async fn addresses(cluster: &EndpointArgs) -> Result<Vec<String>> {
    let endpoints = cluster.resolve()?.into_iter();
    let configured = endpoints.map(|endpoint| endpoint.address).collect();
    if cluster.has_endpoints() {
        return Ok(configured);
    }

    // The certificate has already been issued, so this lookup must not fail the command.
    let advertised = client_urls(cluster).await.unwrap_or_default();
    let urls = if advertised.is_empty() {
        configured
    } else {
        advertised
    };
    Ok(usage_hint::prefer_remote(urls))
}

pub(super) fn certificates(der: Vec<impl Into<Vec<u8>>>) -> Vec<CertificateDer<'static>> {
    der.into_iter()
        .map(|der| CertificateDer::from(der.into()))
        .collect()
}

async fn list(cluster: &EndpointArgs, is_json: bool) -> Result<String> {
    let list = cluster
        .call(async |client| {
            client
                .trust()
                .certificate_list(CertificateListRequest {})
                .await
        })
        .await?;
    let status = cluster
        .call(async |client| client.trust().trust_status(CaStatusRequest {}).await)
        .await?;
    warn_if_stale(list.is_stale);

    let statuses = CertificateStatuses::new(&list, status.stage(), time::now());
    let entries = list.certificates.iter();
    let entries = entries.map(|certificate| (certificate, statuses.describe(certificate)));
    let revoked_users = list
        .revocations
        .iter()
        .filter_map(|entry| match &entry.subject {
            Some(revocation::Subject::User(user)) => Some((
                user,
                time::format_utc(entry.since_unix_s),
                &entry.revoked_by,
            )),
            _ => None,
        });

    if is_json {
        let certificates: Vec<Value> = entries.map(entry_json).collect();
        let users: Vec<Value> = revoked_users
            .map(|(user, at, by)| json!({ "user": user, "revoked_at": at, "revoked_by": by }))
            .collect();
        let list = json!({ "certificates": certificates, "revoked_users": users });
        return Ok(format!("{list:#}\n"));
    }

    let header = [
        "SERIAL",
        "TYPE",
        "SUBJECT",
        "STATUS",
        "EXPIRES",
        "ISSUED BY",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(entries.map(entry_row));

    let mut text = columns(&rows);
    for (user, at, by) in revoked_users {
        text += &escape_for_terminal(&format!("user {user}: revoked at {at} by {by}"));
        text.push('\n');
    }
    Ok(text)
}

fn kind_name(certificate: &CertificateEntry) -> &'static str {
    match certificate.kind() {
        CertificateKind::Node => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "admin",
        CertificateKind::Unspecified => "unknown",
    }
}

fn entry_row((certificate, status): (&CertificateEntry, &str)) -> [String; 6] {
    [
        Serial::from_bytes(&certificate.serial).to_string(),
        kind_name(certificate).to_owned(),
        escape_for_terminal(&certificate.subject),
        status.to_owned(),
        time::format_utc(certificate.not_after_unix_s),
        escape_for_terminal(&certificate.issued_by),
    ]
}

fn entry_json((certificate, status): (&CertificateEntry, &str)) -> Value {
    json!({
        "serial": Serial::from_bytes(&certificate.serial).to_string(),
        "type": kind_name(certificate),
        "subject": certificate.subject,
        "status": status,
        "expires": time::format_utc(certificate.not_after_unix_s),
        "issued_by": certificate.issued_by,
    })
}

async fn revoke(args: &RevokeArgs, allow_unlisted: bool) -> Result<String> {
    let (subject, name) = revocation_subject(args)?;
    if !allow_unlisted {
        let list = args
            .cluster
            .call(async |client| {
                client
                    .trust()
                    .certificate_list(CertificateListRequest {})
                    .await
            })
            .await?;
        revoke_check::check(&subject, &list.certificates)?;
    }

    let request = RevokeCertificateRequest {
        subject: Some(subject),
    };
    args.cluster
        .call(async |client| client.trust().revoke(request).await)
        .await?;
    Ok(format!("{name} is revoked on all members\n"))
}

async fn unrevoke(args: &RevokeArgs) -> Result<String> {
    let (subject, name) = revocation_subject(args)?;
    let request = RevokeCertificateRequest {
        subject: Some(subject),
    };
    args.cluster
        .call(async |client| client.trust().unrevoke(request).await)
        .await?;
    Ok(format!("{name} is accepted again\n"))
}

/// Returns the selected user or certificate and its name for the output.
fn revocation_subject(args: &RevokeArgs) -> Result<(revoke_certificate_request::Subject, String)> {
    use revoke_certificate_request::Subject;

    if let Some(user) = args.user.as_ref().filter(|user| !user.is_empty()) {
        return Ok((Subject::User(user.clone()), format!("user {user}")));
    }

    let serial = args.serial.as_ref().filter(|serial| !serial.is_empty());
    let serial: Serial = serial
        .context("specify a serial number or --user")?
        .parse()?;
    Ok((
        Subject::Serial(serial.as_bytes().to_vec().into()),
        format!("certificate {serial}"),
    ))
}
