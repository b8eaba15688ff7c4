//! `kvorum cert`: client certificates, whose keys are created on the machine that uses them, and the list of all
//! certificates.

mod enroll;
mod output_files;
mod ownership;
mod renew;
mod revoke_check;
mod status;
mod usage_hint;

use clap::{Arg, ArgMatches, Command};
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, Serial, csr};
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CaStatusResponse, CertificateEntry, CertificateIssueRequest,
    CertificateIssueResponse, CertificateKind, CertificateListRequest, CertificateListResponse,
    RevokeCertificateRequest, RevokeCertificateResponse, revocation, revoke_certificate_request,
};
use rustls::pki_types::CertificateDer;

use super::endpoint::{self, call, with_endpoint_flags};
use super::member::client_urls;
use super::{lifetime, path, report, switch, text, text_of, wait_for};
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;
use crate::exit::ProcessExit;

pub(super) use enroll::get as by_token;
use output_files::{CreatedDirs, OutputFiles};
pub(super) use output_files::{names_files, write_public};
use status::CertificateStatuses;
pub(super) use usage_hint::operand;

const ISSUE: &str = "/kvorumpb.Trust/CertificateIssue";
const LIST: &str = "/kvorumpb.Trust/CertificateList";
const REVOKE: &str = "/kvorumpb.Trust/Revoke";
const UNREVOKE: &str = "/kvorumpb.Trust/Unrevoke";
/// Flag that permits the revocation of unlisted certificates.
const UNLISTED: &str = "unlisted";

const MANAGED: &str = "managed";
const NO_RENEWAL: &str = "no-renewal";
const OWNER: &str = "owner";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let name = || {
        Arg::new("name")
            .value_name("NAME")
            .required(true)
            .help("User of the certificate")
    };

    let client = Command::new("client")
        .about("Create a certificate for a client, and print the flags of etcdctl and kube-apiserver for it")
        .after_help("The private key is created here and never leaves this machine.")
        .arg(name())
        .arg(
            text(
                "token",
                "TOKEN",
                "Token of `kvorum token create --role client --name NAME`, in place of an administrator's certificate; \
                 - to read it from standard input",
            )
            .conflicts_with_all(["admin", "ttl", MANAGED, NO_RENEWAL, OWNER]),
        )
        .arg(switch(MANAGED, "Let the member on this host renew the certificate in --out-dir, permanently").conflicts_with(NO_RENEWAL))
        .arg(switch(NO_RENEWAL, "Do not let its holder renew the certificate: access ends when it expires"))
        .arg(text(OWNER, "USER[:GROUP]", "Owner of the files, by name or number [default: the current user]"));

    let renew = Command::new("renew")
        .about("Renew a client certificate, or all in --out-dir that are due")
        .after_help(
            "The certificate itself authorizes its renewal, even up to 30 days after it has expired; an administrator is \
             needed only for --admin and --ttl. The files are replaced atomically; clients that reload them need no restart.",
        )
        .arg(name().required(false).help("User of the certificate, which is renewed even if it is not due"))
        .arg(switch(
            "new-key",
            "Replace the private key, too; for a moment the two files do not match",
        ));

    let serial = Arg::new("serial")
        .value_name("SERIAL")
        .help("Serial number of a certificate, as shown by `kvorum cert list`");
    let user = text("user", "NAME", "All certificates of this user").conflicts_with("serial");
    let revoke = |name: &'static str, about: &'static str| {
        let command = Command::new(name).about(about);
        with_endpoint_flags(command.arg(serial.clone()).arg(user.clone()))
    };

    Command::new("cert")
        .about("Certificates for clients and members")
        .subcommand_required(true)
        .subcommand(with_endpoint_flags(made(client)))
        .subcommand(with_endpoint_flags(made(renew)))
        .subcommand(with_endpoint_flags(Command::new("list").about(
            "List all certificates: serial, kind, user or member, state, expiry, issuer",
        )))
        .subcommand(
            revoke(
                "revoke",
                "Revoke a certificate with its renewals, or all of a user, and close their connections",
            )
            .arg(switch(
                UNLISTED,
                "Also revoke what `kvorum cert list` does not show, as a user who has only a password",
            )),
        )
        .subcommand(revoke("unrevoke", "Undo a revocation"))
}

