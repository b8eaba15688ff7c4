//! Live metrics: one sampler for all browser tabs, and a bounded stream per tab.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::response::sse;
use futures_util::stream::{self, Stream, StreamExt};
use kvorum_admin::Admin;
use kvorum_admin_api::{Audience, Overview, OverviewEvent};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, watch};
use tokio::time::MissedTickBehavior;

/// Number of messages a slow tab may lag behind before it is sent the full state again.
const BACKLOG: usize = 16;
/// Maximum number of connected tabs.
const STREAMS_MAX: usize = 64;
const INTERVAL: Duration = Duration::from_secs(1);
/// Browser reconnect delay. If several members share an address, the browser may then reach another one.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);

/// Latest state and the connected tabs.
pub(crate) struct OverviewStream {
    latest: Mutex<Latest>,
    updates: broadcast::Sender<Message>,
    streams: Arc<Semaphore>,
    stopping: Option<watch::Receiver<bool>>,
}

#[derive(Default)]
struct Latest {
    /// Number of the latest message, also its event ID.
    id: u64,
    overview: Overview,
}

/// Serialized event, shared by all tabs.
#[derive(Clone)]
struct Message {
    id: u64,
    text: Arc<str>,
    observer_text: Arc<str>,
    /// The event without the health checks that only root may see.
    restricted_text: Arc<str>,
}

impl OverviewStream {
    /// Takes a first sample and starts the sampling task.
    pub(crate) fn start(reader: Admin, stopping: Option<watch::Receiver<bool>>) -> Arc<Self> {
        let feed = Arc::new(Self {
            latest: Mutex::default(),
            updates: broadcast::channel(BACKLOG).0,
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            stopping: stopping.clone(),
        });
        feed.publish(reader.overview());
        tokio::spawn(sample(Arc::downgrade(&feed), reader, stopping));
        feed
    }

    /// Returns the event stream for one tab: the full state, then updates. `None` if too many tabs are connected.
    ///
    /// `audience` is called for each event, because a user may lose the root role while connected.
    pub(crate) fn subscribe<F: Fn() -> Audience>(
        self: &Arc<Self>,
        audience: F,
    ) -> Option<impl Stream<Item = Result<sse::Event, Infallible>> + use<F>> {
        let permit = Arc::clone(&self.streams).try_acquire_owned().ok()?;
        let subscriber = Subscriber {
            updates: self.updates.subscribe(),
            feed: Arc::downgrade(self),
            seen: None,
            _permit: permit,
        };
        let messages = stream::unfold(subscriber, |mut subscriber| async move {
            let message = subscriber.next().await?;
            Some((message, subscriber))
        });
        Some(messages.map(move |message| {
            let text = match audience() {
                Audience::Administrator => &message.text,
                Audience::Observer => &message.observer_text,
                Audience::Other => &message.restricted_text,
            };
            Ok(sse::Event::default()
                .id(message.id.to_string())
                .retry(RECONNECT_AFTER)
                .data(&**text))
        }))
    }

    /// Waits until the process stops.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        stopped(self.stopping.clone())
    }

    /// Stores the state and sends it to all tabs.
    fn publish(&self, overview: Overview) {
        let sample = overview.now;
        let event = {
            let mut latest = self.latest();
            latest.id += 1;

            let changed = !same_status(&latest.overview, &overview);
            latest.overview = overview;
            let event = if changed {
                OverviewEvent::Full {
                    overview: latest.overview.clone(),
                }
            } else {
                OverviewEvent::Sample { sample }
            };
            message(latest.id, event)
        };

        // Fails if no tab is connected.
        let _ = self.updates.send(event);
    }

    fn state(&self) -> Message {
        let latest = self.latest();
        let event = OverviewEvent::Full {
            overview: latest.overview.clone(),
        };
        message(latest.id, event)
    }

    fn latest(&self) -> MutexGuard<'_, Latest> {
        // Poisoning is harmless: a sample is either complete or absent.
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Event stream of one tab.
struct Subscriber {
    updates: broadcast::Receiver<Message>,
    feed: Weak<OverviewStream>,
    /// ID of the latest message sent; `None` before the full state.
    seen: Option<u64>,
    _permit: OwnedSemaphorePermit,
}

impl Subscriber {
    async fn next(&mut self) -> Option<Message> {
        let Some(mut seen) = self.seen else {
            return self.resync();
        };
        loop {
            match self.updates.recv().await {
                // The full state includes all messages sent between subscribing and reading it.
                Ok(message) if message.id <= seen => {}
                Ok(message) => {
                    seen = message.id;
                    self.seen = Some(seen);
                    return Some(message);
                }
                // The tab is too slow for updates, and the oldest were dropped.
                Err(broadcast::error::RecvError::Lagged(_)) => return self.resync(),
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }

    fn resync(&mut self) -> Option<Message> {
        let message = self.feed.upgrade()?.state();
        self.seen = Some(message.id);
        Some(message)
    }
}

async fn sample(
    feed: Weak<OverviewStream>,
    reader: Admin,
    stopping: Option<watch::Receiver<bool>>,
) {
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + INTERVAL, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let stopped = stopped(stopping);
    tokio::pin!(stopped);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = &mut stopped => return,
        }
        let Some(feed) = feed.upgrade() else { return };
        feed.publish(reader.overview());
    }
}

/// Waits until the process stops; forever without a receiver.
async fn stopped(stopping: Option<watch::Receiver<bool>>) {
    match stopping {
        Some(mut stopping) => {
            // An error means that the process is stopping.
            let _ = stopping.wait_for(|stop| *stop).await;
        }
        None => std::future::pending().await,
    }
}

fn message(id: u64, mut event: OverviewEvent) -> Message {
    let serialize = |event: &OverviewEvent| -> Arc<str> {
        let text = serde_json::to_string(event);
        text.expect("plain structs with string keys always serialize")
            .into()
    };

    let text = serialize(&event);
    // Each audience sees a part of what the previous one sees.
    let [observer_text, restricted_text] =
        [Audience::Observer, Audience::Other].map(|audience| match &mut event {
            OverviewEvent::Full { overview } => {
                audience.restrict(overview);
                serialize(&event)
            }
            OverviewEvent::Sample { .. } => Arc::clone(&text),
        });

    Message {
        id,
        text,
        observer_text,
        restricted_text,
    }
}

fn same_status(a: &Overview, b: &Overview) -> bool {
    a.identity == b.identity
        && a.raft == b.raft
        && a.members == b.members
        && a.alarms == b.alarms
        && a.checks == b.checks
        // The remaining time changes with every sample.
        && a.feature_level.level == b.feature_level.level
        && a.feature_level.next_level == b.feature_level.next_level
}
