//! Lease keep-alive streams on both servers.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::until::within_async;
use prost::Message;
use tokio::time::timeout;

use crate::messages::{Outcome, Rpc, RpcResponse};
use crate::server_pair::{ServerPair, TestedServer};
use crate::wire::{Duplex, Head, RESPONSE_TIMEOUT, Reply, framed};

const PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// One stream per server.
pub(crate) struct KeepAlivePair([Duplex; 2]);

impl KeepAlivePair {
    pub(crate) async fn open(pair: &ServerPair) -> Self {
        let head = Head::grpc(PATH);
        Self([
            pair.kvorum.connection.stream(&head).await,
            pair.etcd.connection.stream(&head).await,
        ])
    }

    /// Sends one message and waits for one response from each server. Reopens the streams if either has ended.
    pub(crate) async fn exchange(
        &mut self,
        pair: &ServerPair,
        request: &Bytes,
    ) -> Result<[Outcome; 2], String> {
        let mut outcomes = Vec::new();
        for (duplex, side) in self.0.iter_mut().zip(pair.sides()) {
            duplex.send(request);
            outcomes.push(next_outcome(duplex, side).await?);
        }

        if outcomes
            .iter()
            .any(|outcome| !matches!(outcome, Outcome::Raw(reply) if reply.code.is_none()))
        {
            *self = Self::open(pair).await;
        }

        let etcd = outcomes.pop().ok_or("two sides")?;
        let kvorum = outcomes.pop().ok_or("two sides")?;
        Ok([kvorum, etcd])
    }

    /// Half-closes both streams and checks that they end in the same way.
    pub(crate) async fn half_close(&mut self, pair: &ServerPair) -> Result<(), String> {
        let mut ends = Vec::new();
        for (duplex, side) in self.0.iter_mut().zip(pair.sides()) {
            duplex.half_close();
            ends.push(next_outcome(duplex, side).await?);
        }

        *self = Self::open(pair).await;
        if ends[0] == ends[1] {
            Ok(())
        } else {
            Err(format!(
                "keep-alive streams ended differently: kvorum {:?}, etcd {:?}",
                ends[0], ends[1]
            ))
        }
    }

    /// Waits until the lease has expired on both servers.
    pub(crate) async fn wait_for_expiry(
        &self,
        pair: &ServerPair,
        lease: i64,
    ) -> Result<(), String> {
        for side in pair.sides() {
            within_async(RESPONSE_TIMEOUT, async || {
                if lease_exists(side, lease).await? {
                    Err(format!(
                        "lease {lease} with a TTL of 1 s has not expired ({})",
                        side.version
                    ))
                } else {
                    Ok(())
                }
            })
            .await?;
        }
        Ok(())
    }
}

/// Uses the lease list, because `LeaseTimeToLive` does not show whether an expired lease has been revoked yet.
async fn lease_exists(side: &TestedServer, lease: i64) -> Result<bool, String> {
    let head = Head::grpc(Rpc::LeaseLeases.path());
    let reply = side.connection.call(&head, framed(&[])).await;
    match Outcome::of(Rpc::LeaseLeases, reply) {
        Outcome::Response(RpcResponse::LeaseLeases(reply)) => {
            Ok(reply.leases.iter().any(|status| status.id == lease))
        }
        other => Err(format!("leases: {other:?}")),
    }
}

/// Waits for the next message or the end of the stream.
async fn next_outcome(duplex: &Duplex, side: &TestedServer) -> Result<Outcome, String> {
    let next = async {
        loop {
            let (messages, end) = duplex.inbox.take();
            if !messages.is_empty() || end.is_some() {
                return (messages, end);
            }
            duplex.inbox.changed().await;
        }
    };
    let Ok((messages, end)) = timeout(RESPONSE_TIMEOUT, next).await else {
        return Err("no response to a keep-alive".to_owned());
    };

    match (messages.as_slice(), end) {
        ([message], None) => {
            let mut response = pb::LeaseKeepAliveResponse::decode(message.clone())
                .map_err(|error| format!("invalid keep-alive response: {error}"))?;
            if response.encoded_len() != message.len() {
                return Err(format!("unknown field: {message:?}"));
            }

            let header = response.header.as_mut().ok_or("no header")?;
            if header.raft_term != side.term {
                return Err(format!(
                    "got term {}, expected {}",
                    header.raft_term, side.term
                ));
            }

            header.raft_term = 1;
            // The missing status code marks the stream as still open.
            Ok(Outcome::Raw(Reply {
                messages: vec![response.encode_to_vec().into()],
                ..Reply::default()
            }))
        }
        (
            [],
            Some(Reply {
                code: Some(code),
                text,
                transport_error: None,
                ..
            }),
        ) if code != 0 => Ok(Outcome::Rejected { code, text }),
        ([], Some(end)) => Ok(Outcome::Raw(end)),
        (messages, end) => Err(format!(
            "{} responses for one request, end {end:?}",
            messages.len()
        )),
    }
}
