//! Resolves the endpoints and certificates that a command uses, from its flags or the local member's files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use kvorum_ctl::{CallError, Client, Endpoint, EndpointOptions, RpcResult};
use kvorum_pki::secret_files::{ADMIN_CRT, ADMIN_KEY, CA_PEM};

use super::member_dir_parser;
use crate::config::default_data_dir;
use crate::data_dir::etcd::member_data_dir;
use crate::data_dir::files::PKI;
use crate::member_pki::ENDPOINTS;

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const DATA_DIR_VARIABLE: &str = "KVORUM_DATA_DIR";
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

/// Selects the member that runs on this host.
#[derive(Debug, Args)]
pub(crate) struct LocalMember {
    /// Data directory of the local member [default: $KVORUM_DATA_DIR, ~/.local/state/kvorum or /var/lib/kvorum]
    #[arg(long, value_name = "DIR", value_parser = member_dir_parser())]
    data_dir: Option<PathBuf>,
}

impl LocalMember {
    pub(super) fn data_dir(&self) -> PathBuf {
        data_dir_or_default(self.data_dir.as_ref())
    }
}

/// Connection flags of the commands that send requests to a cluster.
#[derive(Debug, Args)]
pub(crate) struct EndpointArgs {
    /// Comma-separated client URLs; the first reachable one is used [default: those of the local member]
    #[arg(long, value_name = "URLS")]
    pub(super) endpoints: Option<String>,
    /// Data directory of the local member, whose admin certificate is used unless one is specified [default:
    /// $KVORUM_DATA_DIR, ~/.local/state/kvorum or /var/lib/kvorum]
    #[arg(long, value_name = "DIR", value_parser = member_dir_parser())]
    data_dir: Option<PathBuf>,
    /// CA certificates for verifying the members (PEM)
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) cert: Option<PathBuf>,
    /// Client private key (PEM)
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

impl EndpointArgs {
    pub(super) fn data_dir(&self) -> PathBuf {
        data_dir_or_default(self.data_dir.as_ref())
    }

    pub(super) fn has_endpoints(&self) -> bool {
        self.endpoints.as_ref().is_some_and(|urls| !urls.is_empty())
    }

    /// Returns the URLs in `--endpoints`.
    pub(super) fn explicit_urls(&self) -> Vec<String> {
        split_list(self.endpoints.as_deref().unwrap_or_default(), ',')
    }

    /// Returns all endpoints with their certificates.
    pub(super) fn resolve(&self) -> Result<Vec<Endpoint>> {
        find_endpoints(&EndpointOptions {
            endpoints: self.explicit_urls(),
            data_dir: self.data_dir.clone(),
            trusted_ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        })
    }

    /// Sends a request to the first reachable member. A failed request is not retried on another member, because it may
    /// have been applied.
    pub(super) async fn call<T>(&self, rpc: impl AsyncFnOnce(Client) -> RpcResult<T>) -> Result<T> {
        let endpoints = self.resolve()?;
        if endpoints.is_empty() {
            bail!("--endpoints: specify the URL of a running member");
        }

        match kvorum_ctl::call(&endpoints, rpc).await {
            Err(error @ CallError::Unreachable(_)) if !self.has_endpoints() => bail!(
                "{error}\nIs a member running on this host? Start it, or specify --endpoints. If its data directory \
                 is not {}, specify --data-dir",
                self.data_dir().display()
            ),
            result => Ok(result?),
        }
    }
}

pub(super) fn data_dir_or_default(explicit: Option<&PathBuf>) -> PathBuf {
    let variable = || std::env::var_os(DATA_DIR_VARIABLE).filter(|dir| !dir.is_empty());
    explicit
        .map(|dir| member_data_dir(dir))
        .or_else(|| variable().map(|dir| member_data_dir(Path::new(&dir))))
        .unwrap_or_else(default_data_dir)
}

/// Warns if a response shows the last known state of a member without a quorum.
pub(super) fn warn_if_stale(is_stale: bool) {
    if is_stale {
        eprintln!("warning: no quorum; this is the member's last known state");
    }
}

