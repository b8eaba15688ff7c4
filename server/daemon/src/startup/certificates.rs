//! A member's keys and certificates under the cluster CA: created on the first start and checked on every start. Start
//! reading at [`run`].

use std::path::Path;

use anyhow::{Result, bail};
use kvorum_core::MemberId;
use kvorum_core::formation::ReadmissionCause;
use kvorum_member::{ClusterState, PlannedIdentity, StartError};
use kvorum_peer::WallClock;
use kvorum_pki::TrustDomain;
use kvorum_pki::secret_files::{self, JOINING_KEY, PENDING_CA, SecretFileError};
use kvorum_storage::data_dir::{IDENTITY, PKI};
use kvorum_trust::{CaOptions, CertificateManager};
use tracing::{error, info, warn};

use super::{failure, transport};
use crate::address_monitor::save_address;
use crate::certificate_names::certificate_names;
use crate::config::HostSettings;
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::listeners::AdvertisedUrls;

/// Checks that a data directory contains no member.
pub fn check_new(data_dir: &Path) -> Result<()> {
    let path = data_dir.display();
    if data_dir.join(IDENTITY).exists() {
        bail!(
            "{path} already contains a member. If it still belongs to the cluster, start it. To get a new certificate \
             for it, use `kvorum member rejoin`. If it was \
             removed from the cluster, or the cluster was restored, stop it and add --replace-files. To join as an additional member, specify another --data-dir"
        );
    }

    let pki = data_dir.join(PKI);
    if pki.join(secret_files::DOMAIN).exists() && !pki.join(JOINING_KEY).exists() {
        bail!(
            "{path} contains the certificates of a member that has not started yet; start it, or add --replace-files \
             to join again"
        );
    }

    Ok(())
}

/// Opens the certificates of this member, if the cluster has a CA.
pub(super) fn run(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
) -> Result<Option<CertificateManager>, ProcessExit> {
    let options = open(settings, urls)?;
    // A later start may reuse the saved advertise address, so keep it current even if there is no cluster CA.
    save_address(settings);
    let opened = options.map(CertificateManager::open).transpose();
    opened.map_err(|error| {
        let exit = failure::exit_for(&error, settings);
        if exit != ProcessExit::DiskFull {
            failure::seek_readmission_if_listed(settings, ReadmissionCause::Corrupt, &error);
        }

        error!(%error, "failed to load this member's keys");
        exit
    })
}

/// Returns this member's CA options, creating the CA on the first start. Returns `None` if the operator provides all
/// certificates.
pub(super) fn open(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
) -> Result<Option<CaOptions>, ProcessExit> {
    if !settings.trust.is_enabled() {
        return Ok(None);
    }

    let dir = settings.data_dir.join(PKI);
    let fail = |reason: &dyn std::fmt::Display| {
        error!(%reason, "failed to load this member's keys");
        ProcessExit::DataDirError
    };
    check_files(&dir).map_err(|error| {
        let advice = error
            .is_owner_mismatch
            .then(|| owner::advice(&settings.data_dir))
            .flatten();
        fail(&advice.unwrap_or_else(|| error.to_string()))
    })?;

    let planned =
        planned(settings, urls).map_err(|error| failure::not_started(&error.into(), settings))?;
    let options = options(settings, urls, planned.member_id);
    if dir.join(secret_files::DOMAIN).exists() {
        warn_unreachable(settings, &planned);
        return Ok(Some(options));
    }

    check_can_create_ca(settings, &planned, &dir).map_err(|reason| {
        failure::seek_readmission_if_listed(
            settings,
            ReadmissionCause::Corrupt,
            &"their certificates are missing",
        );
        fail(&reason)
    })?;
    let domain = kvorum_trust::create_ca(&options, &settings.name).map_err(|error| {
        error!(%error, "failed to create the cluster CA");
        failure::exit_for(&error, settings)
    })?;
    info!(trust_domain = %domain, directory = %dir.display(), "created the cluster CA");
    Ok(Some(options))
}

/// Checks the files of a member, if it has any.
fn check_files(dir: &Path) -> Result<(), SecretFileError> {
    match dir.symlink_metadata() {
        Ok(_) => secret_files::check_all(dir),
        Err(_) => Ok(()),
    }
}

fn options(settings: &HostSettings, urls: &AdvertisedUrls, member_id: MemberId) -> CaOptions {
    CaOptions {
        tls_policy: settings.tls_policy.clone(),
        pki_dir: settings.data_dir.join(PKI),
        member_id,
        lifetimes: settings.trust.lifetimes,
        names: certificate_names(settings, urls),
        client_cert_auth: settings.trust.client_cert_auth,
        serves_clients: settings.trust.clients
            && settings.listen.clients.iter().any(|client| client.tls),
        clock: WallClock::default(),
    }
}

