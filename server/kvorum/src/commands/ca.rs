//! `kvorum ca`: management of the cluster CA.

mod rotation_status;

use std::path::PathBuf;

use clap::{ArgMatches, Command};
use kvorum_pki::secret_files::CA_PEM;
use kvorum_pki::{TrustDomain, Validity, certificates_to_pem};
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CaStatusResponse, RevocationListRequest, RevocationListResponse, RotateAction,
    RotateCaRequest, RotationStage,
};

use super::cert::{certificates, write_public};
use super::endpoint::{call, data_dir, warn_if_stale, with_endpoint_flags};
use super::{lifetime, path, read_settings, report, switch, wait_for};
use crate::commands::output::time;
use crate::config::Config;
use crate::data_dir::files::PKI;
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::{cli_flags, member_pki};

pub(super) const STATUS: &str = "/kvorumpb.Trust/TrustStatus";
const REVOCATION_LIST: &str = "/kvorumpb.Trust/RevocationList";
const ROTATE: &str = "/kvorumpb.Trust/RotateCa";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let rotate = Command::new("rotate")
        .about("Replace the root certificate without interruption")
        .after_help(
            "Members start to trust the new root, then the certificate authority switches to it, then members get new \
             certificates, then clients do within the grace period, then the old root is removed. Each step continues \
             after a crash. `kvorum ca status` shows the progress.",
        )
        .arg(
            lifetime("grace", "Time after which certificates of the old root are rejected [default: none; the old root stays while a valid certificate needs it]"),
        )
        .arg(switch(
            "without-members",
            "Continue a rotation without the members that the leader cannot reach; they need `kvorum rejoin` afterwards",
        ))
        .arg(switch(
            "end-grace",
            "End the grace period of a rotation in step 4; clients that still use a certificate of the old root are \
             refused",
        ));

    let revocation_list = Command::new("crl")
        .about("Print the list of revoked certificates (X.509 CRL), as PEM, for verifiers outside of the cluster")
        .after_help(
            "Members need no such list: a revocation reaches all of them at once. The list contains serial numbers, \
             including those of revoked users' certificates, and is signed by the current issuing certificate.",
        )
        .arg(path("out", "FILE", "File for the list, instead of standard output; replaced atomically"))
        .arg(lifetime("ttl", "When the next list is due").default_value("7d"));

    let create = Command::new("create")
        .about("Create a certificate authority for a cluster that runs without certificates, on one of its stopped \
                members")
        .after_help(
            "New clusters create it at their first start and do not need this command. Run it on one member only, with \
             the settings that the member will run with: https:// beside http:// in --listen-peer-urls while the \
             other members use http://. The manual's page on security has all the steps.",
        );

    Command::new("ca")
        .about("Show, export and rotate the cluster's own certificate authority")
        .subcommand_required(true)
        .subcommand(with_endpoint_flags(Command::new("status").about(
            "Show the certificate authority, the certificates of the members, and the progress of a rotation",
        )))
        .subcommand(with_endpoint_flags(rotate))
        .subcommand(with_endpoint_flags(
            Command::new("export")
                .about("Print the root certificates that clients must trust, as PEM"),
        ))
        .subcommand(with_endpoint_flags(revocation_list))
        .subcommand(cli_flags::with_flags(create))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let done = match matches.subcommand() {
        Some(("create", matches)) => match read_settings(matches) {
            Ok(settings) => create(&settings),
            Err(exit) => return exit,
        },
        Some(("rotate", matches)) => wait_for(rotate(matches)),
        Some(("export", matches)) => wait_for(export(matches)),
        Some(("crl", matches)) => wait_for(revocation_list(matches)),
        Some((_, matches)) => wait_for(show(matches)),
        None => Err("use status, rotate, export, crl or create".to_owned()),
    };
    report(done)
}

