//! Keys and certificates of a member in a cluster with its own CA, created at the first start and checked at each.

mod address;
mod endpoints;
mod names;

use std::path::Path;

use kvorum_core::MemberId;
use kvorum_member::ca::{self, CaOptions};
use kvorum_member::{
    ClusterState, PlannedIdentity, StartError, WallClock, offline, self_replacement,
};
use kvorum_pki::TrustDomain;
use kvorum_pki::secret_files::{self, JOINING_KEY, PENDING_CA, SecretFileError};
use sd_notify::NotifyState;
use tracing::{error, info, warn};

use crate::config::Config;
use crate::data_dir::files::{MEMBER, PKI};
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::host::{process, systemd};
use crate::listeners::AdvertisedUrls;
use crate::peer_transport;

pub(crate) use address::{AddressMonitor, save_address};
pub(crate) use endpoints::{ENDPOINTS, EndpointsFile, own_endpoints};
pub(crate) use names::of as names_of;

/// Returns the advertised peer URLs, as far as the settings define them.
pub(crate) fn peer_urls(settings: &Config) -> Vec<String> {
    let bound = || settings.listen.peers.iter();
    if settings.peers.advertise.is_empty() {
        bound()
            .filter(|url| url.address.port() != 0 && !url.address.ip().is_unspecified())
            .map(ToString::to_string)
            .collect()
    } else {
        settings.peers.advertise.clone()
    }
}

/// Checks that a data directory contains no member.
pub(crate) fn check_new(data_dir: &Path) -> Result<(), String> {
    let shown = data_dir.display();
    if data_dir.join(MEMBER).exists() {
        return Err(format!(
            "{shown} holds a member already: `kvorum rejoin` gets a new certificate for it; if it was removed from the \
             cluster, remove {shown} first; to join as an additional member give another --data-dir"
        ));
    }

    let pki = data_dir.join(PKI);
    if pki.join(secret_files::DOMAIN).exists() && !pki.join(JOINING_KEY).exists() {
        return Err(format!(
            "{shown} holds the certificates of a member that has not started yet: start it, or remove {shown}/{PKI} to \
             join again"
        ));
    }

    Ok(())
}

/// Returns `true` if `kvorum init` or `kvorum join` has prepared the data directory, or its member has run, or the
/// settings define a cluster as etcd's do. What cannot be read counts as there, so that the start reports it.
pub(crate) fn is_prepared(settings: &Config) -> bool {
    let has = |name| settings.data_dir.join(name).try_exists().unwrap_or(true);
    let is_there = has(MEMBER) || has(PKI) || self_replacement::is_marked(&settings.data_dir);
    is_there || !settings.cluster.initial.is_empty()
}

/// Logs why a service without a member does not start, also for `systemctl status`.
pub(crate) fn report_unprepared(settings: &Config) -> ProcessExit {
    let advice = "this machine is no member yet. To create a cluster, run `kvorum init`. To join one, run `kvorum token \
                  create` on one of its members, and the line that it prints here";
    error!(data_dir = %settings.data_dir.display(), "{advice}");
    systemd::notify(&[NotifyState::Status(advice)]);
    ProcessExit::DataDirError
}

/// Returns the options for the certificates of this member, which are created at its first start. `None` if all
/// certificates come from files of the operator.
pub(crate) fn open(
    settings: &Config,
    urls: &AdvertisedUrls,
) -> Result<Option<CaOptions>, ProcessExit> {
    if !settings.trust.is_enabled() {
        return Ok(None);
    }

    let dir = settings.data_dir.join(PKI);
    let refused = |reason: &dyn std::fmt::Display| {
        error!(%reason, "the keys of this member cannot be used");
        ProcessExit::DataDirError
    };
    check_files(&dir)
        .map_err(|error| refused(&with_advice(settings, &error, error.is_owner_mismatch)))?;

    if dir.join(JOINING_KEY).exists() && !settings.data_dir.join(MEMBER).exists() {
        return Err(refused(&format!(
            "this machine has begun to join a cluster and was interrupted: repeat `kvorum join` with the same token, \
             or remove {} to start again",
            dir.display()
        )));
    }

    let planned = planned(settings, urls).map_err(|error| {
        if error.is_corruption() {
            process::restart_for_restore(&error);
        }
        let is_denied = matches!(&error, StartError::Directory(e) if e.is_permission_denied());
        let error = with_advice(settings, &error, is_denied);
        let data_dir = settings.data_dir.display();
        error!(%data_dir, %error, "cannot open the data directory");
        ProcessExit::DataDirError
    })?;
    let options = options(settings, urls, planned.member_id);
    if dir.join(secret_files::DOMAIN).exists() {
        warn_unreachable(settings, &planned);
        return Ok(Some(options));
    }

    check_may_create(settings, &planned, &dir).map_err(|reason| refused(&reason))?;
    let domain = ca::create_ca(&options, &settings.name).map_err(|error| refused(&error))?;
    info!(trust_domain = %domain, directory = %dir.display(), "made a certificate authority for its cluster");
    Ok(Some(options))
}

