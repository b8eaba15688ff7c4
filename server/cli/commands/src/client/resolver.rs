//! Decides which cluster a command uses, for kvorum's commands and etcdctl's alike.
//!
//! The order is: flags, `KVORUM_*` variables, `client.toml`, and the member on this host. etcdctl's commands pass their
//! `ETCDCTL_*` variables as flags, and the others [check](super::etcdctl_conflict) that those name the same cluster.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use kvorum_ctl::{Credentials, Endpoint, EndpointOptions, split_login};
use kvorum_daemon::config::default_data_dir;
use kvorum_daemon::data_dir::etcd::member_data_dir;
use kvorum_daemon::error_chain::error_chain;
use kvorum_storage::data_dir::PKI;

use super::local_member::{DEFAULT_ENDPOINT, DIAL_TIMEOUT, LocalMemberFiles, saved_addresses};
use super::printed_command::ConnectionFlags;
use super::profile::Profile;

const DATA_DIR_VARIABLE: &str = "KVORUM_DATA_DIR";

/// Returns the connection flags of a command line as those of another command. What the variables and the file have
/// contributed is left out, because it applies to that command too.
pub(crate) fn advice_flags(
    flags: &EndpointOptions,
    login: Option<&str>,
) -> Result<ConnectionFlags> {
    let mut flags = flags.clone();
    if !flags.endpoints.is_empty() {
        flags.endpoints = find_endpoints(&flags)?.iter().map(Endpoint::url).collect();
    }

    let user = login.and_then(|login| login.split(':').next());
    Ok(ConnectionFlags::new(
        &flags,
        user.filter(|user| !user.is_empty()),
    ))
}

pub(crate) fn data_dir_or_default(explicit: Option<&PathBuf>) -> PathBuf {
    let variable = || std::env::var_os(DATA_DIR_VARIABLE).filter(|dir| !dir.is_empty());
    explicit
        .map(|dir| member_data_dir(dir))
        .or_else(|| variable().map(|dir| member_data_dir(Path::new(&dir))))
        .unwrap_or_else(default_data_dir)
}

/// Reads the workstation's profile. `--data-dir` selects a local member, which may be of another cluster, so it disables
/// the profile. So does its variable, unless `--site` or another variable names endpoints.
pub(super) fn read_profile(flags: &EndpointOptions) -> Result<Profile> {
    let is_local =
        flags.data_dir.is_some() || (is_set(DATA_DIR_VARIABLE) && !is_set("KVORUM_ENDPOINTS"));
    if is_local && flags.site.is_none() {
        return Ok(Profile::default());
    }
    Profile::read(|name| std::env::var_os(name), flags.site.as_deref())
}

/// Returns the profile's user and password for one of etcdctl's commands, if the profile also has the endpoints, and the
/// command has no certificate of its own.
pub(crate) fn find_credentials(flags: &EndpointOptions) -> Result<Option<Credentials>, String> {
    if !flags.endpoints.is_empty() || flags.cert.is_some() {
        return Ok(None);
    }

    let find = || -> Result<_> {
        let profile = read_profile(flags)?;
        let Some(user) = profile
            .user
            .as_deref()
            .filter(|_| profile.endpoints.is_some())
        else {
            return Ok(None);
        };
        Ok(split_login(user, profile.password_of(user)?.as_deref()))
    };
    find().map_err(|error| error_chain(&error))
}

/// Like [`find_endpoints`], with the error that etcdctl's commands expect.
pub(crate) fn find_for_ctl(
    flags: &EndpointOptions,
) -> Result<Vec<Endpoint>, Box<dyn std::error::Error>> {
    find_endpoints(flags).map_err(|error| error_chain(&error).into())
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Completes the flags from the workstation's profile.
pub(super) fn with_profile(flags: &EndpointOptions) -> Result<EndpointOptions> {
    let profile = read_profile(flags)?;
    let mut options = flags.clone();
    if options.endpoints.is_empty() {
        options.endpoints = split_list(&profile.endpoints.unwrap_or_default(), ',');
    }
    options.trusted_ca = options.trusted_ca.or(profile.cacert);
    if options.cert.is_none() && options.key.is_none() {
        (options.cert, options.key) = (profile.cert, profile.key);
    }

    // The key that the sites share must not go to a default address.
    ensure!(
        !options.endpoints.is_empty() || !has_files(&options) || profile.sites.is_empty(),
        "client.toml lists sites, and none is selected\nAdd --site with one of: {}",
        profile.sites.join(", ")
    );
    Ok(options)
}

/// Returns the data directory of the local member, unless the flags or the workstation's profile select other endpoints.
pub(crate) fn local_data_dir(flags: &EndpointOptions) -> Option<PathBuf> {
    let options = with_profile(flags).ok()?;
    (options.endpoints.is_empty() && !has_files(&options))
        .then(|| data_dir_or_default(options.data_dir.as_ref()))
}

pub(super) fn has_files(options: &EndpointOptions) -> bool {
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
