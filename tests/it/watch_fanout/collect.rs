//! Reads one watch stream to its end and collects the events of each watcher.

use std::{collections::HashMap, time::Duration};

use kvorum_proto::{etcdserverpb as pb, mvccpb};
use kvorum_tests::rpc::Duplex;
use kvorum_tests::until::WAIT_TIMEOUT;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::expect::{Event, key_number};

/// Received events by watch ID.
pub(super) type Collected = HashMap<i64, Vec<Event>>;

/// Reads until the event count sent through `finished` is reached, then requests progress. The progress response
/// follows all events, so any extra event is detected.
pub(super) async fn run(
    mut stream: Duplex<pb::WatchRequest>,
    watcher_indexes: Vec<usize>,
    mut finished: oneshot::Receiver<(usize, i64)>,
) -> Result<Collected, String> {
    let mut collected: Collected = watcher_indexes
        .iter()
        .map(|index| (*index as i64 + 1, Vec::new()))
        .collect();
    let mut total = 0;
    let mut end = None;
    while end.is_none_or(|(count, _)| total < count) {
        tokio::select! {
            totals = &mut finished, if end.is_none() => {
                end = Some(totals.map_err(|_| "the test was aborted".to_owned())?);
            }
            response = timeout(WAIT_TIMEOUT, stream.next()) => {
                let response = response.map_err(|_| missing(total, end, &collected))?;
                total += record(&mut collected, response.map_err(|status| status.to_string())?)?;
            }
        }
    }

    let last = end.map_or(0, |(_, last)| last);
    progress(&mut stream, &mut collected, last).await?;
    Ok(collected)
}

fn missing(total: usize, end: Option<(usize, i64)>, collected: &Collected) -> String {
    let mut ends: Vec<_> = collected
        .iter()
        .map(|(id, seen)| (*id, seen.len(), seen.last().map(|seen| seen.revision)))
        .collect();
    ends.sort_unstable();
    format!(
        "no event for a minute; {total} received, (count, revision) {end:?}; watchers: {ends:?}"
    )
}

/// Requests progress until the server responds. It may ignore the request while watchers catch up.
async fn progress(
    stream: &mut Duplex<pb::WatchRequest>,
    collected: &mut Collected,
    last: i64,
) -> Result<(), String> {
    for _ in 0..100 {
        stream.progress().await;
        match timeout(Duration::from_millis(300), stream.next()).await {
            Err(_) => {}
            Ok(Err(status)) => return Err(status.to_string()),
            Ok(Ok(response)) if response.watch_id == -1 => {
                let revision = response.header.map_or(0, |header| header.revision);
                if revision == last {
                    return Ok(());
                }
                return Err(format!(
                    "progress to revision {revision}, the last is {last}"
                ));
            }
            Ok(Ok(response)) => {
                record(collected, response)?;
            }
        }
    }
    Err("no progress response".to_owned())
}

/// Records the events of a response and returns their number.
fn record(collected: &mut Collected, response: pb::WatchResponse) -> Result<usize, String> {
    if response.canceled {
        return Err(format!("canceled: {response:?}"));
    }

    let count = response.events.len();
    if count == 0 {
        return Ok(0);
    }

    let seen = collected.get_mut(&response.watch_id).ok_or_else(|| {
        format!(
            "events for watcher {}, which is not on this stream",
            response.watch_id
        )
    })?;
    let before = seen.last().map_or(0, |seen| seen.revision);
    for event in response.events {
        seen.push(read(event)?);
    }

    let first = seen[seen.len() - count].revision;
    if first <= before {
        let id = response.watch_id;
        return Err(format!(
            "watcher {id}: revision {first} arrived after revision {before}"
        ));
    }

    Ok(count)
}

fn read(event: mvccpb::Event) -> Result<Event, String> {
    let deleted = event.r#type() == mvccpb::event::EventType::Delete;
    let kv = event.kv.ok_or("an event without a key")?;
    let previous = match event.prev_kv {
        Some(previous) => Some((previous.mod_revision, write_id(&previous.value)?)),
        None => None,
    };

    Ok(Event {
        revision: kv.mod_revision,
        key: key_number(&kv.key)
            .ok_or_else(|| format!("an event for another key: {:?}", kv.key))?,
        write_id: if deleted {
            None
        } else {
            Some(write_id(&kv.value)?)
        },
        previous,
    })
}

fn write_id(value: &[u8]) -> Result<u64, String> {
    let digits = value
        .get(..16)
        .and_then(|digits| std::str::from_utf8(digits).ok());
    let write_id = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
    write_id.ok_or_else(|| format!("unexpected value: {value:?}"))
}