/// Checks the files of a member, if it has any.
fn check_files(dir: &Path) -> Result<(), SecretFileError> {
    match dir.symlink_metadata() {
        Ok(_) => secret_files::check_all(dir),
        Err(_) => Ok(()),
    }
}

fn options(settings: &Config, urls: &AdvertisedUrls, member_id: MemberId) -> CaOptions {
    CaOptions {
        tls_policy: settings.tls_policy.clone(),
        pki_dir: settings.data_dir.join(PKI),
        member_id,
        lifetimes: settings.trust.lives,
        names: names_of(settings, urls),
        client_cert_auth: settings.trust.client_cert_auth,
        serves_clients: settings.trust.clients
            && settings.listen.clients.iter().any(|client| client.tls),
        clock: WallClock::default(),
    }
}

/// Checks that this member may create the cluster's CA.
/// If its cluster may have a CA already, the error has the way to get certificates.
fn check_may_create(
    settings: &Config,
    planned: &PlannedIdentity,
    dir: &Path,
) -> Result<(), String> {
    if planned.has_run {
        check_no_leftovers(dir)?;
    } else if settings.cluster.state == ClusterState::Existing {
        return Err(
            "it was added to a cluster that runs, and has no certificates of it: run `kvorum token create` on a member of \
              that cluster, and here the line that it prints; or give certificates (--cert-file, --peer-cert-file and the \
              files that belong to them)".to_owned(),
        );
    }

    if !planned.is_alone {
        return Err(
            "it has other members, but no certificates of its cluster: if one of them issues certificates, get some \
              by `kvorum token create --role rejoin` there and `kvorum rejoin` here; if none does, `kvorum ca create` \
              makes this the first one; or give certificates (--cert-file, --peer-cert-file and the files that belong \
              to them); or continue without TLS explicitly: --client-allow-plain and --peer-allow-plain with http:// \
              in --listen-client-urls, --advertise-client-urls, --listen-peer-urls and --initial-advertise-peer-urls, \
              and --listen-console-url none"
                .to_owned(),
        );
    }

    if planned.has_run {
        check_no_authority(settings)?;
        warn!(
            "this member has run without its own certificates and creates them now: https:// clients need ca.pem and \
             admin.crt, admin.key from its directory, or a certificate of `kvorum cert client NAME`; for https:// \
             between members change its URL with `etcdctl member update`; to continue without TLS use \
             --client-allow-plain with http:// in --listen-client-urls, and --listen-console-url none"
        );
    }

    Ok(())
}

/// Rejects a directory with certificates but without a trust domain: a new CA would overwrite the only key that
/// decrypts the CA of the old cluster.
fn check_no_leftovers(dir: &Path) -> Result<(), String> {
    let names = [
        PENDING_CA,
        JOINING_KEY,
        secret_files::SEAL_KEY,
        secret_files::CA_PEM,
        secret_files::MEMBER_PEM,
    ];
    let name = match names.into_iter().find(|name| dir.join(name).exists()) {
        // An interrupted first start has left this file and all others.
        None | Some(PENDING_CA) => return Ok(()),
        Some(JOINING_KEY) => return Err(
            "`kvorum rejoin` was interrupted here: repeat it with the same token, or with a new one".into(),
        ),
        Some(name) => name,
    };

    let shown = dir.display();
    Err(format!(
        "{shown}/{} is missing, although {name} exists: restore it from a backup, or copy it from another member (mode \
         600), where it is the same; it contains the 32 digits shown by `openssl x509 -in {shown}/ca.pem -noout \
         -subject`. Only if these certificates are no longer needed: move {shown} away, and the next start explains \
         how to continue",
        secret_files::DOMAIN
    ))
}

