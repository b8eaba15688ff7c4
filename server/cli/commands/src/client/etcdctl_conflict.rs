//! Keeps one shell from reaching two clusters: `kvorum get` follows `ETCDCTL_ENDPOINTS`, and kvorum's own commands do not.
//!
//! The credentials in those variables are used only to identify their cluster, and go to no other address.

use anyhow::{Result, bail};
use kvorum_ctl::{Credentials, Endpoint, EndpointOptions, EtcdctlTarget};
use kvorum_proto::etcdserverpb::{MemberListRequest, MemberListResponse};

use super::admin::AdminClient;
use super::resolver::{find_endpoints, find_for_ctl};

/// Fails if the variables name a cluster, unless that is the one which `flags` resolve to.
pub(super) fn check(
    flags: &EndpointOptions,
    location: impl FnOnce() -> Result<String>,
    credentials: impl FnOnce() -> Result<Option<Credentials>>,
) -> Result<()> {
    let Some(target) = EtcdctlTarget::read(find_for_ctl) else {
        return Ok(());
    };

    let own = find_endpoints(flags).unwrap_or_default();
    // The address of a local member without certificates is only a guess.
    let certain = own
        .iter()
        .filter(|endpoint| endpoint.data_dir.is_none() || endpoint.cert.is_some());
    if lists_any(&target, certain.map(Endpoint::url)) {
        return Ok(());
    }

    let own_identity = identify(&own, credentials()?);
    let mut other_identity = identify(&target.endpoints, target.credentials.clone());
    if own_identity.is_some() && other_identity.is_none() {
        // The application's certificate may be revoked, or its path relative to another directory.
        other_identity = identify(&with_files_of(own.first(), &target.endpoints), None);
    }

    // Sites with one configuration file have equal member lists, but each has its own CA.
    let has_other_ca = || {
        let accepts_own =
            |endpoints| identify(&with_files_of(own.first(), endpoints), None).is_some();
        !accepts_own(&target.endpoints) && accepts_own(&own)
    };

    let relation = match (own_identity, other_identity) {
        (Some(own), Some(other)) if is_same(&own, &other) && !has_other_ca() => return Ok(()),
        (Some(_), Some(_)) => "names another cluster than",
        (Some(own), None) if lists_any(&target, client_urls(&own)) => return Ok(()),
        _ => "could not be confirmed to name the same cluster as",
    };
    bail!(
        "{} {relation} {}, which this command would use\nSelect one with --data-dir, --site or --endpoints, or unset that \
         variable. This command takes no credentials from ETCDCTL_* variables.",
        target.variable,
        location()?
    )
}

fn lists_any(target: &EtcdctlTarget, mut urls: impl Iterator<Item = String>) -> bool {
    urls.any(|url| {
        target
            .endpoints
            .iter()
            .any(|endpoint| endpoint.url() == url)
    })
}

fn client_urls(list: &MemberListResponse) -> impl Iterator<Item = String> {
    list.members
        .iter()
        .flat_map(|member| member.client_urls.clone())
}

/// Returns the addresses of `endpoints` with the certificates of `own`. No password goes with them.
fn with_files_of(own: Option<&Endpoint>, endpoints: &[Endpoint]) -> Vec<Endpoint> {
    let combine = |endpoint: &Endpoint| {
        Some(Endpoint {
            address: endpoint.url(),
            data_dir: None,
            is_socket_only: false,
            dial_timeout: endpoint.dial_timeout,
            ..own?.clone()
        })
    };
    endpoints.iter().filter_map(combine).collect()
}

/// Requests the member list, which needs neither a quorum nor a role.
fn identify(
    endpoints: &[Endpoint],
    credentials: Option<Credentials>,
) -> Option<MemberListResponse> {
    let client = AdminClient::new(None, Vec::new(), credentials);
    endpoints.iter().find_map(|endpoint| {
        let response = client.rpc(endpoint, async |client| {
            client
                .cluster()
                .member_list(MemberListRequest::default())
                .await
        });
        response.ok()
    })
}

/// The IDs do not suffice, because etcd's way of deriving them gives all single members with default settings the same.
fn is_same(own: &MemberListResponse, other: &MemberListResponse) -> bool {
    let cluster_id =
        |list: &MemberListResponse| list.header.as_ref().map(|header| header.cluster_id);
    cluster_id(own) == cluster_id(other)
        && own
            .members
            .iter()
            .any(|member| other.members.contains(member))
}
