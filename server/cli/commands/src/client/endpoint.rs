//! Resolves the endpoints and certificates that a command uses, from its flags, the workstation's profile or
//! the local member's files.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Result, anyhow, bail, ensure};
use clap::{Arg, Args};
use kvorum_ctl::{Credentials, Endpoint, EndpointOptions, credentials};
use kvorum_daemon::config::default_data_dir;
use kvorum_daemon::data_dir::etcd::member_data_dir;
use kvorum_storage::data_dir::PKI;

use super::admin::AdminClient;
use super::local_member::{DEFAULT_ENDPOINT, DIAL_TIMEOUT, LocalMemberFiles, saved_addresses};
use super::printed_command::ConnectionFlags;
use super::profile::Profile;
use crate::member_dir_parser;

const DATA_DIR_VARIABLE: &str = "KVORUM_DATA_DIR";

/// Connection flags of the commands that send requests to a cluster.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct EndpointArgs {
    /// Comma-separated client URLs; the first reachable one is used [default: $KVORUM_ENDPOINTS,
    /// ~/.config/kvorum/client.toml, or the local member's Unix socket]
    #[arg(long, value_name = "URLS", overrides_with = "endpoints")]
    endpoints: Option<String>,
    /// Data directory of the local member [default: $KVORUM_DATA_DIR, ~/.local/state/kvorum or /var/lib/kvorum]
    #[arg(long, value_name = "DIR", value_parser = member_dir_parser(), overrides_with = "data_dir")]
    pub(crate) data_dir: Option<PathBuf>,
    /// CA certificates for verifying the members (PEM)
    #[arg(long, value_name = "FILE", overrides_with = "cacert")]
    cacert: Option<PathBuf>,
    /// Certificate of an administrator, an observer or, for `kvorum keys`, an application (PEM)
    #[arg(long, value_name = "FILE", overrides_with = "cert")]
    cert: Option<PathBuf>,
    /// Private key of the certificate (PEM)
    #[arg(long, value_name = "FILE", overrides_with = "key")]
    key: Option<PathBuf>,
    /// Log in as this user, who needs the root role or an observer's, except for `kvorum keys`. The password is $KVORUM_PASSWORD, or is prompted for
    #[arg(
        long = "user",
        value_name = "NAME[:PASSWORD]",
        overrides_with = "login"
    )]
    login: Option<String>,
    /// Kept so that a command with several requests prompts for the password once.
    #[arg(skip)]
    credentials: Box<OnceLock<Option<Credentials>>>,
}

impl EndpointArgs {
    pub(crate) fn data_dir(&self) -> PathBuf {
        data_dir_or_default(self.data_dir.as_ref())
    }

    /// Returns the flags, completed from the workstation's profile.
    pub(crate) fn options(&self) -> Result<EndpointOptions> {
        with_profile(&self.flags())
    }

    fn flags(&self) -> EndpointOptions {
        EndpointOptions {
            endpoints: self.explicit_urls(),
            data_dir: self.data_dir.clone(),
            trusted_ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        }
    }

    /// Returns `true` if the command goes to the local member's Unix socket.
    pub(crate) fn is_local(&self) -> Result<bool> {
        let options = self.options()?;
        Ok(options.endpoints.is_empty() && !has_files(&options))
    }

    /// Returns the URLs in `--endpoints`.
    pub(crate) fn explicit_urls(&self) -> Vec<String> {
        split_list(self.endpoints.as_deref().unwrap_or_default(), ',')
    }

    /// Returns all endpoints with their certificates.
    pub(crate) fn resolve(&self) -> Result<Vec<Endpoint>> {
        find_endpoints(&self.flags())
    }

    /// Returns the user's name and password, which may be prompted for.
    pub(crate) fn credentials(&self) -> Result<Option<Credentials>> {
        if let Some(known) = self.credentials.get() {
            return Ok(known.clone());
        }

        let profile = read_profile(self.data_dir.as_deref())?;
        let user = self.login.clone().or(profile.user);
        let password = profile
            .password
            .filter(|_| user.as_ref().is_some_and(|user| !user.contains(':')));
        let entered = credentials(user.as_deref(), password.as_deref(), "Password: ")
            .map_err(|failure| anyhow!(failure.text))?;
        Ok(self.credentials.get_or_init(|| entered).clone())
    }

    /// Returns a client of the admin API.
    pub(crate) fn client(&self) -> Result<AdminClient> {
        if !self.is_local()? {
            return Ok(AdminClient::new(None, self.resolve()?, self.credentials()?));
        }

        // While the local member is down, its certificate still reaches the others. Errors concern only that fallback.
        let mut others = self.resolve().unwrap_or_default();
        others.retain(|endpoint| endpoint.cert.is_some());
        Ok(AdminClient::new(Some(self.data_dir()), others, None))
    }

    /// Returns the flags that select this cluster and user in any shell.
    pub(crate) fn connection_flags(&self) -> Result<ConnectionFlags> {
        if self.is_local()? {
            return Ok(ConnectionFlags::local(&self.data_dir()));
        }
        self.advice_flags()
    }

    /// Like [`Self::connection_flags`], but empty if nothing has selected a cluster, which keeps advice short.
    pub(crate) fn advice_flags(&self) -> Result<ConnectionFlags> {
        let profile = read_profile(self.data_dir.as_deref())?;
        let user = self.login.as_deref().or(profile.user.as_deref());
        advice_flags(&self.flags(), user.and_then(|user| user.split(':').next()))
    }

