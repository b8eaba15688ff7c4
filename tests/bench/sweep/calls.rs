//! The rows that call gRPC. Each writes the keys that it needs, and checks the responses.

use std::{sync::mpsc, thread};

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use kvorum_test_support::Rng;
use serde_json::{Value, json};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{
    inputs::STORE_PREFIX,
    meter::Sample,
    testbed::{Testbed, put_in_transactions},
};
use crate::{
    client::Client,
    keyspace::{KeyNumber, Values},
    load::new_runtime,
    process_stats::{Memory, cpu_us},
    request,
};

const VALUE_BYTES: usize = 256;
/// Longer than any group takes.
const TTL: i64 = 3600;
const IN_FLIGHT: usize = 32;

pub(super) fn puts<const CLIENTS: usize, const BYTES: usize>(
    testbed: &mut Testbed,
    count: u64,
) -> Result<Sample> {
    let (_, puts) = new_puts(testbed, count, BYTES);
    repeat(testbed, count, CLIENTS, async |mut client, number| {
        client.put(puts[number as usize].clone()).await.map(drop)
    })
}

pub(super) fn transactions(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let (_, puts) = new_puts(testbed, count, VALUE_BYTES);
    let clients = testbed.connect()?;
    testbed.measure(put_in_transactions(&clients[0], &puts))
}

pub(super) fn gets(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let first = fill(testbed, count, VALUE_BYTES, 0)?;
    repeat(testbed, count, 1, async |client, number| {
        read(client, first.plus(number), 1).await
    })
}

pub(super) fn connections(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let key = fill(testbed, 1, VALUE_BYTES, 0)?;
    let endpoint = testbed.server.endpoint();
    repeat(testbed, count, 4, async |_, _| {
        read(Client::connect(&endpoint).await?, key, 1).await
    })
}

pub(super) fn lists(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let first = fill(testbed, count, 5000, 0)?;
    repeat(testbed, 9, 2, async |client, _| {
        read(client, first, count).await
    })
}

pub(super) fn stream_store(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let end = kvorum_proto::prefix_range_end(STORE_PREFIX.as_bytes());
    let request = pb::RangeRequest {
        key: STORE_PREFIX.into(),
        range_end: end.context("the prefix has no end")?.into(),
        ..Default::default()
    };
    repeat(testbed, 1, 1, async |mut client, _| {
        let keys = client.stream_range(request.clone()).await?;
        ensure!(keys as u64 == count, "received {keys} keys");
        Ok(())
    })
}

pub(super) fn delete_range(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let range = request::range(fill(testbed, count, VALUE_BYTES, 0)?, count);
    let request = pb::DeleteRangeRequest {
        key: range.key,
        range_end: range.range_end,
        ..Default::default()
    };
    repeat(testbed, 1, 1, async |mut client, _| {
        let deleted = client.delete_range(request.clone()).await?.deleted;
        ensure!(deleted == count.cast_signed(), "deleted {deleted} keys");
        Ok(())
    })
}

pub(super) fn renewals(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    // Only the leader responds without a hop, so equal shares for all members keep elections out of the result.
    let clients = testbed.connect()?;
    let share = count.div_ceil(clients.len() as u64);
    let id = testbed.block_on(clients[0].clone().lease_grant(TTL))?.id;

    testbed.measure(async {
        for mut client in clients {
            let (sender, requests) = tokio::sync::mpsc::channel(1);
            // etcd sends the response's headers only with the first message.
            sender.send(pb::LeaseKeepAliveRequest { id }).await?;
            let mut responses = client
                .lease_keep_alive(ReceiverStream::new(requests))
                .await?;
            for _ in 0..share {
                let response = responses.message().await?.context("the stream ended")?;
                ensure!(response.ttl > 0, "the lease has expired");
                sender.send(pb::LeaseKeepAliveRequest { id }).await?;
            }
        }
        Ok(())
    })
}

pub(super) fn short_leases(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let (_, puts) = new_puts(testbed, count, VALUE_BYTES);
    repeat(testbed, count, IN_FLIGHT, async |mut client, number| {
        let id = client.lease_grant(TTL).await?.id;
        client
            .put(puts[number as usize].clone().with_lease(id))
            .await?;
        client.lease_revoke(id).await.map(drop)
    })
}

pub(super) fn revoke(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let mut client = testbed.connect()?.remove(0);
    let id = testbed.block_on(client.lease_grant(TTL))?.id;
    fill(testbed, count, VALUE_BYTES, id)?;
    testbed.measure(async { client.lease_revoke(id).await.map(drop) })
}

pub(super) fn watchers(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let first = testbed.unused_keys(count);
    let client = testbed.connect()?.remove(0);
    testbed.measure(async { watch_keys(client, first, count).await.map(drop) })
}

pub(super) fn past_events(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let mut client = testbed.connect()?.remove(0);
    let before = testbed.block_on(client.range(request::get(KeyNumber(0), false)))?;
    let range = request::range(fill(testbed, count, VALUE_BYTES, 0)?, count);
    let create = pb::WatchCreateRequest {
        key: range.key,
        range_end: range.range_end,
        start_revision: before.header.context("no header")?.revision + 1,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };

    testbed.measure(async {
        let mut responses = client.watch_one(request).await?;
        let mut events = 0;
        while events < count {
            events += next_response(&mut responses).await?.events.len() as u64;
        }
        Ok(())
    })
}