fn create(settings: &Config) -> Result<String, String> {
    owner::check(&settings.data_dir, "ca create ...")?;
    let domain = member_pki::create(settings)?;
    Ok(format!(
        "created the certificate authority of trust domain {domain} and this member's certificates in {}\n\n\
         start this member with the same settings; then, for each other member, here: kvorum token create --role \
         rejoin --member ID\n",
        settings.data_dir.join(PKI).display()
    ))
}

async fn status(matches: &ArgMatches) -> Result<CaStatusResponse, String> {
    let status: CaStatusResponse = call(matches, STATUS, &CaStatusRequest {}).await?;
    warn_if_stale(status.is_stale);
    Ok(status)
}

async fn export(matches: &ArgMatches) -> Result<String, String> {
    match status(matches).await {
        Ok(status) => Ok(certificates_to_pem(&certificates(status.bundle_der))),
        // The member on this host may be stopped.
        Err(error) if !matches.contains_id("endpoints") => {
            std::fs::read_to_string(data_dir(matches).join(PKI).join(CA_PEM)).map_err(|_| error)
        }
        Err(error) => Err(error),
    }
}

async fn revocation_list(matches: &ArgMatches) -> Result<String, String> {
    let life_s = matches.get_one("ttl").copied().unwrap_or_default();
    let request = RevocationListRequest { life_s };
    let told: RevocationListResponse = call(matches, REVOCATION_LIST, &request).await?;
    match matches.get_one::<PathBuf>("out") {
        None => Ok(told.pem),
        Some(out) => {
            write_public(out, told.pem.as_bytes())?;
            Ok(String::new())
        }
    }
}

async fn show(matches: &ArgMatches) -> Result<String, String> {
    let told = status(matches).await?;
    let look = RotateCaRequest {
        action: RotateAction::Status.into(),
        ..RotateCaRequest::default()
    };
    let mut lines = status_lines(&told);
    lines.push_str(&rotation_status::lines(
        &call(matches, ROTATE, &look).await?,
    ));
    Ok(lines)
}

async fn rotate(matches: &ArgMatches) -> Result<String, String> {
    let without_members = matches.get_flag("without-members");
    let end_grace = matches.get_flag("end-grace");
    if end_grace {
        rotation_status::may_end_grace(status(matches).await?.stage())?;
    }

    let action = if without_members || end_grace {
        RotateAction::Force
    } else {
        RotateAction::Start
    };
    let request = RotateCaRequest {
        action: action.into(),
        grace_s: matches.get_one("grace").copied().unwrap_or_default(),
        without_members,
        end_grace,
    };
    let told = call(matches, ROTATE, &request).await?;
    Ok(rotation_status::lines(&told))
}

fn status_lines(told: &CaStatusResponse) -> String {
    let domain = <[u8; 16]>::try_from(&told.domain[..]).map(TrustDomain);
    let domain = domain.map_or_else(|_| "unreadable".to_owned(), |domain| domain.to_string());
    let mut lines = format!("trust domain {domain}\n");
    for root in certificates(told.bundle_der.clone()) {
        let validity = Validity::from_certificate(&root);
        let until = validity.map_or_else(
            |error| error.to_string(),
            |validity| time::format_expiry(validity.not_after_unix),
        );
        lines.push_str(&format!("root, {until}\n"));
    }

    lines.push_str(&format!(
        "issuing authority, {}\n",
        time::format_expiry(told.issuer_not_after_unix_s)
    ));
    for member in &told.members {
        lines.push_str(&format!(
            "member {:x}, until {}{}\n",
            member.member_id,
            time::format_utc(member.not_after_unix_s),
            match (member.bundle == told.bundle, told.stage()) {
                (true, _) => String::new(),
                // The member is not receiving the root, and without it cannot request it.
                (false, RotationStage::None) => format!(
                    ", does not know all roots: if it has been running for a minute, `kvorum token create --role \
                     rejoin --member {:x}` creates a token for `kvorum rejoin` there",
                    member.member_id
                ),
                (false, _) => ", does not know all roots yet".to_owned(),
            }
        ));
    }

    lines
}
