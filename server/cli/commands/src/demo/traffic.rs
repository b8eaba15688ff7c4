//! Runs a [`Service`] as a real client: with its own certificate, leases, watches and requests.

use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use kvorum_admin_api::endpoints;
use kvorum_ctl::{Client, EndpointOptions};
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};

use super::sample_data::Entry;
use super::site::{Action, Service};
use crate::client::{AdminClient, find_endpoints};

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const LEASE_TTL_S: i64 = 30;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Service with credentials of its own.
pub(super) struct Application {
    service: Service,
    options: EndpointOptions,
}

impl Application {
    /// Creates an application that prefers the member in `data_dir`. Its files are written beside that directory.
    pub(super) fn create(data_dir: &Path, service: Service) -> Result<Self> {
        let name = service.name();
        let admin = AdminClient::local(data_dir);
        let request = serde_json::json!({"name": name, "keys": {"prefix": service.prefixes()}});
        let request = serde_json::from_value(request)?;
        let credentials = admin.call(endpoints::CreateApplication, &request)?;
        for file in credentials.files {
            std::fs::write(data_dir.with_file_name(file.name), file.content.0)?;
        }

        // It fails over to the other members, as a real client would.
        let mut members = admin.get(endpoints::GetStatus)?.overview.members;
        members.sort_by_key(|member| !member.is_self);
        let options = EndpointOptions {
            endpoints: members
                .into_iter()
                .flat_map(|member| member.client_urls)
                .collect(),
            data_dir: None,
            site: None,
            trusted_ca: Some(data_dir.with_file_name("ca.crt")),
            cert: Some(data_dir.with_file_name(format!("{name}.crt"))),
            key: Some(data_dir.with_file_name(format!("{name}.key"))),
        };
        Ok(Self { service, options })
    }

    /// Writes the service's transactions of sample data. Returns the revision of the last one, or 0 if it has none.
    pub(super) async fn write(&self, data: fn(Service) -> Vec<Vec<Entry>>) -> Result<i64> {
        let client = self.connect().await?;
        let mut revision = 0;
        for entries in data(self.service) {
            let operation = |entry| RequestOp {
                request: Some(Request::RequestPut(put(entry, 0))),
            };
            let transaction = TxnRequest {
                success: entries.into_iter().map(operation).collect(),
                ..TxnRequest::default()
            };
            let response = client.kv().txn(transaction).await?.into_inner();
            revision = response.header.map_or(revision, |header| header.revision);
        }
        Ok(revision)
    }

    /// Opens the service's watches, and disconnects once the member has created one.
    pub(super) async fn watch_briefly(&self) -> Result<()> {
        let client = self.connect().await?;
        self.open_watches(&client).await?.message().await?;
        Ok(())
    }

    /// Sends requests until the task is dropped.
    pub(super) async fn simulate(self) -> Infallible {
        let started = Instant::now();
        let mut step = 0;
        loop {
            // Errors are expected while the user experiments with the cluster, so reconnect silently.
            if let Ok(client) = self.connect().await {
                let _ = tokio::try_join!(
                    self.stay_registered(&client),
                    self.watch(&client),
                    self.work(&client, started, &mut step),
                );
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Returns a client that has completed one request.
    async fn connect(&self) -> Result<Client> {
        let endpoints = find_endpoints(&self.options)?;

        let client = kvorum_ctl::call(&endpoints, async |client: Client| {
            let response = client.kv().range(get("/config/log-level".to_owned())).await;
            response.map(|response| response.map(|_| client))
        });
        Ok(client.await?)
    }

    /// Registers each instance under a lease of its own, and keeps the leases alive.
    async fn stay_registered(&self, client: &Client) -> Result<()> {
        let name = self.service.name();
        let mut leases = Vec::new();
        for instance in 1..=self.service.instances() {
            let request = LeaseGrantRequest {
                ttl: LEASE_TTL_S,
                id: 0,
            };
            let id = client.lease().lease_grant(request).await?.into_inner().id;
            leases.push(id);

            let key = format!("/services/{name}/{name}-{instance}");
            let address = format!(r#"{{"address":"{name}-{instance}.example.com:8080"}}"#);
            client.kv().put(put((key, address), id)).await?;

            // As with etcd's client libraries, the oldest such key holds the lock, and the others wait.
            if self.service == Service::Shop {
                let key = format!("/locks/daily-closing/{id:x}");
                client.kv().put(put((key, String::new()), id)).await?;
            }
        }

        loop {
            tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
            for &id in &leases {
                let requests = tokio_stream::once(LeaseKeepAliveRequest { id });
                let response = client.lease().lease_keep_alive(requests).await?;
                let renewed = response.into_inner().message().await?;
                ensure!(renewed.is_some_and(|lease| lease.ttl > 0), "lease expired");
            }
        }
    }

    /// Watches, and discards the events.
    async fn watch(&self, client: &Client) -> Result<()> {
        let mut responses = self.open_watches(client).await?;
        while responses.message().await?.is_some() {}
        Ok(())
    }

    /// Opens the service's watches on one stream.
    async fn open_watches(&self, client: &Client) -> Result<tonic::Streaming<WatchResponse>> {
        let create = |name: String| {
            // In ASCII, `0` follows `/`.
            let end = name.strip_suffix('/').map(|folder| format!("{folder}0"));
            let request = WatchCreateRequest {
                key: Bytes::from(name),
                range_end: Bytes::from(end.unwrap_or_default()),
                ..WatchCreateRequest::default()
            };
            WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(request)),
            }
        };
        let requests: Vec<_> = self.service.watched().into_iter().map(create).collect();

        // The watches outlast the requests. While those are open, dropping the responses would not end the stream.
        let requests = tokio_stream::iter(requests);
        Ok(client.watch().watch(requests).await?.into_inner())
    }

    /// Performs the service's steps, starting after `step`.
    async fn work(&self, client: &Client, started: Instant, step: &mut u64) -> Result<()> {
        loop {
            tokio::time::sleep(self.service.pause(started.elapsed())).await;
            *step += 1;

            for action in self.service.actions(*step) {
                match action {
                    Action::Get(key) => drop(client.kv().range(get(key)).await?),
                    Action::Put(entry) => drop(client.kv().put(put(entry, 0)).await?),
                    Action::Delete(key) => {
                        let request = DeleteRangeRequest {
                            key: Bytes::from(key),
                            ..DeleteRangeRequest::default()
                        };
                        client.kv().delete_range(request).await?;
                    }
                }
            }
        }
    }
}

fn get(key: String) -> RangeRequest {
    RangeRequest {
        key: Bytes::from(key),
        ..RangeRequest::default()
    }
}

fn put((key, value): Entry, lease: i64) -> PutRequest {
    PutRequest {
        key: Bytes::from(key),
        value: Bytes::from(value),
        lease,
        ..PutRequest::default()
    }
}
