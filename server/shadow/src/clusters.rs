//! Connections to both clusters.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::slice::from_ref;

use clap::Args;
use futures_util::future::join_all;
use kvorum_proto::etcdserverpb::{MemberListRequest, StatusRequest};

use super::call::{Interruption, call};
use crate::client::endpoint::Endpoint;
use crate::failure::Failure;
use crate::flags::{OTHER_PASSWORD, OTHER_USER};
use crate::session::{Client, Credentials, Session, credentials};

/// Flags for the cluster that is not the one of `--endpoints`.
#[derive(Args, Debug)]
pub(super) struct OtherCluster {
    /// Client URLs of the cluster to follow; this one gets its changes
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        conflicts_with = "to"
    )]
    from: Vec<String>,
    /// Client URLs of a cluster that gets the changes of this one
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    to: Vec<String>,
    /// PEM root certificates of the other cluster
    #[arg(long, value_name = "FILE")]
    other_cacert: Option<PathBuf>,
    /// PEM certificate chain for the other cluster
    #[arg(long, value_name = "FILE")]
    other_cert: Option<PathBuf>,
    /// PEM private key that belongs to it
    #[arg(long, value_name = "FILE")]
    other_key: Option<PathBuf>,
    /// User of the other cluster, with or without :password
    #[arg(long, value_name = "NAME", env = OTHER_USER, hide_env_values = true)]
    other_user: Option<String>,
    /// Password of that user
    #[arg(long, value_name = "TEXT", env = OTHER_PASSWORD, hide_env_values = true)]
    other_password: Option<String>,
}

impl OtherCluster {
    /// Returns how to connect to both. Asks for a missing password.
    pub(super) fn with<'a>(&self, session: &'a Session) -> Result<Clusters<'a>, Failure> {
        if self.from.is_empty() == self.to.is_empty() {
            return Err(Failure::bad_args(
                "give the other cluster: --from URL to get its changes, or --to URL to send ours",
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
            others: self.from.iter().chain(&self.to).map(endpoint).collect(),
            other_user: credentials(user, password, "Password for the other cluster: ")?,
            is_other_source: !self.from.is_empty(),
        })
    }
}

/// Addresses and users of source and target.
pub(super) struct Clusters<'a> {
    session: &'a Session,
    others: Vec<Endpoint>,
    other_user: Option<Credentials>,
    is_other_source: bool,
}

impl Clusters<'_> {
    /// Connects to the cluster that clients write to.
    pub(super) async fn source(&self) -> Result<Client, Failure> {
        if self.is_other_source {
            self.other(&self.others).await
        } else {
            self.session.connect().await
        }
    }

    /// Connects to the copy. What the source has taken is not too large for this client.
    pub(super) async fn target(&self) -> Result<Client, Failure> {
        let client = if self.is_other_source {
            self.session.connect().await
        } else {
            self.other(&self.others).await
        };
        client.map(Client::with_requests_of_any_size)
    }

    /// Connects to each member of the copy that votes. Returns them with their ids and addresses.
    ///
    /// # Errors
    /// Returns an error that names a member that does not answer.
    pub(super) async fn target_members(
        &self,
        target: &Client,
    ) -> Result<Vec<(String, Client)>, Interruption> {
        let request = MemberListRequest { linearizable: true };
        let mut voters = call(target.cluster().member_list(request)).await?.members;
        voters.retain(|member| !member.is_learner);
        let given = if self.is_other_source {
            self.session.endpoints()?
        } else {
            self.others.clone()
        };
        let options = given.first().cloned().unwrap_or_default();
        let addresses = voters.iter().flat_map(|member| member.client_ur_ls.clone());
        let listed = addresses.map(|address| Endpoint {
            address,
            data_dir: None,
            ..options.clone()
        });

        // What members advertise may be another machine here. A given address is right: the last one counts.
        let endpoints: Vec<_> = listed.chain(given).collect();
        let mut members = BTreeMap::new();
        let mut failures = Vec::new();
        for connected in join_all(endpoints.iter().map(|at| self.target_member(at))).await {
            match connected {
                Ok((id, client)) => drop(members.insert(id, client)),
                Err(failure) => failures.push(failure.text),
            }
        }

        let connected = voters.iter().map(|member| {
            let name = format!("{:x} ({})", member.id, member.client_ur_ls.join(", "));
            match members.remove(&member.id) {
                Some(client) => Ok((name, client)),
                None => Err(unreachable(&name, &failures).into()),
            }
        });
        connected.collect()
    }

    /// Connects to one member of the copy, and returns its id.
    async fn target_member(&self, endpoint: &Endpoint) -> Result<(u64, Client), Failure> {
        let client = if self.is_other_source {
            self.session.connect_to(endpoint).await?
        } else {
            self.other(from_ref(endpoint)).await?
        };
        let status = call(client.maintenance().status(StatusRequest {})).await?;
        Ok((status.header.map_or(0, |header| header.member_id), client))
    }

    /// Returns how many transactions the target may get at once. kvorum handles those of a connection in their order. etcd
    /// mixes them up.
    pub(super) const fn transactions_at_once(&self) -> usize {
        if self.is_other_source { 256 } else { 1 }
    }

    async fn other(&self, endpoints: &[Endpoint]) -> Result<Client, Failure> {
        let connected = async {
            let client = self.session.first_reachable(endpoints).await?;
            client.log_in(self.other_user.clone()).await
        };
        connected.await.map_err(|failure| {
            let text = format!(
                "the other cluster, with the flags --other-…: {}",
                failure.text
            );
            Failure::new(failure.code, text)
        })
    }
}

fn unreachable(member: &str, failures: &[String]) -> Failure {
    Failure::error(format!(
        "the clients cannot move: member {member} of the target does not answer. Start it or remove it. If this machine \
         reaches it at another address, give that, too ({})",
        failures.join("; ")
    ))
}
