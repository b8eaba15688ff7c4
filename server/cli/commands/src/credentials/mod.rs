//! Client certificates on this host, for `kvorum app` and `kvorum admin`. Private keys are generated here and never sent.
//!
//! Start reading at [`IssueArgs::run`]. A certificate is issued with an administrator's rights, or with a token
//! ([`enroll`]); after that, it authorizes its own renewal ([`renew`]).

pub(crate) mod client_config;
mod enroll;
mod existing;
mod keygen;
mod output_files;
pub(crate) mod ownership;
mod renew;
mod usage_hint;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use kvorum_admin_api::applications::CERTIFICATE_TTL_MAX_S;
use kvorum_admin_api::members::Membership;
use kvorum_admin_api::{
    CreateJoinTokenRequest, IssueCertificateRequest, JoinTokenRole, MemberRole, base64, endpoints,
};
use kvorum_daemon::error_chain::error_chain;
use kvorum_daemon::host::sudo;
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, certificates_from_pem, csr};
use output_files::{CreatedDirs, OutputFiles, check_file_name};
use rustls::pki_types::CertificateDer;
use serde_json::json;
use usage_hint::usage_hint;

use crate::client::{AdminClient, EndpointArgs};
use crate::join_token;
use crate::join_token::read_token;
use crate::output::escape::escape_lines;
use crate::output::report::JsonFlag;
use crate::output::time;

pub(crate) use keygen::KeygenArgs;
pub(crate) use output_files::{absolute, write_public};

pub(crate) const RENEW_HELP: &str = "\
The existing certificate authorizes the renewal, as long as its access has not ended. The new
certificate has the same type and lifetime. To change those, or after a revocation, issue a new one
with `add`. Clients need no restart: the members accept earlier certificates of the same key too.";

/// Where the manual keeps the files of applications, in one directory each.
const CLIENTS_DIR: &str = "/etc/kvorum/clients";

/// Parses a lifetime. The member checks its range too, but only after the access has been granted.
fn parse_ttl(text: &str) -> Result<i64> {
    let ttl_s = time::parse_lifetime(text)?;
    ensure!(
        ttl_s <= CERTIFICATE_TTL_MAX_S,
        "out of range: use up to 3650d"
    );
    Ok(ttl_s)
}

/// What the holder of a certificate may do.
pub(crate) trait Holder {
    /// Type of the token with which the holder enrolls.
    const ROLE: JoinTokenRole;
    /// Subcommand that manages such certificates.
    const COMMAND: &str;

    /// Gives the holder its access, before a certificate or token is issued.
    fn grant(&self, client: &AdminClient, name: &str) -> Result<()>;

    /// Fails with the first difference between the requested access and the one that the holder has.
    fn check(&self, client: &AdminClient, name: &str) -> Result<()>;

    /// Returns `true` if the requested access is what kube-apiserver needs.
    fn suits_kubernetes(&self) -> bool;
}

#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// Name, which is also the user name
    pub(crate) name: String,
    /// Output directory [default: NAME]
    #[arg(long, value_name = "DIR")]
    out_dir: Option<PathBuf>,
    /// Have the member on this host renew the certificate
    #[arg(long)]
    managed: bool,
    /// Print a single-use command to run on another host. It generates the key there, and sets up automatic renewal
    #[arg(long, conflicts_with_all = ["out_dir", "managed", "owner"])]
    remote: bool,
    /// Authorize this command with a token from --remote, so that it needs no administrator's rights; - reads the token
    /// from standard input
    #[arg(long, conflicts_with_all = ["remote", "managed", "owner"])]
    pub(crate) token: Option<String>,
    /// End the access after this time, such as 8h or 30d. The certificate cannot be renewed
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = parse_ttl)]
    #[arg(conflicts_with_all = ["managed", "remote", "token"])]
    ttl: Option<i64>,
    /// Owner of the files, by name or ID [default: the current user; under sudo, the user who ran sudo, if that user
    /// owns --out-dir]
    #[arg(long, value_name = "USER[:GROUP]")]
    owner: Option<String>,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    pub(crate) cluster: EndpointArgs,
}