/// Checks that this member may create the cluster CA. It must not if the cluster could already have one.
fn check_can_create_ca(
    settings: &HostSettings,
    planned: &PlannedIdentity,
    dir: &Path,
) -> Result<()> {
    if planned.has_run {
        check_no_leftovers(dir)?;
    } else if settings.cluster.state == ClusterState::Existing {
        bail!(
            "this member was added to a running cluster but has no certificates for it; run `kvorum token create` on \
             a member and then the printed command here, or provide certificates (--cert-file, --peer-cert-file and \
             the related settings)"
        );
    }

    if !planned.is_alone {
        bail!(
            "this member has peers but no certificates. If the cluster has a CA, run `kvorum token create --role \
             rejoin` on another member and `kvorum member rejoin` here. If not, create one with `kvorum ca create`, or \
             provide certificates (--cert-file, --peer-cert-file and the related settings). To continue without TLS, \
             set --client-allow-plaintext, --peer-allow-plaintext and --listen-console-url none, and use http:// in \
             --listen-client-urls, --advertise-client-urls, --listen-peer-urls and --initial-advertise-peer-urls"
        );
    }

    if planned.has_run {
        check_no_existing_ca(settings)?;
        warn!(
            advice = "https:// clients need a certificate and ca.crt \
                      from `kvorum app add NAME`. For TLS between peers, change the peer URL with `etcdctl member \
                      update`. To continue without TLS, use --client-allow-plaintext with http:// in \
                      --listen-client-urls, and --listen-console-url none",
            "creating a cluster CA for a member that previously ran without one"
        );
    }

    Ok(())
}

/// Rejects a directory with certificates but without a trust domain: a new CA would overwrite the only key that
/// decrypts the CA of the old cluster.
fn check_no_leftovers(dir: &Path) -> Result<()> {
    let names = [
        PENDING_CA,
        JOINING_KEY,
        secret_files::MEMBER_KEY,
        secret_files::CA_PEM,
        secret_files::MEMBER_PEM,
    ];
    let name = match names.into_iter().find(|name| dir.join(name).exists()) {
        // The CA is pending until the cluster has replicated it. If that file exists, the others are only left over
        // from an interrupted first start.
        None | Some(PENDING_CA) => return Ok(()),
        Some(JOINING_KEY) => {
            bail!(
                "`kvorum member rejoin` was interrupted; repeat it with the same token or a new one"
            )
        }
        Some(name) => name,
    };

    let path = dir.display();
    bail!(
        "{path}/{} is missing, although {name} exists; restore it from a backup, or copy it from another member (mode \
         600). It contains the 32 digits shown by `openssl x509 -in {path}/ca.pem -noout -subject`. If these \
         certificates are no longer needed, move {path} away; the next start explains how to continue",
        secret_files::DOMAIN
    )
}

/// Rejects a second CA for a cluster that has one, as no member would trust both.
fn check_no_existing_ca(settings: &HostSettings) -> Result<()> {
    if kvorum_backup::has_cluster_ca(&settings.data_dir)? {
        bail!(
            "this cluster has a CA, but {}/{PKI} with its keys is missing; restore it from a backup. If there are \
             other members, run `kvorum token create --role rejoin` on one of them and `kvorum member rejoin` here. \
             Otherwise the CA is lost: start this member with --client-allow-plaintext, http:// in \
             --listen-client-urls and --listen-console-url none, run `kvorum snapshot save`, and use `kvorum restore --from FILE` to create a \
             member with the same data and a new CA",
            settings.data_dir.display()
        );
    }
    Ok(())
}

/// Logs a warning if the cluster has other members and this one has no peer listener: if they are voters, it would
/// wait for them forever. This is not an error, as they may be learners only.
fn warn_unreachable(settings: &HostSettings, planned: &PlannedIdentity) {
    if planned.is_alone || !settings.listen.peers.is_empty() {
        return;
    }

    let reason = match planned.peer_urls.first() {
        None => {
            "the cluster has other members; start this one with --advertise and this host's address"
                .to_owned()
        }
        Some(url) => format!(
            "the member list has {url} for this member, but nothing listens there; start it with {}",
            flag_for(url)
        ),
    };
    warn!(reason, "this member is unreachable for its peers");
}

/// Returns the flag that makes a member reachable at this URL.
fn flag_for(url: &str) -> String {
    let host = url.strip_prefix("https://");
    match host.and_then(|host| host.strip_suffix(":2380")) {
        Some(host) => format!("--advertise {host}"),
        None => format!("--listen-peer-urls {url}"),
    }
}

fn planned(settings: &HostSettings, urls: &AdvertisedUrls) -> Result<PlannedIdentity, StartError> {
    let peer_urls = transport::identifying_urls(settings, urls);
    kvorum_member::planned_identity(&settings.data_dir, &peer_urls, &settings.cluster.token)
}

/// Creates a CA for a cluster that runs without one. The member must be stopped; after its next start with the same
/// settings, the cluster uses the CA.
pub fn create(settings: &HostSettings) -> Result<TrustDomain> {
    let path = settings.data_dir.display();
    let dir = settings.data_dir.join(PKI);
    if !settings.data_dir.join(IDENTITY).exists() {
        bail!(
            "{path} contains no member; a new cluster creates its CA on the first start, and other hosts get their \
             certificates with `kvorum join`"
        );
    }
    if dir.join(secret_files::DOMAIN).exists() {
        bail!("{path} already contains cluster CA certificates");
    }
    if !settings.trust.peers {
        bail!(
            "these settings do not use the cluster CA for peers; add an https:// URL to --listen-peer-urls (keep the \
             http:// URL while other members use it), and remove --peer-cert-file"
        );
    }

    check_no_leftovers(&dir)?;
    check_no_existing_ca(settings)?;
    let urls = AdvertisedUrls::unbound(settings);
    let planned = planned(settings, &urls)?;
    check_files(&dir)?;
    let options = options(settings, &urls, planned.member_id);
    Ok(kvorum_trust::create_ca(&options, &settings.name)?)
}