    /// Returns where the command finds its cluster: a data directory, or URLs.
    pub(crate) fn location(&self) -> Result<String> {
        if self.is_local()? {
            return Ok(self.data_dir().display().to_string());
        }
        Ok(Vec::from_iter(self.resolve()?.iter().map(Endpoint::url)).join(", "))
    }
}

/// Returns the flags that select the same cluster as `options` in any shell; none if nothing has selected a cluster.
pub(crate) fn advice_flags(
    options: &EndpointOptions,
    user: Option<&str>,
) -> Result<ConnectionFlags> {
    let user = user.filter(|user| !user.is_empty());
    Ok(match local_data_dir(options) {
        None => ConnectionFlags::remote(&find_endpoints(options)?, user),
        Some(_) if options.data_dir.is_none() && !is_set(DATA_DIR_VARIABLE) => {
            ConnectionFlags::default()
        }
        Some(data_dir) => ConnectionFlags::local(&data_dir),
    })
}

/// Returns `true` if a command without flags reaches the member in this directory, in this shell and in a new one.
pub(crate) fn is_default_member(data_dir: &Path) -> bool {
    data_dir == default_data_dir()
        && local_data_dir(&EndpointOptions::default()).as_deref() == Some(data_dir)
}

/// Renames the connection flag `--user` to `--login`, for a command that has a `--user` of its own.
pub(crate) fn rename_user_flag(flag: Arg) -> Arg {
    flag.long("login")
}

fn data_dir_or_default(explicit: Option<&PathBuf>) -> PathBuf {
    let variable = || std::env::var_os(DATA_DIR_VARIABLE).filter(|dir| !dir.is_empty());
    explicit
        .map(|dir| member_data_dir(dir))
        .or_else(|| variable().map(|dir| member_data_dir(Path::new(&dir))))
        .unwrap_or_else(default_data_dir)
}

/// Reads the workstation's profile. `--data-dir` selects a local member, which may be of another cluster, so it disables
/// the profile. So does its variable, unless another one names endpoints.
fn read_profile(data_dir: Option<&Path>) -> Result<Profile> {
    if data_dir.is_some() || (is_set(DATA_DIR_VARIABLE) && !is_set("KVORUM_ENDPOINTS")) {
        return Ok(Profile::default());
    }
    Profile::read(|name| std::env::var_os(name))
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

fn with_profile(flags: &EndpointOptions) -> Result<EndpointOptions> {
    let profile = read_profile(flags.data_dir.as_deref())?;
    let mut options = flags.clone();
    if options.endpoints.is_empty() {
        options.endpoints = split_list(&profile.endpoints.unwrap_or_default(), ',');
    }
    options.trusted_ca = options.trusted_ca.or(profile.cacert);
    if options.cert.is_none() && options.key.is_none() {
        (options.cert, options.key) = (profile.cert, profile.key);
    }
    Ok(options)
}

/// Returns the data directory of the local member, unless the flags or the workstation's profile select other endpoints.
pub(crate) fn local_data_dir(flags: &EndpointOptions) -> Option<PathBuf> {
    let options = with_profile(flags).ok()?;
    (options.endpoints.is_empty() && !has_files(&options))
        .then(|| data_dir_or_default(options.data_dir.as_ref()))
}

fn has_files(options: &EndpointOptions) -> bool {
    options.trusted_ca.is_some() || options.cert.is_some() || options.key.is_some()
}

/// Fills in the endpoints and certificates that the user did not specify, from the workstation's profile or else the
/// local member's files.
pub(crate) fn find_endpoints(flags: &EndpointOptions) -> Result<Vec<Endpoint>> {
    let access = &with_profile(flags)?;
    let has_files = has_files(access);

    // As in etcdctl, an address without https:// means plaintext unless certificate files are specified.
    let is_plain = !access.endpoints.is_empty()
        && !access
            .endpoints
            .iter()
            .any(|url| url.starts_with("https://"))
        && access.data_dir.is_none();

    let data_dir = data_dir_or_default(access.data_dir.as_ref());
    let is_named =
        access.endpoints.is_empty() && (access.data_dir.is_some() || is_set(DATA_DIR_VARIABLE));
    let local = if has_files || is_plain {
        None
    } else {
        check_exists(access.data_dir.as_deref())?;
        LocalMemberFiles::read(&data_dir.join(PKI))?
    };
    let addresses = match &local {
        _ if !access.endpoints.is_empty() => access.endpoints.clone(),
        Some(local) => local.addresses.clone(),
        None if is_named && has_files => {
            let saved = saved_addresses(&data_dir.join(PKI));
            ensure!(
                !saved.is_empty(),
                "the addresses of the member in {} are not known; add --endpoints",
                data_dir.display()
            );
            saved
        }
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
        own.is_socket_only = is_named && own.trusted_ca.is_none();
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
pub(crate) fn split_list(text: &str, separator: char) -> Vec<String> {
    let parts = text.split(separator).map(str::trim);
    parts
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_daemon::endpoints_file::ENDPOINTS;
    use kvorum_pki::secret_files::ADMIN_KEY;
    use kvorum_test_support::TempDir;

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
    fn credentials_are_read_once() {
        #[derive(clap::Parser)]
        struct Cli {
            #[command(flatten)]
            cluster: EndpointArgs,
        }

        let args = ["test", "--data-dir=d", "--user=ada:secret"];
        let Cli { mut cluster } = clap::Parser::parse_from(args);
        let first = cluster.credentials().expect("has a password");

        // Reading them again would prompt, or find the new value.
        cluster.login = Some("ada:other".to_owned());
        assert_eq!(cluster.credentials().expect("is known"), first);
    }

    #[test]
    fn defaults_to_local_member_files() {
        let temp = TempDir::new();
        let dir = temp.join("access");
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
