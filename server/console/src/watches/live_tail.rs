//! Live tail: the changes of a key or prefix as they happen, at a pace that a reader and a browser can follow.

use std::time::Duration;

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{Response, sse};
use futures_util::StreamExt;
use kvorum_console_api::{ByteString, ErrorCode, TailEvent, TailMessage, ValueStart};
use kvorum_member::{ClientOrigin, ConnectionInfo};
use kvorum_proto::mvccpb::{self, event::EventType};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::wrappers::ReceiverStream;

use crate::error::ApiError;
use crate::keys::json_views::beginning;
use crate::login::Caller;
use crate::state::{ConsoleStateExt, event_stream};
use crate::store::access::KeyEvents;
use crate::web::query::TailQuery;
use crate::web::response::parameters;

/// Minimum time between two messages.
const PACE: Duration = Duration::from_millis(500);
/// Number of paces after which a message is sent even if it is empty. It shows that the connection is alive, and finds
/// out if the session has ended.
const SILENT_PACES_MAX: u32 = 8;
/// Maximum number of events in a message; the newest stay.
const EVENTS_MAX: usize = 50;
/// Bytes of a value in an event.
const VALUE_BYTES_MAX: usize = 8 * 1024;

/// Streams the changes of a key or prefix, as long as the client's session is valid.
pub(crate) async fn tail(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<TailQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let range = parameters(query)?.parse()?;
    let permit = console.tails.acquire(caller.user().unwrap_or_default());
    let permit = permit.ok_or_else(|| {
        ApiError::new(
            ErrorCode::Unavailable,
            "you have too many live tails open; close one and try again",
        )
    })?;

    let client = ClientOrigin {
        address: Some(peer.address),
        port: 0,
        user: caller.user().unwrap_or_default().to_owned(),
        user_agent: "live tail in the console".to_owned(),
    };
    let events = console.source.watch(caller.auth_info(), client, &range)?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(collect(events, sender));

    let messages = ReceiverStream::new(receiver).map(move |message: TailMessage| {
        // Held by the stream, so that the permit is free once the browser has left.
        let _open = &permit;
        sse::Event::default().json_data(message)
    });
    Ok(event_stream(&console, caller, peer, messages))
}

/// Collects events and sends them at a limited pace until the receiver is dropped. The events are read at once, so that
/// a slow browser misses some and the member keeps none for it.
async fn collect(mut events: KeyEvents, sender: mpsc::Sender<TailMessage>) {
    let mut pending = PendingEvents::default();
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent_paces = 0;
    loop {
        let turn = async {
            pace.tick().await;
            sender.reserve().await
        };
        tokio::select! {
            batch = events.next() => match batch {
                Some(batch) => pending.add(batch),
                None => return,
            },
            place = turn => {
                let Ok(place) = place else { return };
                silent_paces += 1;
                if !pending.events.is_empty() || silent_paces > SILENT_PACES_MAX {
                    silent_paces = 0;
                    place.send(std::mem::take(&mut pending).into());
                }
            }
        }
    }
}

/// Events that wait for the next message.
#[derive(Debug, Default)]
struct PendingEvents {
    /// The newest events, with only the start of their values.
    events: Vec<PendingEvent>,
    skipped: u64,
}

#[derive(Debug)]
struct PendingEvent {
    revision: i64,
    key: Vec<u8>,
    value: Option<(Vec<u8>, u64)>,
    previous: Option<(Vec<u8>, u64)>,
}

impl PendingEvents {
    fn add(&mut self, batch: Vec<mvccpb::Event>) {
        let passed = batch.len().saturating_sub(EVENTS_MAX);
        let newest = batch.into_iter().skip(passed);
        self.events.extend(newest.filter_map(PendingEvent::new));
        let excess = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..excess);
        self.skipped += (passed + excess) as u64;
    }
}

impl PendingEvent {
    /// Copies what is shown, as an event shares its memory with all others of a response.
    fn new(event: mvccpb::Event) -> Option<Self> {
        let value = |kv: &mvccpb::KeyValue| {
            let start = beginning(&kv.value, VALUE_BYTES_MAX);
            (start.to_vec(), kv.value.len() as u64)
        };
        let is_put = event.r#type() == EventType::Put;
        let kv = event.kv?;
        Some(Self {
            revision: kv.mod_revision,
            key: kv.key.to_vec(),
            value: is_put.then(|| value(&kv)),
            previous: event.prev_kv.as_ref().map(value),
        })
    }
}

impl From<PendingEvents> for TailMessage {
    fn from(pending: PendingEvents) -> Self {
        let value = |(start, bytes): (Vec<u8>, u64)| ValueStart {
            start: ByteString::new(&start),
            bytes,
        };
        let events = pending.events.into_iter().map(|event| TailEvent {
            revision: event.revision,
            key: ByteString::new(&event.key),
            value: event.value.map(value),
            previous: event.previous.map(value),
        });
        Self {
            events: events.collect(),
            skipped: pending.skipped,
        }
    }
}
