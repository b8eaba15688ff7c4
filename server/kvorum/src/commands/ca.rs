//! `kvorum ca`: management of the cluster CA.

mod rotation_status;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use kvorum_pki::secret_files::CA_PEM;
use kvorum_pki::{TrustDomain, Validity, certificates_to_pem};
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CaStatusResponse, RevocationListRequest, RotateAction, RotateCaRequest,
    RotationStage,
};

use super::cert::{certificates, write_public};
use super::endpoint::{EndpointArgs, warn_if_stale};
use super::{block_on, read_settings};
use crate::cli_flags::SettingFlags;
use crate::commands::output::time;
use crate::config::Config;
use crate::data_dir::files::PKI;
use crate::data_dir::owner;
use crate::member_pki;

const ROTATE_HELP: &str = "\
A rotation has five steps: members trust the new root, the CA switches to it, member certificates
are reissued, clients renew theirs during the grace period, and the old root is removed. A rotation
resumes after a crash. Use `kvorum ca status` to follow its progress.";

const CRL_HELP: &str = "\
The CRL is for external verifiers; revocations reach all members immediately without it. It lists
serial numbers, including those of revoked users' certificates, and is signed by the issuing CA.";

const CREATE_HELP: &str = "\
New clusters create a CA automatically and do not need this command. Run it on one stopped member
only, with the settings that member will use. While other members still use http://, include both
an https:// and an http:// URL in --listen-peer-urls. See the security chapter of the manual.";

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Show the CA, member certificates and rotation progress
    Status(EndpointArgs),
    /// Rotate the root CA without downtime
    #[command(after_help = ROTATE_HELP)]
    Rotate(RotateArgs),
    /// Print the trusted root certificates (PEM)
    Export(EndpointArgs),
    /// Print the certificate revocation list (PEM)
    #[command(after_help = CRL_HELP)]
    Crl(CrlArgs),
    /// Create a CA for an existing cluster that runs without certificates
    #[command(after_help = CREATE_HELP)]
    Create(SettingFlags),
}

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    /// Grace period after which certificates from the old root are rejected [default: keep the old root while a valid
    /// certificate depends on it]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    grace: Option<i64>,
    /// Continue a rotation without unreachable members; they need `kvorum rejoin` afterward
    #[arg(long)]
    skip_unreachable: bool,
    /// End the grace period (step 4) now; clients with a certificate from the old root are rejected
    #[arg(long)]
    end_grace: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CrlArgs {
    /// Output file, replaced atomically [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Validity period of the CRL
    #[arg(long, value_name = "DURATION", default_value = "7d")]
    #[arg(allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    ttl: i64,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl CaCommand {
    pub(super) fn run(self) -> Result<String> {
        match self {
            Self::Status(cluster) => block_on(show(&cluster)),
            Self::Rotate(args) => block_on(rotate(&args)),
            Self::Export(cluster) => block_on(export(&cluster)),
            Self::Crl(args) => block_on(revocation_list(&args)),
            Self::Create(settings) => create(&read_settings(&settings.flags)?),
        }
    }
}

fn create(settings: &Config) -> Result<String> {
    owner::check(&settings.data_dir, "ca create ...")?;
    let domain = member_pki::create(settings)?;

    Ok(format!(
        "created the certificate authority for trust domain {domain} and this member's certificates in {}\n\n\
         Start this member with the same settings. Then, for each other member, run on this host: kvorum token create \
         --role rejoin --member ID\n",
        settings.data_dir.join(PKI).display()
    ))
}

async fn status(cluster: &EndpointArgs) -> Result<CaStatusResponse> {
    let status = cluster
        .call(async |client| client.trust().trust_status(CaStatusRequest {}).await)
        .await?;
    warn_if_stale(status.is_stale);
    Ok(status)
}

async fn export(cluster: &EndpointArgs) -> Result<String> {
    match status(cluster).await {
        Ok(status) => Ok(certificates_to_pem(&certificates(status.bundle_der))),
        // The local member may be stopped; fall back to its copy of the roots.
        Err(error) if cluster.endpoints.is_none() => {
            std::fs::read_to_string(cluster.data_dir().join(PKI).join(CA_PEM)).map_err(|_| error)
        }
        Err(error) => Err(error),
    }
}

async fn revocation_list(args: &CrlArgs) -> Result<String> {
    let lifetime_s = args.ttl;
    let request = RevocationListRequest { lifetime_s };
    let response = args
        .cluster
        .call(async |client| client.trust().revocation_list(request).await)
        .await?;

    match &args.out {
        None => Ok(response.pem),
        Some(out) => {
            write_public(out, response.pem.as_bytes())?;
            Ok(String::new())
        }
    }
}

async fn show(cluster: &EndpointArgs) -> Result<String> {
    let status = status(cluster).await?;
    let request = RotateCaRequest {
        action: RotateAction::Status.into(),
        ..RotateCaRequest::default()
    };
    let rotation = cluster
        .call(async |client| client.trust().rotate_ca(request).await)
        .await?;

    Ok(format_status(&status) + &rotation_status::format_status(&rotation))
}

async fn rotate(args: &RotateArgs) -> Result<String> {
    if args.end_grace {
        rotation_status::check_can_end_grace(status(&args.cluster).await?.stage())?;
    }

    let action = if args.skip_unreachable || args.end_grace {
        RotateAction::Force
    } else {
        RotateAction::Start
    };
    let request = RotateCaRequest {
        action: action.into(),
        grace_s: args.grace.unwrap_or_default(),
        without_members: args.skip_unreachable,
        end_grace: args.end_grace,
    };
    let response = args
        .cluster
        .call(async |client| client.trust().rotate_ca(request).await)
        .await?;
    Ok(rotation_status::format_status(&response))
}

fn format_status(status: &CaStatusResponse) -> String {
    let domain = <[u8; 16]>::try_from(&status.domain[..]).map(TrustDomain);
    let domain = domain.map_or_else(|_| "invalid".to_owned(), |domain| domain.to_string());
    let mut lines = format!("trust domain {domain}\n");
    for root in certificates(status.bundle_der.clone()) {
        let validity = Validity::from_certificate(&root);
        let expiry = validity.map_or_else(
            |error| error.to_string(),
            |validity| time::format_expiry(validity.not_after_unix),
        );
        lines.push_str(&format!("root, {expiry}\n"));
    }

    for member in &status.members {
        lines.push_str(&format!(
            "member {:x}, expires {}{}\n",
            member.member_id,
            time::format_utc(member.not_after_unix_s),
            match (member.bundle_version == status.bundle, status.stage()) {
                (true, _) => String::new(),
                // No rotation will deliver the missing root, and the member cannot connect to request it.
                (false, RotationStage::None) => format!(
                    ", does not trust all roots: if this persists for a minute, run `kvorum token create --role \
                     rejoin --member {:x}` and use the token with `kvorum rejoin` on that member",
                    member.member_id
                ),
                (false, _) => ", does not trust all roots yet".to_owned(),
            }
        ));
    }

    lines
}