/// Fills in the endpoints and certificates that the user did not specify from the local member's files.
pub(super) fn find_endpoints(access: &EndpointOptions) -> Result<Vec<Endpoint>> {
    let has_files = [&access.trusted_ca, &access.cert, &access.key]
        .into_iter()
        .any(Option::is_some);

    // For backward compatibility, an address without https:// means plaintext unless certificate files are specified.
    let is_plain = !access.endpoints.is_empty()
        && !access
            .endpoints
            .iter()
            .any(|url| url.starts_with("https://"))
        && access.data_dir.is_none();

    let data_dir = data_dir_or_default(access.data_dir.as_ref());
    let local = if has_files || is_plain {
        None
    } else {
        check_exists(access.data_dir.as_deref())?;
        LocalMemberFiles::read(&data_dir.join(PKI))?
    };
    let addresses = match &local {
        _ if !access.endpoints.is_empty() => access.endpoints.clone(),
        Some(local) => local.addresses.clone(),
        None => vec![DEFAULT_ENDPOINT.to_owned()],
    };

    let [trusted_ca, cert, key] = match local {
        Some(local) => [local.trusted_ca, local.cert, local.key].map(Some),
        None => [&access.trusted_ca, &access.cert, &access.key].map(Clone::clone),
    };
    let endpoint = |address| Endpoint {
        address,
        trusted_ca: trusted_ca.clone(),
        cert: cert.clone(),
        key: key.clone(),
        dial_timeout: DIAL_TIMEOUT,
        ..Endpoint::default()
    };
    let mut endpoints: Vec<_> = addresses.into_iter().map(endpoint).collect();

    // The local member is listed first. Its Unix socket works even with invalid certificates or a wrong clock.
    if let Some(own) = endpoints
        .first_mut()
        .filter(|_| !has_files && access.endpoints.is_empty())
    {
        own.data_dir = Some(data_dir);
    }

    Ok(endpoints)
}

/// Checks that an explicit data directory exists. Otherwise a typo would look like a member without certificates.
fn check_exists(explicit: Option<&Path>) -> Result<()> {
    match explicit.filter(|dir| !dir.exists()) {
        Some(dir) => bail!(
            "--data-dir {}: no such directory; specify the data directory of a local member, or use --endpoints, \
             --cacert, --cert and --key",
            dir.display()
        ),
        None => Ok(()),
    }
}

/// Splits a list, skipping empty items.
pub(super) fn split_list(text: &str, separator: char) -> Vec<String> {
    let parts = text.split(separator).map(str::trim);
    parts
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Admin credentials and client URLs of the local member.
struct LocalMemberFiles {
    addresses: Vec<String>,
    trusted_ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl LocalMemberFiles {
    /// Returns `None` if `dir` has no admin key.
    fn read(dir: &Path) -> Result<Option<Self>> {
        let key = dir.join(ADMIN_KEY);
        match fs::File::open(&key) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                bail!(
                    "failed to read {}: {error}; run this command as root or as the member's user, or specify \
                     --endpoints, --cacert, --cert and --key",
                    key.display()
                );
            }
        }

        // The file does not exist until the member's first start completes.
        let saved = fs::read_to_string(dir.join(ENDPOINTS)).unwrap_or_default();
        let mut addresses = split_list(&saved, '\n');
        if addresses.is_empty() {
            addresses.push(format!("https://{DEFAULT_ENDPOINT}"));
        }

        Ok(Some(Self {
            addresses,
            trusted_ca: dir.join(CA_PEM),
            cert: dir.join(ADMIN_CRT),
            key,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(args: &[&str]) -> Result<Vec<Endpoint>> {
        #[derive(clap::Parser)]
        struct Cli {
            #[command(flatten)]
            cluster: EndpointArgs,
        }

        let cli: Cli = clap::Parser::parse_from(["test"].iter().chain(args));
        cli.cluster.resolve()
    }

    #[test]
    fn defaults_to_local_member_files() {
        let dir = std::env::temp_dir().join(format!("kvorum-access-{}", std::process::id()));
        let pki = dir.join(PKI);
        fs::create_dir_all(&pki).expect("create temp dir");
        let data = dir.to_string_lossy().into_owned();
        let describe = |args: &[&str]| {
            let all = resolve(args).expect("readable");
            let describe = |e: &Endpoint| format!("{} {}", e.address, e.key.is_some());
            all.iter().map(describe).collect::<Vec<_>>()
        };
        assert_eq!(describe(&["--data-dir", &data]), ["127.0.0.1:2379 false"]);

        fs::write(pki.join(ADMIN_KEY), "").expect("write");
        assert_eq!(
            describe(&["--data-dir", &data]),
            ["https://127.0.0.1:2379 true"]
        );

        fs::write(pki.join(ENDPOINTS), "https://a:1\nhttps://b:1\n").expect("write");
        assert_eq!(
            describe(&["--data-dir", &data]),
            ["https://a:1 true", "https://b:1 true"]
        );

        let explicit = ["--data-dir", &data, "--endpoints", "c:1, d:1"];
        assert_eq!(describe(&explicit), ["c:1 true", "d:1 true"]);
        let files = ["--data-dir", &data, "--endpoints", "c:1", "--cacert", "x"];
        assert_eq!(describe(&files), ["c:1 false"]);
        assert_eq!(describe(&["--endpoints", "c:1"]), ["c:1 false"]);

        let _ = fs::remove_dir_all(&dir);
        let error = resolve(&["--data-dir", &data])
            .expect_err("missing directory")
            .to_string();
        assert!(
            error.contains("no such directory") && error.contains("--endpoints"),
            "{error}"
        );
    }
}
