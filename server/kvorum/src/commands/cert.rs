//! `kvorum cert`: issues, renews, lists and revokes certificates. Private keys are generated locally and never sent.

mod enroll;
mod existing;
mod output_files;
mod ownership;
mod renew;
mod revoke_check;
mod usage_hint;

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, Subcommand};
use kvorum_admin_api::members::Membership;
use kvorum_admin_api::{
    CertificateKind, CertificateState, CertificateSummary, Empty, IssueCertificateRequest,
    IssuedCertificate, MemberRole, RevocationScopes, RevocationTarget, RevokeRequest, base64,
};
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, Serial, certificates_from_pem, csr};
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};

use super::client::{AdminClient, EndpointArgs, ca_status, rename_user_flag};
use super::key_access::KeyAccessArgs;
use super::status::columns;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;
use crate::error_chain::error_chain;
use crate::host::sudo;

pub(super) use enroll::enroll;
pub(super) use existing::RequestedCertificate;
use output_files::{CreatedDirs, OutputFiles};
pub(super) use output_files::{absolute, check_file_name, write_public};
use usage_hint::operand;

const CLIENT_HELP: &str = "\
The private key is generated locally and never leaves this host. The command prints the matching
flags for etcdctl and kube-apiserver.

--prefix and --all-keys create the user NAME and the role app:NAME, which apply to all certificates
with that name.";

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
        /// Confirm that the certificate's current renewal is revoked too
        #[arg(long, conflicts_with = "user")]
        with_renewals: bool,
        #[command(flatten)]
        args: RevokeArgs,
    },
    /// Undo a revocation
    Unrevoke(RevokeArgs),
}

#[derive(Debug, Args)]
#[command(mut_arg("admin", |admin| admin.conflicts_with("keys")))]
pub(crate) struct ClientArgs {
    /// User name
    name: String,
    /// Authenticate with a token from `kvorum token create --role client --name NAME` instead of an admin certificate
    /// (use - to read it from standard input)
    #[arg(long, conflicts_with_all = ["admin", "ttl", "managed", "no_renewal", "owner", "keys"])]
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
    access: KeyAccessArgs,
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
    /// Grant an administrator's rights, which allow every kvorum command
    #[arg(long)]
    admin: bool,
    /// Certificate lifetime [default: that of the replaced certificate, or the cluster default]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    ttl: Option<i64>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
#[command(mut_arg("login", rename_user_flag))]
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
                    let mut token = super::join_token::read_token(token)?;

                    // This host may reach the members only through a tunnel. The token still pins their CA.
                    let endpoints = args.issue.cluster.explicit_urls();
                    let addresses = endpoints.iter().map(|url| renew::address(url));
                    token.addresses.splice(..0, addresses);
                    if let Some(output) =
                        existing::enrolled(&token, &args.issue.out_dir, &args.name)
                    {
                        return existing::confirm_enrolled(args.issue, &output);
                    }
                    enroll(&token, &args.issue.out_dir, &args.name, &endpoints)
                }
                None => create(&args),
            },
            Self::Renew(args) => match &args.name {
                Some(user) if renew::is_by_administrator(&args.issue, user)? => {
                    replace(&args, user)
                }
                _ => renew::run(&args),
            },
            Self::List { json, cluster } => list(&cluster.client()?, json),
            Self::Revoke {
                unlisted,
                with_renewals,
                args,
            } => revoke(&args, unlisted, with_renewals),
            Self::Unrevoke(args) => unrevoke(&args),
        }
    }
}