fn made(command: Command) -> Command {
    command
        .arg(path("out-dir", "DIR", "Directory for NAME.key, NAME.crt and ca.crt").default_value("."))
        .arg(switch(
            "admin",
            "Let it administer the certificate authority: tokens, certificates, revocations, rotation",
        ))
        .arg(lifetime("ttl", "Lifetime; if not given, that of the replaced certificate, or the cluster's default"))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let done = match matches.subcommand() {
        Some(("client", matches)) if matches.contains_id("token") => {
            return super::join::run_for_client(matches);
        }
        Some(("client", matches)) => wait_for(create(matches)),
        Some(("renew", matches)) if renew::is_by_administrator(matches) => {
            wait_for(replace(matches))
        }
        Some(("renew", matches)) => renew::run(matches),
        Some(("revoke", matches)) => wait_for(revoke(matches, REVOKE)),
        Some(("unrevoke", matches)) => wait_for(revoke(matches, UNREVOKE)),
        Some((_, matches)) => wait_for(list(matches)),
        None => Err("use client, renew, list, revoke or unrevoke".to_owned()),
    };
    report(done)
}

/// Creates a key and its first certificate.
async fn create(matches: &ArgMatches) -> Result<String, String> {
    let user = text_of(matches, "name");
    let out_dir = super::path_of(matches, "out-dir");
    let owner = matches
        .get_one::<String>(OWNER)
        .map(|text| ownership::parse(text))
        .transpose()?;
    let _empty = CreatedDirs::before(&out_dir);
    let output = OutputFiles::of(&out_dir, &user)?;
    if output.is_taken() {
        return Err(format!(
            "{} exists already: `kvorum cert renew {}` replaces it, or give another --out-dir",
            output.key.display(),
            operand(&user)
        ));
    }

    let is_managed = matches.get_flag(MANAGED);
    let mut request = CertificateIssueRequest {
        kind: CertificateKind::Client.into(),
        no_renewal: matches.get_flag(NO_RENEWAL),
        ..CertificateIssueRequest::default()
    };

    if is_managed {
        ownership::share_with_member(&output.dir, &endpoint::data_dir(matches))?;
        let dir = output
            .dir
            .to_str()
            .ok_or("--out-dir: the path is not valid UTF-8")?;
        request.managed_dir = dir.to_owned();
    }

    let bundle = issue(
        matches,
        &output,
        KeyPair::generate().map_err(shown)?,
        request,
    )
    .await?;
    if let Some(owner) = owner {
        ownership::set(&[&output.key, &output.cert], owner)?;
    }

    let addresses = addresses(matches).await?;
    let renewal = match (is_managed, matches.get_flag(NO_RENEWAL)) {
        (true, _) => "\nThe member on this host renews the certificate until it is revoked or its key is deleted.\n".to_owned(),
        (_, true) => String::new(),
        _ => {
            output.write_endpoints(&addresses)?;
            renew::timer_hint(&output.dir)
        }
    };
    Ok(usage_hint::usage_hint(&output, &user, &bundle, &addresses) + &renewal)
}

/// Replaces a certificate with the rights of an administrator.
async fn replace(matches: &ArgMatches) -> Result<String, String> {
    let user = text_of(matches, "name");
    let out_dir = super::path_of(matches, "out-dir");
    let _empty = CreatedDirs::before(&out_dir);
    let output = OutputFiles::of(&out_dir, &user)?;
    let key = renew::next_key(matches, &output)?;

    let request = CertificateIssueRequest {
        // Keeps the kind in the cluster's list.
        kind: CertificateKind::Unspecified.into(),
        replaces: output.serial().into(),
        ..CertificateIssueRequest::default()
    };
    let bundle = issue(matches, &output, key, request).await.map_err(|error| {
        let typed = operand(&user);
        format!("{error}; does `kvorum cert list` show it? If not, `kvorum cert client {typed}` creates a new one")
    })?;

    let addresses = addresses(matches).await?;
    Ok(usage_hint::usage_hint(&output, &user, &bundle, &addresses))
}

