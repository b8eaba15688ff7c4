//! `kvorum cert`: client certificates, whose keys are created on the machine that uses them, and the list of all
//! certificates.

mod enroll;
mod output_files;
mod revoke_check;
mod status;
mod usage_hint;

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, Serial, csr};
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CaStatusResponse, CertificateEntry, CertificateIssueRequest,
    CertificateIssueResponse, CertificateKind, CertificateListRequest, CertificateListResponse,
    RevokeCertificateRequest, RevokeCertificateResponse, revocation, revoke_certificate_request,
};
use rustls::pki_types::CertificateDer;

use super::endpoint::{self, call, with_endpoint_flags};
use super::escape::escape_for_terminal;
use super::member::client_urls;
use super::{lifetime, path, report, switch, text, text_of, time, wait_for};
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
            .conflicts_with_all(["admin", "ttl"]),
        );
    let renew = Command::new("renew")
        .about("Replace a certificate that `cert client` has created")
        .after_help("The files are replaced atomically; clients that reload them need no restart.")
        .arg(name())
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
                "Revoke a certificate, or all of a user, and close their connections",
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
        Some(("client", matches)) => wait_for(client(matches, false)),
        Some(("renew", matches)) => wait_for(client(matches, true)),
        Some(("revoke", matches)) => wait_for(revoke(matches, REVOKE)),
        Some(("unrevoke", matches)) => wait_for(revoke(matches, UNREVOKE)),
        Some((_, matches)) => wait_for(list(matches)),
        None => Err("use client, renew, list, revoke or unrevoke".to_owned()),
    };
    report(done)
}

async fn client(matches: &ArgMatches, again: bool) -> Result<String, String> {
    let user = text_of(matches, "name");
    let typed = operand(&user);
    let out_dir: PathBuf = super::path_of(matches, "out-dir");
    let _empty = CreatedDirs::before(&out_dir);
    let output = OutputFiles::of(&out_dir, &user)?;
    let (file, new_key) = (output.key.display(), || KeyPair::generate().map_err(shown));
    let (key, replaces, kind, help) = match (again, output.is_taken()) {
        (false, true) => {
            return Err(format!(
                "{file} exists already: `kvorum cert renew {typed}` replaces it, or give another --out-dir"
            ));
        }
        (true, false) => {
            return Err(format!(
                "{file} does not exist: `kvorum cert client {typed}` creates it"
            ));
        }
        (false, false) => (
            new_key()?,
            Vec::new(),
            CertificateKind::Client,
            String::new(),
        ),
        (true, true) => (
            match matches.get_flag("new-key") {
                true => new_key()?,
                // So that a client that reads both files between the two writes still gets a matching pair.
                false => output_files::read_key(&output.key)?,
            },
            output.serial(),
            // Keeps the kind in the cluster's list.
            CertificateKind::Unspecified,
            format!(
                "; does `kvorum cert list` show it? If not, `kvorum cert client {typed}` creates a new one"
            ),
        ),
    };
    let kind = match matches.get_flag("admin") {
        true => CertificateKind::Admin,
        false => kind,
    };
    let request = CertificateIssueRequest {
        csr_der: csr::create(&key).map_err(shown)?.into(),
        kind: kind.into(),
        user: user.clone(),
        ttl_s: matches.get_one("ttl").copied().unwrap_or_default(),
        replaces: replaces.into(),
    };
    let issued = call(matches, ISSUE, &request).await;
    let issued: CertificateIssueResponse = issued.map_err(|error| format!("{error}{help}"))?;
    let chain = CertificateChain::new(certificates(issued.chain_der)).map_err(shown)?;
    let bundle = KeyPairChain::new(key, chain).map_err(shown)?;
    output.write(&bundle, &certificates(issued.bundle_der))?;
    let addresses = addresses(matches).await?;
    Ok(usage_hint::usage_hint(&output, &user, &bundle, &addresses))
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
    let (user, text) = (text_of(matches, "user"), text_of(matches, "serial"));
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
    let outcome = match call_path == REVOKE {
        true => "is revoked on all members",
        false => "is accepted again",
    };
    Ok(format!("{what} {outcome}\n"))
}