impl IssueArgs {
    pub(crate) fn out_dir(&self) -> PathBuf {
        self.out_dir.clone().unwrap_or_else(|| (&self.name).into())
    }

    /// Returns the output of a command that has returned `text`. With `--json`, that lists the files instead.
    pub(crate) fn report(&self, text: String) -> Result<String> {
        if !self.json.is_set || self.remote {
            return Ok(text);
        }
        eprintln!("{}", escape_lines(text.trim_end()));

        let dir = absolute(&self.out_dir())?;
        let file = |name: &str| {
            let path = dir.join(name);
            path.exists().then(|| path.display().to_string())
        };
        let own_file = |extension| file(&format!("{}.{extension}", self.name));
        let has_own_config = ["crt", "password"]
            .iter()
            .any(|extension| client_config::names(&dir, &format!("{}.{extension}", self.name)));
        let report = json!({
            "name": self.name,
            "cacert": file("ca.crt"),
            "cert": own_file("crt"),
            "key": own_file("key"),
            "password_file": own_file("password"),
            "client_config": file(client_config::FILE_NAME).filter(|_| has_own_config),
        });
        self.json.render(&report, |_| text)
    }

    pub(crate) fn run<H: Holder>(&self, holder: &H) -> Result<String> {
        check_file_name(&self.name)?;

        match &self.token {
            Some(token) => self.redeem::<H>(token),
            None if self.remote => self.create_token(holder),
            None => self.create(holder),
        }
    }

    fn create_token<H: Holder>(&self, holder: &H) -> Result<String> {
        let client = self.cluster.client()?;
        holder.grant(&client, &self.name)?;

        let request = CreateJoinTokenRequest {
            role: H::ROLE,
            name: self.name.clone(),
            ttl_s: 0,
            member_id: None,
        };
        let command = join_token::create(&client, &request, self.json)?;
        eprintln!(
            "Run this once on the other host, with sudo. It writes the files to a new directory, or to --out-dir DIR:"
        );
        Ok(command)
    }

    fn redeem<H: Holder>(&self, token: &str) -> Result<String> {
        let mut token = read_token(token)?;

        // This host may reach the members only through a tunnel. The token still pins their CA.
        let endpoints = self.cluster.explicit_urls();
        let addresses = endpoints.iter().map(|url| renew::address(url));
        token.addresses.splice(..0, addresses);

        let dir = self.out_dir();
        match existing::enrolled(&token, &dir, &self.name) {
            Some(output) => existing::confirm_enrolled(&self.cluster, &output),
            None => enroll::enroll::<H>(&token, &dir, &self.name, &endpoints),
        }
    }