/// Generates a key and obtains its first certificate.
fn create(args: &ClientArgs) -> Result<String> {
    let user = &args.name;
    let cluster = &args.issue.cluster;
    let owner = args.owner.as_deref().map(ownership::parse).transpose()?;
    let sudo_user = sudo::owner_of(&args.issue.out_dir).filter(|_| !args.managed);
    let owner = owner.or(sudo_user.map(|(uid, gid)| (uid, Some(gid))));

    let _cleanup = CreatedDirs::before(&args.issue.out_dir);
    let output = OutputFiles::new(&args.issue.out_dir, user)?;
    if output.key_exists() {
        existing::check(args, &cluster.client()?, &output).map_err(|difference| {
            anyhow!(
                "{} already exists: {}\nMove it to issue a new certificate, or specify another --out-dir",
                output.key.display(),
                error_chain(&difference)
            )
        })?;
        return Ok(format!(
            "{} is valid and as requested; nothing changed\n",
            output.cert.display()
        ));
    }

    let mut request = IssueCertificateRequest {
        no_renewal: args.no_renewal,
        ..IssueCertificateRequest::default()
    };
    if args.managed {
        ownership::share_with_member(&output.dir, &cluster.data_dir())?;
        let dir = output
            .dir
            .to_str()
            .context("--out-dir: the path is not valid UTF-8")?;
        request.managed_dir = Some(dir.to_owned());
    }

    let client = cluster.client()?;
    if !args.issue.admin {
        args.access.grant(&client, user)?;
    }
    let bundle = issue(&client, &args.issue, &output, KeyPair::generate()?, request)?;
    if let Some(owner) = owner {
        ownership::set(&[&output.key, &output.cert], owner)?;
    }

    let addresses = addresses(&client, cluster)?;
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
fn replace(args: &RenewArgs, user: &str) -> Result<String> {
    let _cleanup = CreatedDirs::before(&args.issue.out_dir);
    let output = OutputFiles::new(&args.issue.out_dir, user)?;
    let key = renew::next_key(args, &output)?;

    let request = IssueCertificateRequest {
        replaces: output.serial().map(|serial| serial.to_string()),
        ..IssueCertificateRequest::default()
    };
    let client = args.issue.cluster.client()?;
    let bundle = issue(&client, &args.issue, &output, key, request).map_err(|error| {
        anyhow!(
            "{}\nIf `kvorum cert list` does not show the certificate, issue a new one with `kvorum cert client {}`",
            error_chain(&error),
            operand(user)
        )
    })?;

    let addresses = addresses(&client, &args.issue.cluster)?;
    Ok(usage_hint::usage_hint(&output, user, &bundle, &addresses))
}

/// Completes the request from the arguments, sends it and writes the files.
fn issue(
    client: &AdminClient,
    args: &IssueArgs,
    output: &OutputFiles,
    key: KeyPair,
    mut request: IssueCertificateRequest,
) -> Result<KeyPairChain> {
    request.csr = base64::encode(&csr::create(&key)?);
    request.user.clone_from(&output.user);
    request.ttl_s = args.ttl.unwrap_or_default();
    request.is_admin = args.admin;

    let issued: IssuedCertificate = client.post("/admin/v1/ca/certificates", &request)?;
    let chain = CertificateChain::from_pem(issued.chain_pem.as_bytes())?;
    let bundle = KeyPairChain::new(key, chain)?;
    output.write(
        &bundle,
        &certificates_from_pem(issued.roots_pem.as_bytes())?,
    )?;
    Ok(bundle)
}

/// Returns the client URLs to print: those that the user has specified, or else those of all voters.
fn addresses(client: &AdminClient, cluster: &EndpointArgs) -> Result<Vec<String>> {
    let specified = cluster.options()?.endpoints;
    if !specified.is_empty() {
        return Ok(specified);
    }

    // The certificate has already been issued, so this lookup must not fail the command.
    let Membership { members, .. } = client.get("/admin/v1/members").unwrap_or_default();
    let voters = members
        .into_iter()
        .filter(|member| member.role != MemberRole::Learner);
    let mut urls: Vec<_> = voters.flat_map(|member| member.client_urls).collect();
    if urls.is_empty() {
        urls.extend(
            cluster
                .resolve()?
                .into_iter()
                .map(|endpoint| endpoint.address),
        );
    }
    Ok(usage_hint::prefer_remote(urls))
}

pub(super) fn certificates(der: Vec<impl Into<Vec<u8>>>) -> Vec<CertificateDer<'static>> {
    der.into_iter()
        .map(|der| CertificateDer::from(der.into()))
        .collect()
}

