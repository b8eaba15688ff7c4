//! Connections to both clusters.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::slice::from_ref;

use clap::Args;
use futures_util::future::join_all;
use kvorum_ctl::extension::{Credentials, OTHER_PASSWORD, OTHER_USER, Session, credentials};
use kvorum_ctl::{Client, Endpoint, Failure};
use kvorum_proto::etcdserverpb::{MemberListRequest, StatusRequest};

use crate::call::{Interruption, call};

/// Flags for the cluster that `--endpoints` does not refer to.
#[derive(Args, Debug)]
pub(crate) struct OtherCluster {
    /// Client URLs of the source cluster; the local cluster is the target
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        conflicts_with = "to"
    )]
    from: Vec<String>,
    /// Client URLs of the target cluster; the local cluster is the source
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    to: Vec<String>,
    /// PEM root certificates of the other cluster
    #[arg(long, value_name = "FILE")]
    other_cacert: Option<PathBuf>,
    /// PEM client certificate chain for the other cluster
    #[arg(long, value_name = "FILE")]
    other_cert: Option<PathBuf>,
    /// PEM client private key for the other cluster
    #[arg(long, value_name = "FILE")]
    other_key: Option<PathBuf>,
    /// User for the other cluster, as NAME or NAME:PASSWORD
    #[arg(long, value_name = "NAME", env = OTHER_USER, hide_env_values = true)]
    other_user: Option<String>,
    /// Password for the other cluster
    #[arg(long, value_name = "TEXT", env = OTHER_PASSWORD, hide_env_values = true)]
    other_password: Option<String>,
}

impl OtherCluster {
    /// Resolves the connection settings of both clusters, prompting for a missing password.
    pub(crate) fn resolve<'a>(&self, session: &'a Session) -> Result<Clusters<'a>, Failure> {
        if self.from.is_empty() == self.to.is_empty() {
            return Err(Failure::bad_args(
                "specify the other cluster: --from URL to replicate from it, or --to URL to replicate to it",
            ));
        }

        let endpoint = |address: &String| Endpoint {
            address: address.clone(),
            trusted_ca: self.other_cacert.clone(),
            cert: self.other_cert.clone(),
            key: self.other_key.clone(),
            dial_timeout: session.flags.dial_timeout,
            keep_alive: Some((
                session.flags.keepalive_time,
                session.flags.keepalive_timeout,
            )),
            ..Endpoint::default()
        };

        let user = self.other_user.as_deref();
        let password = self.other_password.as_deref();
        Ok(Clusters {
            session,
            other_endpoints: self.from.iter().chain(&self.to).map(endpoint).collect(),
            other_user: credentials(user, password, "Password for the other cluster: ")?,
            is_other_source: !self.from.is_empty(),
        })
    }
}

/// Endpoints and credentials of the source and the target.
pub(crate) struct Clusters<'a> {
    session: &'a Session,
    other_endpoints: Vec<Endpoint>,
    other_user: Option<Credentials>,
    is_other_source: bool,
}

impl Clusters<'_> {
    /// Connects to the cluster that clients write to.
    pub(crate) async fn source(&self) -> Result<Client, Failure> {
        if self.is_other_source {
            self.other(&self.other_endpoints).await
        } else {
            self.session.connect().await
        }
    }

    /// Connects to the target, without a request size limit: the source has already accepted each change.
    pub(crate) async fn target(&self) -> Result<Client, Failure> {
        let client = if self.is_other_source {
            self.session.connect().await
        } else {
            self.other(&self.other_endpoints).await
        };
        client.map(Client::without_request_limit)
    }

    /// Connects to each voter of the target, and returns the clients with a display name. Fails if any voter is
    /// unreachable.
    pub(crate) async fn target_members(
        &self,
        target: &Client,
    ) -> Result<Vec<(String, Client)>, Interruption> {
        let request = MemberListRequest { linearizable: true };
        let mut voters = call(target.cluster().member_list(request)).await?.members;
        voters.retain(|member| !member.is_learner);
        // A started member without client URLs is an arbiter.
        voters.retain(|member| member.name.is_empty() || !member.client_urls.is_empty());
        let configured = if self.is_other_source {
            self.session.endpoints()?
        } else {
            self.other_endpoints.clone()
        };
        let options = configured.first().cloned().unwrap_or_default();
        let addresses = voters.iter().flat_map(|member| member.client_urls.clone());
        let listed = addresses.map(|address| Endpoint {
            address,
            data_dir: None,
            ..options.clone()
        });

        // An advertised URL may resolve to a different host from here. The configured endpoints come last and take
        // precedence.
        let endpoints: Vec<_> = listed.chain(configured).collect();
        let mut members = BTreeMap::new();
        let mut failures = Vec::new();
        for connected in join_all(
            endpoints
                .iter()
                .map(|endpoint| self.target_member(endpoint)),
        )
        .await
        {
            match connected {
                Ok((id, client)) => drop(members.insert(id, client)),
                Err(failure) => failures.push(failure.text),
            }
        }

        let connected = voters.iter().map(|member| {
            let name = format!("{:x} ({})", member.id, member.client_urls.join(", "));
            match members.remove(&member.id) {
                Some(client) => Ok((name, client)),
                None => Err(unreachable_error(&name, &failures).into()),
            }
        });
        connected.collect()
    }

    /// Connects to one member of the target and returns its ID.
    async fn target_member(&self, endpoint: &Endpoint) -> Result<(u64, Client), Failure> {
        let client = if self.is_other_source {
            self.session.connect_to(endpoint).await?
        } else {
            self.other(from_ref(endpoint)).await?
        };
        let status = call(client.maintenance().status(StatusRequest {})).await?;
        Ok((status.header.map_or(0, |header| header.member_id), client))
    }

    /// Returns the maximum number of concurrent transactions on the target. kvorum processes a connection's
    /// transactions in order, but etcd may reorder them.
    pub(crate) const fn max_in_flight(&self) -> usize {
        if self.is_other_source { 256 } else { 1 }
    }

    async fn other(&self, endpoints: &[Endpoint]) -> Result<Client, Failure> {
        let connected = async {
            let client = self.session.first_reachable(endpoints).await?;
            client.log_in(self.other_user.clone()).await
        };
        connected.await.map_err(|failure| {
            let text = format!(
                "failed to connect to the other cluster (see the --other-* flags): {}",
                failure.text
            );
            Failure::new(failure.code, text)
        })
    }
}

fn unreachable_error(member: &str, failures: &[String]) -> Failure {
    Failure::error(format!(
        "cannot cut over: member {member} of the target is unreachable. Start or remove it, or add the address at which \
         this host can reach it ({})",
        failures.join("; ")
    ))
}
