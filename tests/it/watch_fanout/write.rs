//! Writers with a steady rate: puts, some deletes, some transactions.

use std::time::Duration;

use kvorum_test_support::{Rng, seed};
use kvorum_tests::rpc::Rpc;
use tokio::time::Instant;
use tonic::Status;

use super::expect::{Change, key_name};
use super::{GROUPS, KEYS_PER_GROUP, PUTS_PER_SECOND};
use crate::support::compare::{delete, op, put, txn};

const WRITERS: u64 = 64;

/// Revisions with their changes, in the order in which they were acknowledged.
pub(super) type Acknowledged = Vec<(i64, Vec<Change>)>;

/// Writes for `duration` and returns the acknowledged writes.
pub(super) async fn load(rpc: Rpc, duration: Duration) -> Result<Acknowledged, Status> {
    let until = Instant::now() + duration;
    let writers: Vec<_> = (0..WRITERS)
        .map(|number| tokio::spawn(write(rpc.clone(), number, until)))
        .collect();
    let mut all = Acknowledged::new();
    for writer in writers {
        all.extend(
            writer
                .await
                .map_err(|error| Status::internal(error.to_string()))??,
        );
    }

    Ok(all)
}

async fn write(rpc: Rpc, number: u64, until: Instant) -> Result<Acknowledged, Status> {
    let mut random = Rng::with_seed(seed() ^ number << 32);
    let mut acknowledged = Acknowledged::new();

    // Each writer has a fixed rate and catches up if it falls behind.
    let mut pace =
        tokio::time::interval(Duration::from_micros(1_000_000 * WRITERS / PUTS_PER_SECOND));
    let mut serial = 0;
    while Instant::now() < until {
        pace.tick().await;
        serial += 1;
        let write_id = number << 32 | serial;
        let mut changes = random_changes(&mut random, write_id);
        if let Some(revision) = send(&rpc, &mut changes).await? {
            acknowledged.push((revision, changes));
        }
    }

    Ok(acknowledged)
}

fn random_changes(random: &mut Rng, write_id: u64) -> Vec<Change> {
    let kind = random.u64(..100);
    let count = if kind < 5 { 3 } else { 1 };
    let mut changes: Vec<Change> = Vec::with_capacity(count);
    while changes.len() < count {
        let key = random.u64(..(GROUPS * KEYS_PER_GROUP) as u64) as u16;
        if changes.iter().all(|change| change.key != key) {
            let deleted = (5..12).contains(&kind);
            changes.push(Change {
                key,
                write_id: (!deleted).then_some(write_id),
            });
        }
    }

    changes
}

/// Sends the changes as one request. Returns no revision if a delete found no key.
async fn send(rpc: &Rpc, changes: &mut [Change]) -> Result<Option<i64>, Status> {
    let header = match changes {
        [
            Change {
                key,
                write_id: None,
            },
        ] => {
            let response = rpc.call(delete(&key_name(*key))).await?;
            if response.deleted == 0 {
                return Ok(None);
            }
            response.header
        }
        [
            Change {
                key,
                write_id: Some(write_id),
            },
        ] => {
            rpc.call(put(&key_name(*key), &value(*write_id)))
                .await?
                .header
        }
        several => {
            let ops = several.iter().map(|change| {
                op(put(
                    &key_name(change.key),
                    &value(change.write_id.unwrap_or_default()),
                ))
            });
            rpc.call(txn(ops.collect())).await?.header
        }
    };
    Ok(Some(header.expect("the response has a header").revision))
}

/// Returns the write ID as 16 hexadecimal digits, followed by padding.
fn value(write_id: u64) -> String {
    format!("{write_id:016x}{:048}", 0)
}