/// Rejects a second CA for a cluster that has one, as no member would trust both.
fn check_no_authority(settings: &Config) -> Result<(), String> {
    match offline::has_cluster_ca(&settings.data_dir) {
        Ok(false) => Ok(()),
        Ok(true) => Err(format!(
            "the cluster of this member has a certificate authority, but {}/{PKI} with its keys is missing: restore it \
             from a backup. If there are other members, get new certificates by `kvorum token create --role rejoin` \
             on one of them and `kvorum rejoin` here. Without either the certificate authority is lost: start this \
             member with --client-allow-plain, http:// in --listen-client-urls and --listen-console-url none, take a \
             snapshot (`kvorum snapshot save`), and `kvorum snapshot restore` creates a member with the same data, \
             whose first start creates a new certificate authority",
            settings.data_dir.display()
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// Logs a warning if the cluster has other members and this one has no peer listener: if they are voters, it would
/// wait for them forever. This is no error, as they may be learners only.
fn warn_unreachable(settings: &Config, planned: &PlannedIdentity) {
    if planned.is_alone || !settings.listen.peers.is_empty() {
        return;
    }

    let reason = match planned.peer_urls.first() {
        None => "the cluster has other members, and they cannot reach this one: start it with --advertise and the \
                 address or name of this machine"
            .to_owned(),
        Some(url) => format!(
            "the member list has {url} for this member, but nothing listens there: start it with {}",
            flag_for(url)
        ),
    };
    warn!(reason, "the other members do not reach this one");
}

/// Returns the flag that makes a member reachable at this URL.
fn flag_for(url: &str) -> String {
    let host = url.strip_prefix("https://");
    match host.and_then(|host| host.strip_suffix(":2380")) {
        Some(host) => format!("--advertise {host}"),
        None => format!("--listen-peer-urls {url}"),
    }
}

/// Logs an error if another process uses the data directory. This is the reason why addresses are taken when a member
/// is started twice.
pub(crate) fn report_data_dir_in_use(settings: &Config) -> Option<ProcessExit> {
    if !settings.data_dir.exists() {
        return None;
    }
    match kvorum_member::planned_identity(&settings.data_dir, &[], &settings.cluster.token) {
        Err(StartError::Directory(error)) if error.is_in_use() => {
            let data_dir = settings.data_dir.display();
            error!(%data_dir, %error, "cannot open the data directory");
            Some(ProcessExit::DataDirError)
        }
        _ => None,
    }
}

fn planned(settings: &Config, urls: &AdvertisedUrls) -> Result<PlannedIdentity, StartError> {
    let peer_urls = advertised(settings, urls);
    kvorum_member::planned_identity(&settings.data_dir, &peer_urls, &settings.cluster.token)
}

/// Creates a CA for a cluster that runs without one. The member must be stopped; after its next start with the same
/// settings, the cluster uses the CA.
pub(crate) fn create(settings: &Config) -> Result<TrustDomain, String> {
    let shown = settings.data_dir.display();
    let dir = settings.data_dir.join(PKI);
    if !settings.data_dir.join(MEMBER).exists() {
        return Err(format!(
            "{shown} holds no member: the first start of a cluster creates its certificate authority, and other \
             machines get their certificates by `kvorum join`"
        ));
    }
    if dir.join(secret_files::DOMAIN).exists() {
        return Err(format!("{shown} has certificates of a cluster already"));
    }
    if !settings.trust.peers {
        return Err(
            "with these settings members get no certificates: use https:// in --listen-peer-urls (in addition to the \
             http:// address, while others use that), and remove --peer-cert-file"
                .into(),
        );
    }

    check_no_leftovers(&dir)?;
    check_no_authority(settings)?;
    let urls = AdvertisedUrls::unbound(settings);
    let planned = planned(settings, &urls).map_err(|error| error.to_string())?;
    check_files(&dir).map_err(|error| error.to_string())?;
    let options = options(settings, &urls, planned.member_id);
    ca::create_ca(&options, &settings.name).map_err(|error| error.to_string())
}

/// Describes an unusable directory. If owners are the reason, the text has the remedy for all files.
fn with_advice(
    settings: &Config,
    error: &dyn std::error::Error,
    is_owner_mismatch: bool,
) -> String {
    let advice = is_owner_mismatch.then(|| owner::advice(&settings.data_dir));
    advice.flatten().unwrap_or_else(|| error.to_string())
}

/// Returns the peer URLs from which the member id is derived.
pub(crate) fn advertised(settings: &Config, urls: &AdvertisedUrls) -> Vec<String> {
    match peer_transport::advertised(settings, urls) {
        // The id of a cluster of one is derived from etcd's default URL.
        none if none.is_empty() => kvorum_member::MemberOptions::default().peer_urls,
        some => some,
    }
}
