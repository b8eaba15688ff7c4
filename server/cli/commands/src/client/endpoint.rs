//! The connection flags of kvorum's own commands.

use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Result, anyhow, ensure};
use clap::{Arg, Args};
use kvorum_admin_api::endpoints;
use kvorum_ctl::{Credentials, Endpoint, EndpointOptions, credentials};

use super::admin::AdminClient;
use super::etcdctl_conflict;
use super::printed_command::ConnectionFlags;
use super::profile::Profile;
use super::resolver::{
    advice_flags, data_dir_or_default, find_endpoints, has_files, read_profile, split_list,
    with_profile,
};
use crate::member_dir_parser;
use crate::output::confirm::note_cluster;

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
    /// Site that client.toml lists
    #[arg(
        long,
        value_name = "NAME",
        overrides_with = "site",
        conflicts_with_all = ["data_dir", "endpoints"]
    )]
    site: Option<String>,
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
    #[arg(skip)]
    known: Box<Known>,
}

/// What a command with several requests finds out only once.
#[derive(Debug, Default)]
struct Known {
    /// The password may have been prompted for.
    credentials: OnceLock<Option<Credentials>>,
    /// Set once etcdctl's variables are known to name no other cluster.
    has_no_conflict: OnceLock<()>,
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
            site: self.site.clone(),
            trusted_ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        }
    }

    /// Returns `true` if the command goes to the local member's Unix socket.
    pub(crate) fn is_local(&self) -> Result<bool> {
        self.check_conflict()?;
        self.uses_socket()
    }

    fn uses_socket(&self) -> Result<bool> {
        let options = self.options()?;
        Ok(options.endpoints.is_empty() && !has_files(&options))
    }

    /// Fails if no flag selects the cluster, and `kvorum get` would use another one than this command.
    fn check_conflict(&self) -> Result<()> {
        let flags = self.flags();
        if !flags.selects_cluster() && self.known.has_no_conflict.get().is_none() {
            etcdctl_conflict::check(&flags, || self.location(), || self.credentials())?;
            self.known.has_no_conflict.get_or_init(|| ());
        }
        Ok(())
    }

    /// Returns the URLs in `--endpoints`.
    pub(crate) fn explicit_urls(&self) -> Vec<String> {
        split_list(self.endpoints.as_deref().unwrap_or_default(), ',')
    }

    /// Returns all endpoints with their certificates.
    pub(crate) fn resolve(&self) -> Result<Vec<Endpoint>> {
        self.check_conflict()?;
        find_endpoints(&self.flags())
    }

    /// Returns the user's name and password, which may be prompted for.
    pub(crate) fn credentials(&self) -> Result<Option<Credentials>> {
        if let Some(known) = self.known.credentials.get() {
            return Ok(known.clone());
        }

        let entered = self.read_credentials(&self.flags(), &mut None)?;
        Ok(self.known.credentials.get_or_init(|| entered).clone())
    }

    /// Prompts for a password that the profile lacks. `shared` keeps that of a user whom several sites have in common.
    fn read_credentials(
        &self,
        flags: &EndpointOptions,
        shared: &mut Option<Credentials>,
    ) -> Result<Option<Credentials>> {
        let profile = read_profile(flags)?;
        let Some(user) = self.login.as_ref().or(profile.user.as_ref()) else {
            return Ok(None);
        };
        let enter = |password: Option<&str>, prompt: &str| {
            credentials(Some(user), password, prompt).map_err(|failure| anyhow!(failure.text))
        };

        match (profile.password_of(user)?, &flags.site) {
            (Some(password), _) => enter(Some(&password), ""),
            (None, Some(site)) if profile.is_site_user && self.login.is_none() => {
                enter(None, &format!("Password for {site}: "))
            }
            (None, _) => {
                if shared.is_none() {
                    *shared = enter(None, "Password: ")?;
                }
                Ok(shared.clone())
            }
        }
    }

    /// Returns a client of the admin API.
    pub(crate) fn client(&self) -> Result<AdminClient> {
        let client = if self.is_local()? {
            // While the local member is down, its certificate still reaches the others. Errors concern only that fallback.
            let mut others = self.resolve().unwrap_or_default();
            others.retain(|endpoint| endpoint.cert.is_some());
            AdminClient::new(Some(self.data_dir()), others, None)
        } else {
            AdminClient::new(None, self.resolve()?, self.credentials()?)
        };

        let (copy, location) = (client.duplicate(), self.location()?);
        // An application may not read the name.
        note_cluster(move || match copy.get(endpoints::GetOverview) {
            Ok(overview) => format!("Cluster {} at {location}", overview.identity.cluster_name),
            Err(_) => format!("Cluster at {location}"),
        });
        Ok(client)
    }

    /// Returns the name of each site in `client.toml`, and its client or the reason why it has none.
    pub(crate) fn all_sites(&self) -> Result<Vec<(String, Result<AdminClient>)>> {
        let names = Profile::read(|name| std::env::var_os(name), None)?.sites;
        ensure!(
            !names.is_empty(),
            "client.toml lists no sites\nAdd a table [sites.NAME] with endpoints and cacert for each."
        );

        let mut shared = None;
        let mut connect = |name: &String| {
            let flags = EndpointOptions {
                site: Some(name.clone()),
                ..self.flags()
            };
            let credentials = self.read_credentials(&flags, &mut shared)?;
            Ok(AdminClient::new(None, find_endpoints(&flags)?, credentials))
        };
        Ok(names
            .iter()
            .map(|name| (name.clone(), connect(name)))
            .collect())
    }

    /// Returns the flags with which a suggested command selects this cluster and user in the same shell.
    pub(crate) fn advice_flags(&self) -> Result<ConnectionFlags> {
        advice_flags(&self.flags(), self.login.as_deref())
    }

    /// Like [`Self::advice_flags`], for a command that undoes writes. That is copied from a pipeline's log into other
    /// shells, and the same revisions exist in every cluster, so it always names its own.
    pub(crate) fn connection_flags(&self) -> Result<ConnectionFlags> {
        if self.uses_socket()? {
            return Ok(ConnectionFlags::local(&self.data_dir()));
        }

        let mut flags = self.flags();
        if !flags.selects_cluster() {
            flags.endpoints = find_endpoints(&flags)?.iter().map(Endpoint::url).collect();
        }
        advice_flags(&flags, self.login.as_deref())
    }

    /// Returns where the command finds its cluster: a data directory, a site, or URLs.
    fn location(&self) -> Result<String> {
        if self.uses_socket()? {
            return Ok(self.data_dir().display().to_string());
        }
        if let Some(site) = &self.site {
            return Ok(format!("site {site}"));
        }

        let endpoints = find_endpoints(&self.flags())?;
        Ok(Vec::from_iter(endpoints.iter().map(Endpoint::url)).join(", "))
    }
}

/// Renames the connection flag `--user` to `--login`, for a command that has a `--user` of its own.
pub(crate) fn rename_user_flag(flag: Arg) -> Arg {
    flag.long("login")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_daemon::endpoints_file::ENDPOINTS;
    use kvorum_pki::secret_files::ADMIN_KEY;
    use kvorum_storage::data_dir::PKI;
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
