//! `kvorum ca`: management of the cluster CA.

mod rotation_status;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use kvorum_admin_api::queries::CrlQuery;
use kvorum_admin_api::{
    CertificateKind, ClusterCaStatus, Empty, RevocationList, RootState, RotateCaRequest, endpoints,
};
use kvorum_daemon::config::HostSettings;
use kvorum_daemon::data_dir::owner;
use kvorum_daemon::startup::certificates;
use kvorum_pki::safe_path;
use kvorum_pki::secret_files::CA_PEM;
use kvorum_storage::data_dir::PKI;
use kvorum_types::Timestamp;
use serde_json::json;

use crate::client::{AdminClient, EndpointArgs, ca_status};
use crate::credentials::write_public;
use crate::output::escape::escape_for_terminal;
use crate::output::file::output_file_parser;
use crate::output::report::JsonFlag;
use crate::output::time;
use crate::read_settings;
use crate::setting_flags::SettingFlags;

const ROTATE_HELP: &str = "\
A rotation has four steps: members trust the new root, the CA switches to it, member certificates
are reissued, and the old root is removed. Clients keep their access, and need neither a renewal nor
a restart. A rotation resumes after a crash. Use `kvorum ca status` to follow its progress.";

const CRL_HELP: &str = "\
The CRL is for external verifiers; revocations reach all members immediately without it. It lists
serial numbers, including those of revoked users' certificates, and is signed by the issuing CA.";

const CREATE_HELP: &str = "\
New clusters create a CA automatically and do not need this command. Run it on one stopped member
only, with the settings that member will use. While other members still use http://, include both
an https:// and an http:// URL in --listen-peer-urls. See \"Enable TLS in a running cluster\" in
the manual.";

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Show the CA, member certificates and rotation progress
    Status {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Rotate the root CA without downtime
    #[command(after_help = ROTATE_HELP)]
    Rotate(RotateArgs),
    /// Print the trusted root certificates (PEM)
    Export {
        /// Print a certificate for browsers instead, which is valid only for the names of the members
        #[arg(long)]
        browser: bool,
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Print the certificate revocation list (PEM)
    #[command(after_help = CRL_HELP)]
    Crl(CrlArgs),
    /// Create a CA for an existing cluster that runs without certificates
    #[command(after_help = CREATE_HELP)]
    Create(SettingFlags),
}

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    /// Continue a rotation without unreachable members; they need `kvorum member rejoin` afterward
    #[arg(long)]
    skip_unreachable: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CrlArgs {
    /// Output file, replaced atomically [default: standard output]
    #[arg(long, value_name = "FILE", value_parser = output_file_parser(), conflicts_with = "json")]
    out: Option<PathBuf>,
    /// Validity period of the CRL
    #[arg(long, value_name = "DURATION", default_value = "7d")]
    #[arg(allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    ttl: i64,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl CaCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Status { json, cluster } => {
                let client = cluster.client()?;
                json.render(&ca_status(&client)?, |status| {
                    let rotation = rotation_status::format_status(status.rotation.as_ref());
                    format_status(status) + &rotation
                })
            }
            Self::Rotate(args) => rotate(&args),
            Self::Export {
                browser,
                json,
                cluster,
            } => {
                let pem = if browser {
                    export_for_browsers(&cluster.client()?)?
                } else {
                    export(&cluster)?
                };
                json.render(&json!({ "pem": pem }), |_| pem)
            }
            Self::Crl(args) => revocation_list(&args),
            Self::Create(settings) => create(&read_settings(&settings.flags)?),
        }
    }
}

fn create(settings: &HostSettings) -> Result<String> {
    owner::check(&settings.data_dir, "ca create ...")?;
    let domain = certificates::create(settings)?;

    Ok(format!(
        "created the certificate authority for trust domain {domain} and this member's certificates in {}\n\n\
         Start this member with the same settings. Then, for each other member, run `kvorum token create \
         --role rejoin --member ID` on this host.\n",
        settings.data_dir.join(PKI).display()
    ))
}

fn export(cluster: &EndpointArgs) -> Result<String> {
    match ca_status(&cluster.client()?) {
        Ok(mut status) => {
            status
                .roots
                .retain(|root| root.state != RootState::Compromised);
            Ok(status.roots.into_iter().map(|root| root.pem).collect())
        }
        // The local member may be stopped; fall back to its copy of the roots.
        Err(error) if cluster.is_local()? => {
            safe_path::read_to_string(&cluster.data_dir().join(PKI).join(CA_PEM)).map_err(|_| error)
        }
        Err(error) => Err(error),
    }
}

fn export_for_browsers(client: &AdminClient) -> Result<String> {
    let certificate = client.get(endpoints::GetBrowserCertificate)?;
    eprintln!(
        "valid until {}, and only for: {}",
        Timestamp::from_unix_s(certificate.not_after_unix_s),
        escape_for_terminal(&certificate.names.join(", "))
    );
    Ok(certificate.pem)
}

fn revocation_list(args: &CrlArgs) -> Result<String> {
    let RevocationList { pem } = args
        .cluster
        .client()?
        .call(endpoints::GetRevocationList, &CrlQuery { ttl_s: args.ttl })?;

    match &args.out {
        None => args.json.render(&json!({ "pem": pem }), |_| pem),
        Some(out) => {
            write_public(out, pem.as_bytes())?;
            Ok(String::new())
        }
    }
}

fn rotate(args: &RotateArgs) -> Result<String> {
    let client = args.cluster.client()?;
    let request = RotateCaRequest {
        skip_unreachable: args.skip_unreachable,
        confirm: ca_status(&client)?.domain,
    };
    let Empty {} = client.call(endpoints::RotateCa, &request)?;

    // The rotation has started, so a failure of this request does not make the command one.
    Ok(match ca_status(&client) {
        Ok(status) => rotation_status::format_status(status.rotation.as_ref()),
        Err(error) => format!("request accepted; failed to get the progress: {error}\n"),
    })
}

fn format_status(status: &ClusterCaStatus) -> String {
    let mut lines = format!("trust domain {}\n", status.domain);
    for root in &status.roots {
        let state = match root.state {
            RootState::New => "new, issues no certificates yet".to_owned(),
            RootState::Active => time::format_expiry(Timestamp::from_unix_s(root.not_after_unix_s)),
            RootState::Retired => {
                "retired, trusted only for the members' keys until the rotation ends".to_owned()
            }
            RootState::Compromised => {
                "compromised, not exported; trusted only for the members' keys until the rotation ends".to_owned()
            }
        };
        lines += &format!("root, {state}\n");
    }
    if let Some(note) = status.client_restart_note() {
        lines += &format!("  {note}\n");
    }

    let members = status.certificates.iter();
    for member in members.filter(|certificate| certificate.kind == CertificateKind::Member) {
        let id = member.member_id.unwrap_or_default();
        let problem = match (status.members_missing_roots.contains(&id), &status.rotation) {
            (false, _) => String::new(),
            // No rotation will deliver the missing root, and the member cannot connect to request it.
            (true, None) => format!(
                ", does not trust all roots: if this persists for a minute, run `kvorum token create --role rejoin \
                 --member {id}` and use the token with `kvorum member rejoin` on that member"
            ),
            (true, Some(_)) => ", does not trust all roots yet".to_owned(),
        };
        let expiry = Timestamp::from_unix_s(member.not_after_unix_s);
        let name = escape_for_terminal(&member.subject);
        lines += &format!("member {name} ({id}), expires {expiry}{problem}\n");
    }

    lines
}
