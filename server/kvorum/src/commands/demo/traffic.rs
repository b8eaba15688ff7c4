//! Sample data, and simulated services that read, write, watch and hold leases.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use kvorum_admin_api::endpoints;
use kvorum_ctl::{Client, EndpointOptions};
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, WatchCreateRequest,
    WatchRequest,
};
use tokio_stream::StreamExt as _;

use crate::commands::client::{AdminClient, find_endpoints};

const SAMPLE_DATA: [(&str, &str); 9] = [
    ("/config/api/rate-limit", "500"),
    ("/config/checkout/currency", "EUR"),
    (
        "/config/database",
        r#"{"host":"db.example.com","port":5432,"pool_size":20}"#,
    ),
    ("/config/log-level", "info"),
    ("/config/search/index", "shards: 4\nreplicas: 2"),
    ("/features/dark-mode", r#"{"enabled":true}"#),
    (
        "/features/new-checkout",
        r#"{"enabled":true,"rollout_percent":25}"#,
    ),
    (
        "/routes/api.example.com",
        r#"{"service":"api","timeout":"5s"}"#,
    ),
    (
        "/routes/shop.example.com",
        r#"{"service":"checkout","timeout":"30s"}"#,
    ),
];

const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const LEASE_TTL_S: i64 = 30;
/// Number of writes between two keep-alives.
const WRITES_PER_KEEP_ALIVE: u64 = 10;

pub(super) async fn load_sample_data(data_dir: &Path) -> Result<()> {
    let client = connect(&EndpointOptions {
        data_dir: Some(data_dir.to_owned()),
        ..EndpointOptions::default()
    })
    .await?;
    for (key, value) in SAMPLE_DATA {
        put(&client, key, value, 0).await?;
    }
    Ok(())
}

/// Simulated service with credentials of its own.
pub(super) struct Application {
    name: &'static str,
    options: EndpointOptions,
}

impl Application {
    /// Creates an application that connects to the member in `data_dir`. Its files are written beside that directory.
    pub(super) fn create(data_dir: &Path, name: &'static str) -> Result<Self> {
        let admin = AdminClient::local(data_dir);
        let request =
            serde_json::from_value(serde_json::json!({"name": name, "keys": {"prefix": "/"}}))?;
        let credentials = admin.call(endpoints::CreateApplication, &request)?;
        for file in credentials.files {
            std::fs::write(data_dir.with_file_name(file.name), file.content.0)?;
        }

        let members = admin
            .get(endpoints::GetStatus)?
            .overview
            .members
            .into_iter();
        let options = EndpointOptions {
            endpoints: members
                .filter(|member| member.is_self)
                .flat_map(|member| member.client_urls)
                .collect(),
            data_dir: None,
            trusted_ca: Some(data_dir.with_file_name("ca.crt")),
            cert: Some(data_dir.with_file_name(format!("{name}.crt"))),
            key: Some(data_dir.with_file_name(format!("{name}.key"))),
        };
        Ok(Self { name, options })
    }

    pub(super) async fn simulate(&self) -> Infallible {
        loop {
            // Errors are expected while the user experiments with the cluster, so reconnect silently.
            if let Ok(client) = connect(&self.options).await {
                let _ = tokio::try_join!(
                    work(&client, self.name),
                    watch(&client, "/config"),
                    watch(&client, "/stats")
                );
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Returns a client that has completed one request.
async fn connect(options: &EndpointOptions) -> Result<Client> {
    let endpoints = find_endpoints(options)?;

    let client = kvorum_ctl::call(&endpoints, async |client: Client| {
        let response = client.kv().range(range("/config")).await;
        response.map(|response| response.map(|_| client))
    });
    Ok(client.await?)
}

/// Registers the service under a lease, then reads its configuration and updates a counter.
async fn work(client: &Client, service: &str) -> Result<()> {
    let request = LeaseGrantRequest {
        ttl: LEASE_TTL_S,
        id: 0,
    };
    let id = client.lease().lease_grant(request).await?.into_inner().id;
    let address = format!(r#"{{"address":"{service}.example.com:8080"}}"#);
    put(client, &format!("/services/{service}"), &address, id).await?;
    // As with etcd's client libraries, the oldest such key holds the lock, and the others wait.
    put(client, &format!("/locks/schema-migration/{id:x}"), "", id).await?;

    let counter = format!("/stats/{service}/requests");
    let mut count = 0_u64;
    loop {
        count += 1;
        client.kv().range(range("/config")).await?;
        put(client, &counter, &count.to_string(), 0).await?;

        if count.is_multiple_of(WRITES_PER_KEEP_ALIVE) {
            let requests = tokio_stream::once(LeaseKeepAliveRequest { id });
            let response = client.lease().lease_keep_alive(requests).await?;
            let renewed = response.into_inner().message().await?;
            anyhow::ensure!(renewed.is_some_and(|lease| lease.ttl > 0), "lease expired");
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// Watches the keys under `folder` and discards the events.
async fn watch(client: &Client, folder: &str) -> Result<()> {
    let RangeRequest { key, range_end, .. } = range(folder);
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key,
            range_end,
            ..WatchCreateRequest::default()
        })),
    };

    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut responses = client.watch().watch(requests).await?.into_inner();
    while responses.message().await?.is_some() {}
    Ok(())
}

async fn put(client: &Client, key: &str, value: &str, lease: i64) -> Result<()> {
    let request = PutRequest {
        key: Bytes::from(key.to_owned()),
        value: Bytes::from(value.to_owned()),
        lease,
        ..PutRequest::default()
    };
    client.kv().put(request).await?;
    Ok(())
}

/// Selects the keys under `folder`. In ASCII, `0` follows `/`.
fn range(folder: &str) -> RangeRequest {
    RangeRequest {
        key: Bytes::from(format!("{folder}/")),
        range_end: Bytes::from(format!("{folder}0")),
        ..RangeRequest::default()
    }
}
