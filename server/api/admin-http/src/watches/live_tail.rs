//! Live tail: streams the changes to a key or prefix, throttled to a rate that a person and a browser can follow.

use std::time::Duration;

use axum::response::{Response, sse};
use futures_util::{Stream, StreamExt};
use kvorum_admin::keys::store::blocking;
use kvorum_admin::text::truncate_utf8;
use kvorum_admin_api::queries::TailQuery;
use kvorum_admin_api::{ByteString, ErrorCode, KeyMask, TailEvent, TailMessage, ValuePreview};
use kvorum_member::MemberHandle;
use kvorum_proto::mvccpb;
use kvorum_proto::mvccpb::event::EventType;
use kvorum_telemetry::ClientOrigin;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::wrappers::ReceiverStream;

use crate::call::Call;
use crate::error::ApiError;
use crate::keys::masking::key_mask;
use crate::keys::value_text;
use crate::state::event_stream;
use crate::web::query::Validate as _;

/// Minimum time between two messages.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(500);
/// Number of idle intervals after which an empty message is sent, to keep the connection alive and to notice an ended
/// session.
const IDLE_TICKS_MAX: u32 = 8;
/// Maximum number of events per message. Older ones are dropped.
const EVENTS_MAX: usize = 50;
/// Value size limit in an event, in bytes.
const VALUE_BYTES_MAX: usize = 8 * 1024;
/// Size of the largest Kubernetes object that is decoded, in bytes.
const OBJECT_BYTES_MAX: usize = 32 * 1024;

/// Streams the changes of a key or prefix, as long as the client's session is valid.
pub(crate) async fn tail(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: TailQuery,
) -> Result<Response, ApiError> {
    let range = query.validate()?;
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
        user_agent: "console live tail".to_owned(),
    };
    let events = console.store.watch(caller.auth_info(), client, &range)?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(collect(console.member.clone(), events, sender));

    let messages = ReceiverStream::new(receiver).map(move |message: TailMessage| {
        // The stream owns the permit, so it is released when the browser disconnects.
        let _open = &permit;
        sse::Event::default().json_data(message)
    });
    Ok(event_stream(&console, caller, peer, messages))
}

/// Collects events and sends them at a limited rate until the receiver is dropped. Events are read eagerly, so a slow
/// browser misses some instead of making the member buffer them.
async fn collect(
    member: MemberHandle,
    events: impl Stream<Item = Vec<mvccpb::Event>>,
    sender: mpsc::Sender<TailMessage>,
) {
    let mut events = std::pin::pin!(events);
    let mut pending = PendingEvents::default();
    let mut ticks = interval(MESSAGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut idle_ticks = 0;
    loop {
        let next_slot = async {
            ticks.tick().await;
            sender.reserve().await
        };
        tokio::select! {
            batch = events.next() => match batch {
                Some(batch) => pending.add(batch),
                None => return,
            },
            slot = next_slot => {
                let Ok(slot) = slot else { return };
                idle_ticks += 1;
                if !pending.events.is_empty() || idle_ticks > IDLE_TICKS_MAX {
                    idle_ticks = 0;
                    // Decoding can take long, and the main thread also runs the compaction and pings systemd.
                    let (batch, mask) = (std::mem::take(&mut pending), key_mask(&member));
                    let Ok(message) = blocking(move || Ok(batch.into_message(&mask))).await else { return };
                    slot.send(message);
                }
            }
        }
    }
}

/// Events buffered for the next message.
#[derive(Debug, Default)]
struct PendingEvents {
    /// The latest events, with truncated values.
    events: Vec<PendingEvent>,
    skipped: u64,
}

#[derive(Debug)]
struct PendingEvent {
    revision: i64,
    key: Vec<u8>,
    value: Option<PendingValue>,
    previous: Option<PendingValue>,
}

#[derive(Debug)]
struct PendingValue {
    start: Vec<u8>,
    /// Size of the full value.
    bytes: usize,
}

impl PendingEvents {
    fn add(&mut self, batch: Vec<mvccpb::Event>) {
        let dropped = batch.len().saturating_sub(EVENTS_MAX);
        let latest = batch.into_iter().skip(dropped);
        self.events.extend(latest.filter_map(PendingEvent::new));
        let excess = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..excess);
        self.skipped += (dropped + excess) as u64;
    }

    fn into_message(self, mask: &KeyMask) -> TailMessage {
        TailMessage {
            events: self.events.iter().map(|event| event.view(mask)).collect(),
            skipped: self.skipped,
        }
    }
}

impl PendingEvent {
    /// Copies the displayed parts, because an event shares its buffer with the whole watch response.
    fn new(event: mvccpb::Event) -> Option<Self> {
        let is_put = event.r#type() == EventType::Put;
        let kv = event.kv?;
        Some(Self {
            revision: kv.mod_revision,
            key: kv.key.to_vec(),
            value: is_put.then(|| PendingValue::new(&kv.value)),
            previous: event.prev_kv.map(|kv| PendingValue::new(&kv.value)),
        })
    }

    fn view(&self, mask: &KeyMask) -> TailEvent {
        let is_masked = mask.is_masked(&self.key);
        let shown = self.value.as_ref().filter(|_| !is_masked);
        let decoded = shown.and_then(|value| {
            let before = self.previous.as_ref().and_then(PendingValue::object);
            value_text::describe_change(value.object().and(before), &value.start)
        });

        TailEvent {
            revision: self.revision,
            key: ByteString::new(&self.key),
            value: self.value.as_ref().map(|value| value.view(is_masked)),
            previous: self.previous.as_ref().map(|value| value.view(is_masked)),
            is_masked,
            decoded,
        }
    }
}

impl PendingValue {
    fn new(value: &[u8]) -> Self {
        let is_decoded = value_text::is_kubernetes_object(value) && value.len() <= OBJECT_BYTES_MAX;
        let start = if is_decoded {
            value
        } else {
            truncate_utf8(value, VALUE_BYTES_MAX)
        };

        Self {
            start: start.to_vec(),
            bytes: value.len(),
        }
    }

    /// Returns the value if it is a complete Kubernetes object.
    fn object(&self) -> Option<&[u8]> {
        let is_complete = self.start.len() == self.bytes;
        (is_complete && value_text::is_kubernetes_object(&self.start)).then_some(&*self.start)
    }

    fn view(&self, is_masked: bool) -> ValuePreview {
        let bytes = self.bytes as u64;
        if is_masked {
            return ValuePreview {
                bytes,
                ..ValuePreview::default()
            };
        }

        ValuePreview {
            start: ByteString::new(truncate_utf8(&self.start, VALUE_BYTES_MAX)),
            bytes,
            yaml: self.object().and_then(value_text::to_yaml),
        }
    }
}
