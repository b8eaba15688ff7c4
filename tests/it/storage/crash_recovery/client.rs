//! Clients that write until the server is killed and record the acknowledged writes.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use kvorum_tests::member::Member;
use kvorum_tests::rpc::Rpc;

use super::CLIENTS;
use super::history::AckHistory;
use crate::support::compare::{delete, op, put, txn};

/// One key's new value, `None` for a delete.
pub(super) type Change = (String, Option<String>);

/// All changes of one request, which belong to one revision.
pub(super) type Write = Vec<Change>;

/// Result of one load.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Acknowledged writes with their revisions.
    pub(super) acknowledged: Vec<(i64, Write)>,
    /// Writes without a response, which may or may not have been applied.
    pub(super) unknown: Vec<Write>,
    /// Leases whose grant was acknowledged.
    pub(super) leases: Vec<i64>,
}

/// Runs the clients, kills the server after `delay`, and returns the clients' results.
pub(super) async fn load_until_killed(
    server: &mut Member,
    cycle: u64,
    seed: u64,
    delay: Duration,
    history: &AckHistory,
) -> Outcome {
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let rpc = server.rpc().await;
        let random = Rng::with_seed(seed ^ (cycle * 1000 + number as u64 + 1) << 32);
        let existing = history.existing_keys(number);
        clients.push(tokio::spawn(write_until_killed(
            rpc, number, cycle, random, existing,
        )));
    }

    // This sleep sets the time of the kill. It does not wait for a condition.
    tokio::time::sleep(delay).await;
    server.kill();
    let mut all = Outcome::default();
    for client in clients {
        let outcome = client.await.expect("a client does not panic");
        all.acknowledged.extend(outcome.acknowledged);
        all.unknown.extend(outcome.unknown);
        all.leases.extend(outcome.leases);
    }

    all
}

/// The keys of client `number`, so that no two clients write the same one.
pub(super) fn prefix(number: usize) -> String {
    format!("client{number}/")
}

async fn write_until_killed(
    rpc: Rpc,
    number: usize,
    cycle: u64,
    mut random: Rng,
    mut existing: Vec<String>,
) -> Outcome {
    let mut outcome = Outcome::default();
    let lease = pb::LeaseGrantRequest {
        ttl: 100_000,
        id: 0,
    };
    match rpc.call(lease).await {
        Ok(granted) => outcome.leases.push(granted.id),
        Err(_) => return outcome,
    }

    for serial in 0.. {
        // A unique value, so that writes can be told apart in the history.
        let name = format!(
            "{cycle}.{number}.{serial}.{}",
            "v".repeat(random.u64(..200) as usize)
        );
        let write = random_write(&mut random, number, &name, &mut existing);
        match send(&rpc, &write).await {
            Ok(revision) => outcome.acknowledged.push((revision, write)),
            Err(status) => {
                // Only the connection may fail. The server rejects none of these writes.
                assert!(
                    matches!(
                        status.code(),
                        tonic::Code::Unavailable | tonic::Code::Unknown
                    ),
                    "{status:?}"
                );

                outcome.unknown.push(write);
                break;
            }
        }
    }

    outcome
}

/// Generates a put, a delete of an existing key, or a transaction of several puts and a delete.
fn random_write(random: &mut Rng, number: usize, name: &str, existing: &mut Vec<String>) -> Write {
    let key = |random: &mut Rng| format!("{}{:04}", prefix(number), random.u64(..2000));
    let mut write = Write::new();
    let kind = random.u64(..10);
    if kind >= 8 && !existing.is_empty() {
        let index = random.u64(..existing.len() as u64) as usize;
        write.push((existing.swap_remove(index), None));
    }

    let puts = match kind {
        0..=6 => 1,
        7 | 8 => 3,
        _ => usize::from(write.is_empty()),
    };
    for _ in 0..puts {
        let key = key(random);
        if write.iter().any(|(other, _)| *other == key) {
            continue; // A transaction must not write a key twice.
        }
        if !existing.contains(&key) {
            existing.push(key.clone());
        }
        write.push((key, Some(name.to_owned())));
    }

    write
}

/// Sends the write and returns its revision.
async fn send(rpc: &Rpc, write: &Write) -> Result<i64, tonic::Status> {
    let header = match write.as_slice() {
        [(key, Some(value))] => rpc.call(put(key, value)).await?.header,
        [(key, None)] => rpc.call(delete(key)).await?.header,
        several => {
            let ops = several.iter().map(|(key, value)| match value {
                Some(value) => op(put(key, value)),
                None => op(delete(key)),
            });
            rpc.call(txn(ops.collect())).await?.header
        }
    };
    Ok(header.expect("the response has a header").revision)
}
