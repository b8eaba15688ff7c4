//! Keep-alive load: one lease and one stream per client. Each keep-alive is sent after the response to the previous
//! one.

use anyhow::{Context as _, Result, ensure};
use kvorum_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::{
    client::Client,
    load::{Load, Recorder},
    response,
};

/// Long enough that no lease expires during a run.
const TTL_SECONDS: i64 = 3600;

/// Adds one client for each connection number in `clients`.
pub(crate) fn spawn(load: &mut Load, clients: &[usize]) {
    for &connection in clients {
        load.spawn(connection, keep_alive);
    }
}

async fn keep_alive(mut client: Client, recorder: Recorder) -> Result<()> {
    let lease = client.lease_grant(TTL_SECONDS).await?;
    ensure!(lease.id != 0 && lease.ttl > 0, "invalid lease: {lease:?}");
    let id = lease.id;

    // The first request must be queued before the call starts, because etcd sends its headers with the first response.
    let (requests, receiver) = mpsc::unbounded_channel();
    let mut start_ns = recorder.now_ns();
    requests.send(pb::LeaseKeepAliveRequest { id })?;
    let mut responses = client
        .lease_keep_alive(UnboundedReceiverStream::new(receiver))
        .await?;

    loop {
        let response = responses
            .message()
            .await?
            .context("the server ended a keep-alive stream")?;
        recorder.record(start_ns, response::lease_keep_alive(&response, id));
        if !recorder.should_continue() {
            return Ok(());
        }

        start_ns = recorder.now_ns();
        requests.send(pb::LeaseKeepAliveRequest { id })?;
    }
}