/// Completes a request from the flags, sends it, and writes the files.
async fn issue(
    matches: &ArgMatches,
    output: &OutputFiles,
    key: KeyPair,
    mut request: CertificateIssueRequest,
) -> Result<KeyPairChain, String> {
    request.csr_der = csr::create(&key).map_err(shown)?.into();
    request.user.clone_from(&output.user);
    request.ttl_s = matches.get_one("ttl").copied().unwrap_or_default();
    if matches.get_flag("admin") {
        request.set_kind(CertificateKind::Admin);
    }

    let issued: CertificateIssueResponse = call(matches, ISSUE, &request).await?;
    let chain = CertificateChain::new(certificates(issued.chain_der)).map_err(shown)?;
    let bundle = KeyPairChain::new(key, chain).map_err(shown)?;
    output.write(&bundle, &certificates(issued.bundle_der))?;
    Ok(bundle)
}

/// Returns the client URLs to print: those of the flags, or else of all members.
async fn addresses(matches: &ArgMatches) -> Result<Vec<String>, String> {
    let given = endpoint::addresses(matches)?;
    if !text_of(matches, "endpoints").is_empty() {
        return Ok(given);
    }
    // The certificate exists, so a failure here is no error.
    let told = client_urls(matches).await.unwrap_or_default();
    let known = if told.is_empty() { given } else { told };
    Ok(usage_hint::from_elsewhere(known))
}

pub(super) fn certificates(der: Vec<impl Into<Vec<u8>>>) -> Vec<CertificateDer<'static>> {
    der.into_iter()
        .map(|der| CertificateDer::from(der.into()))
        .collect()
}

fn shown(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn list(matches: &ArgMatches) -> Result<String, String> {
    let told: CertificateListResponse = call(matches, LIST, &CertificateListRequest {}).await?;
    let status: CaStatusResponse = call(matches, super::ca::STATUS, &CaStatusRequest {}).await?;
    endpoint::warn_if_stale(told.is_stale);
    let states = CertificateStatuses::of(&told, status.stage(), time::now());
    let all = told.certificates.iter();
    let mut lines: String = all.map(|c| line(c, states.shown(c))).collect();

    for denial in &told.denied {
        if let Some(revocation::Subject::User(user)) = &denial.subject {
            lines.push_str(&format!(
                "user {}: nothing accepted since {}, by {}\n",
                escape_for_terminal(user),
                time::format_utc(denial.since_unix_s),
                escape_for_terminal(&denial.denied_by)
            ));
        }
    }

    Ok(lines)
}

fn line(certificate: &CertificateEntry, state: &str) -> String {
    let kind = match certificate.kind() {
        CertificateKind::Node => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "admin",
        CertificateKind::Unspecified => "unknown",
    };
    format!(
        "{}, {kind}, {}, {state}, {}, {}\n",
        Serial::from_bytes(&certificate.serial),
        escape_for_terminal(&certificate.subject),
        time::format_utc(certificate.not_after_unix_s),
        escape_for_terminal(&certificate.issued_by)
    )
}

async fn revoke(matches: &ArgMatches, call_path: &str) -> Result<String, String> {
    use revoke_certificate_request::Subject;

    let user = text_of(matches, "user");
    let text = text_of(matches, "serial");
    let (subject, what) = match (user.is_empty(), text.is_empty()) {
        (true, true) => return Err("give a serial number, or a --user".into()),
        (false, _) => (Subject::User(user.clone()), format!("user {user}")),
        _ => {
            let serial: Serial = text.parse().map_err(shown)?;
            let what = format!("certificate {serial}");
            (Subject::Serial(serial.as_bytes().to_vec().into()), what)
        }
    };
    if call_path == REVOKE && !matches.get_flag(UNLISTED) {
        let told: CertificateListResponse = call(matches, LIST, &CertificateListRequest {}).await?;
        revoke_check::check(&subject, &told.certificates)?;
    }

    let request = RevokeCertificateRequest {
        subject: Some(subject),
    };
    let _: RevokeCertificateResponse = call(matches, call_path, &request).await?;
    let outcome = if call_path == REVOKE {
        "is revoked on all members"
    } else {
        "is accepted again"
    };
    Ok(format!("{what} {outcome}\n"))
}