    /// Generates a key and obtains its first certificate.
    fn create<H: Holder>(&self, holder: &H) -> Result<String> {
        let dir = self.out_dir();
        let owner = self.owner.as_deref().map(ownership::parse).transpose()?;
        let sudo_user = sudo::owner_of(&dir).filter(|_| !self.managed);
        let owner = owner.or(sudo_user.map(|(uid, gid)| (uid, Some(gid))));
        let is_new_dir = !dir.exists();

        let _cleanup = CreatedDirs::before(&dir);
        let output = OutputFiles::new(&dir, &self.name)?;
        let client = self.cluster.client()?;
        if output.key_exists() {
            existing::check(self, holder, &client, &output).map_err(|difference| {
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

        let no_renewal = self.ttl.is_some();
        let mut request = IssueCertificateRequest {
            no_renewal,
            ttl_s: self.ttl.unwrap_or_default(),
            is_admin: H::ROLE == JoinTokenRole::Admin,
            ..IssueCertificateRequest::default()
        };
        if self.managed {
            ownership::give_to_member(&output.dir, &self.cluster.data_dir())?;
            let dir = output
                .dir
                .to_str()
                .context("--out-dir: the path is not valid UTF-8")?;
            request.managed_dir = Some(dir.to_owned());
        }

        holder.grant(&client, &self.name)?;
        let bundle = issue(&client, &output, KeyPair::generate()?, request)?;

        let addresses = addresses(&client, &self.cluster)?;
        let renewal = if self.managed {
            "\nThe local member renews the certificate before that date, until it is revoked or its key is deleted.\n"
                .to_owned()
        } else if no_renewal {
            String::new()
        } else {
            output.write_endpoints(&addresses)?;
            if H::ROLE == JoinTokenRole::Admin {
                renew::timer_hint(&output.dir, H::COMMAND)
            } else {
                String::new()
            }
        };

        let profile = client_config::write_for_certificate(&output, &addresses)?;
        if let Some(owner) = owner {
            ownership::set(&[&output.key, &output.cert], owner)?;
            // The owner must be able to enter the directory, and to replace the files at a renewal.
            if is_new_dir && !self.managed {
                ownership::set(&[&output.dir], owner)?;
            }
        }
        Ok(
            usage_hint(&output, &bundle, &addresses, holder.suits_kubernetes())
                + &profile
                + &renewal,
        )
    }
}

#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// Name whose certificate to renew, even if its renewal is not due yet [default: all certificates in --out-dir that
    /// are due]
    pub(crate) name: Option<String>,
    /// Directory with the certificate and its key [default: searched in this order: NAME, the current directory, the
    /// directory of the certificate in client.toml, /etc/kvorum/clients/NAME]
    #[arg(long, value_name = "DIR")]
    out_dir: Option<PathBuf>,
    /// Also generate a new private key. Restart the clients afterward, because the old key is only accepted until its
    /// certificate expires, and for 90 days at most
    #[arg(long)]
    new_key: bool,
    #[command(flatten)]
    pub(crate) cluster: EndpointArgs,
}

impl RenewArgs {
    pub(crate) fn out_dir(&self) -> PathBuf {
        if let Some(dir) = &self.out_dir {
            return dir.clone();
        }

        let named = self.name.as_ref().map(PathBuf::from);
        let own_cert = self.cluster.options().ok().and_then(|options| options.cert);
        let candidates = [
            named.clone(),
            Some(".".into()),
            own_cert.and_then(|cert| Some(cert.parent()?.to_owned())),
            named.as_ref().map(|name| Path::new(CLIENTS_DIR).join(name)),
        ];
        let has_files = |dir: &PathBuf| match &self.name {
            Some(name) => ["key", "password"]
                .iter()
                .any(|extension| dir.join(format!("{name}.{extension}")).exists()),
            None => renew::users_in(dir).is_ok(),
        };

        let found = candidates.into_iter().flatten().find(has_files);
        found
            .or(named.filter(|dir| dir.is_dir()))
            .unwrap_or(".".into())
    }

    /// Returns the directory for credentials that replace lost ones, and so need no earlier files.
    pub(crate) fn new_out_dir(&self, name: &str) -> PathBuf {
        let dir = self.out_dir();
        let has_files = dir.join(format!("{name}.password")).exists();
        if has_files || self.out_dir.is_some() {
            dir
        } else {
            name.into()
        }
    }

    /// Renews with the certificates themselves, also for an administrator. The cluster therefore verifies the key, and
    /// keeps the type, the lifetime and any revocation.
    pub(crate) fn run(self) -> Result<String> {
        renew::run(&self)
    }
}

/// Completes the request with the user and the key, sends it and writes the files.
fn issue(
    client: &AdminClient,
    output: &OutputFiles,
    key: KeyPair,
    mut request: IssueCertificateRequest,
) -> Result<KeyPairChain> {
    request.csr = base64::encode(&csr::create(&key)?);
    request.user.clone_from(&output.user);

    let issued = client.call(endpoints::IssueCertificate, &request)?;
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
    let Membership { members, .. } = client.get(endpoints::ListMembers).unwrap_or_default();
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

fn certificates(der: Vec<impl Into<Vec<u8>>>) -> Vec<CertificateDer<'static>> {
    der.into_iter()
        .map(|der| CertificateDer::from(der.into()))
        .collect()
}