pub(super) fn grants(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    const ROLE: &str = "granted";

    let mut client = testbed.connect()?.remove(0);
    let role = pb::AuthRoleAddRequest { name: ROLE.into() };
    testbed.block_on(client.auth("RoleAdd", role))?;

    repeat(testbed, count, 1, async |mut client, number| {
        let request = pb::AuthRoleGrantPermissionRequest {
            name: ROLE.into(),
            perm: Some(Permission {
                perm_type: Type::Readwrite.into(),
                key: format!("/granted/{number}").into(),
                ..Permission::default()
            }),
        };
        client.auth("RoleGrantPermission", request).await
    })
}

/// Creates the Kubernetes namespace `shop` with `count` objects, and marks it for deletion.
pub(super) fn add_namespace(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let put = |path: &str, kind: &str, metadata: Value| {
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
        pb::PutRequest::new(format!("/registry/{path}"), object.to_string())
    };
    let namespace = |metadata| [put("namespaces/shop", "Namespace", metadata)];
    let objects = (0..count).map(|number| {
        let metadata = json!({"uid": format!("map-{number}")});
        put(&format!("configmaps/shop/{number}"), "ConfigMap", metadata)
    });

    testbed.put_all(&namespace(json!({"uid": "shop"})))?;
    testbed.put_all(&Vec::from_iter(objects))?;
    let marked = json!({"uid": "shop", "deletionTimestamp": "2026-12-01T14:05:00Z"});
    testbed.put_all(&namespace(marked))?;
    Ok(Sample::default())
}

pub(super) fn restart(testbed: &mut Testbed, _: u64) -> Result<Sample> {
    let elapsed = testbed.server.kill_and_restart()?;
    let pid = testbed.server.first_pid();
    Ok(Sample {
        ms: elapsed.as_secs_f64() * 1e3,
        cpu_ms: cpu_us(pid)? / 1e3,
        command_mib: None,
        server_mib: Memory::of(pid)?.anonymous_mib,
    })
}

/// Creates keys that each have a lease and a watcher. They stay until the server ends.
pub(super) fn add_leases_and_watchers(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let (first, puts) = new_puts(testbed, count, VALUE_BYTES);
    let sample = repeat(testbed, count, IN_FLIGHT, async |mut client, number| {
        let id = client.lease_grant(TTL).await?.id;
        client
            .put(puts[number as usize].clone().with_lease(id))
            .await
            .map(drop)
    })?;

    let (endpoint, runtime) = (testbed.server.endpoint(), new_runtime()?);
    let (report, created) = mpsc::channel();
    thread::spawn(move || {
        let watch = async { watch_keys(Client::connect(&endpoint).await?, first, count).await };
        match runtime.block_on(watch) {
            Ok(mut responses) => {
                let _ = report.send(Ok(sample));
                while runtime.block_on(next_response(&mut responses)).is_ok() {}
            }
            Err(error) => drop(report.send(Err(error))),
        }
    });
    created.recv()?
}

/// Times `count` calls, which take turns among the members.
fn repeat(
    testbed: &Testbed,
    count: u64,
    in_flight: usize,
    call: impl AsyncFn(Client, u64) -> Result<()>,
) -> Result<Sample> {
    let clients = testbed.connect()?;
    let calls = clients.iter().cycle().zip(0..count);
    let calls = calls.map(|(client, number)| call(client.clone(), number));
    testbed.measure(
        stream::iter(calls)
            .buffer_unordered(in_flight)
            .try_collect(),
    )
}

/// Returns the first of `count` new keys, and their puts.
fn new_puts(testbed: &mut Testbed, count: u64, bytes: usize) -> (KeyNumber, Vec<pb::PutRequest>) {
    let first = testbed.unused_keys(count);
    let mut random = Rng::with_seed(testbed.inputs.seed);
    let values = Values::new(bytes, &mut random);
    let puts = (0..count).map(|number| request::put(first.plus(number), values.pick(&mut random)));
    (first, puts.collect())
}

/// Writes `count` new keys, with a lease unless that is 0, and returns the first.
fn fill(testbed: &mut Testbed, count: u64, bytes: usize, lease: i64) -> Result<KeyNumber> {
    let (first, puts) = new_puts(testbed, count, bytes);
    testbed.put_all(&Vec::from_iter(
        puts.into_iter().map(|put| put.with_lease(lease)),
    ))?;
    testbed.settle();
    Ok(first)
}

async fn read(mut client: Client, first: KeyNumber, count: u64) -> Result<()> {
    let request = match count {
        1 => request::get(first, false),
        _ => request::range(first, count),
    };
    let keys = client.range(request).await?.kvs.len();
    ensure!(keys as u64 == count, "received {keys} of {count} keys");
    Ok(())
}

/// Creates one watcher for each key on one stream, and returns the responses after their confirmations.
async fn watch_keys(
    mut client: Client,
    first: KeyNumber,
    count: u64,
) -> Result<Streaming<pb::WatchResponse>> {
    let requests = (0..count).map(move |number| request::watch_key(first.plus(number)));
    let mut responses = client
        .watch(stream::iter(requests).chain(stream::pending()))
        .await?;
    for _ in 0..count {
        next_response(&mut responses).await?;
    }
    Ok(responses)
}

async fn next_response(responses: &mut Streaming<pb::WatchResponse>) -> Result<pb::WatchResponse> {
    let response = responses.message().await?.context("the stream ended")?;
    ensure!(
        !response.canceled,
        "the watch was canceled: {}",
        response.cancel_reason
    );
    Ok(response)
}