fn list(client: &AdminClient, is_json: bool) -> Result<String> {
    let status = ca_status(client)?;
    let entries = status.certificates.iter();
    let revoked_users = status
        .revocations
        .iter()
        .filter_map(|entry| match &entry.target {
            RevocationTarget::User(user) => Some((
                user,
                time::format_utc(entry.since_unix_s),
                &entry.revoked_by,
            )),
            RevocationTarget::Serial(_) => None,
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

const fn kind_name(certificate: &CertificateSummary) -> &'static str {
    match certificate.kind {
        CertificateKind::Member => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "admin",
    }
}

const fn state_name(certificate: &CertificateSummary) -> &'static str {
    match certificate.state {
        CertificateState::Valid => "valid",
        CertificateState::Replaced => "replaced",
        CertificateState::Expired => "expired",
        CertificateState::RootRemoved => "issued by a removed root, not accepted",
        CertificateState::Revoked => "revoked",
        CertificateState::MemberRemoved => "revoked (its member was removed)",
    }
}

/// Returns the user's name or the member's ID.
fn subject(certificate: &CertificateSummary) -> &str {
    certificate
        .member_id
        .as_ref()
        .unwrap_or(&certificate.subject)
}

fn entry_row(certificate: &CertificateSummary) -> [String; 6] {
    [
        certificate.serial.clone(),
        kind_name(certificate).to_owned(),
        escape_for_terminal(subject(certificate)),
        state_name(certificate).to_owned(),
        time::format_utc(certificate.not_after_unix_s),
        escape_for_terminal(&certificate.issued_by),
    ]
}

fn entry_json(certificate: &CertificateSummary) -> Value {
    json!({
        "serial": certificate.serial,
        "type": kind_name(certificate),
        "subject": subject(certificate),
        "status": state_name(certificate),
        "expires": time::format_utc(certificate.not_after_unix_s),
        "issued_by": certificate.issued_by,
    })
}

fn revoke(args: &RevokeArgs, allow_unlisted: bool, with_renewals: bool) -> Result<String> {
    let (target, name) = revocation_target(args)?;
    let client = args.cluster.client()?;
    let listed = ca_status(&client)?.certificates;
    if !allow_unlisted {
        revoke_check::check(&target, &listed)?;
    }

    let affected = RevocationScopes::new(&listed).affected(&target);
    let request = RevokeRequest::new(target, with_renewals);
    let Empty {} = client.post("/admin/v1/ca/revoke", &request)?;

    let mut text = format!("{name} is revoked on all members\n");
    for certificate in affected {
        let [serial, kind, subject, state, ..] = entry_row(certificate);
        text += &format!("  no longer accepted: {serial}, {kind} {subject}, was {state}\n");
    }
    Ok(text)
}

fn unrevoke(args: &RevokeArgs) -> Result<String> {
    let (target, name) = revocation_target(args)?;
    let Empty {} = args
        .cluster
        .client()?
        .post("/admin/v1/ca/unrevoke", &target)?;
    Ok(format!("{name} is accepted again\n"))
}

/// Returns the selected user or certificate and its name for the output.
fn revocation_target(args: &RevokeArgs) -> Result<(RevocationTarget, String)> {
    if let Some(user) = args.user.as_ref().filter(|user| !user.is_empty()) {
        return Ok((RevocationTarget::User(user.clone()), format!("user {user}")));
    }

    let serial = args.serial.as_ref().filter(|serial| !serial.is_empty());
    let serial: Serial = serial
        .context("specify a serial number or --user")?
        .parse()?;
    Ok((
        RevocationTarget::Serial(serial.to_string()),
        format!("certificate {serial}"),
    ))
}
