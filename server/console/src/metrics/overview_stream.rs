//! Live statistics: one sampler for all browser tabs, a ring buffer of the last minutes, and a bounded stream per tab.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::response::sse;
use futures_util::stream::{self, Stream, StreamExt};
use kvorum_console_api::{MetricsSample, Overview, OverviewEvent};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, watch};
use tokio::time::MissedTickBehavior;

use crate::store::access::StoreAccess;

/// Number of stored samples, ten minutes at one per second.
const SAMPLES_KEPT: usize = 600;
/// Messages that a slow tab may lag behind before it receives the full state again.
const BACKLOG: usize = 16;
/// Maximum number of connected tabs.
const STREAMS_MAX: usize = 64;
const INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a browser connects again. At an address of several members, another one answers then.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);

/// Stored samples and the connected tabs.
pub(crate) struct OverviewStream {
    latest: Mutex<Latest>,
    news: broadcast::Sender<Message>,
    streams: Arc<Semaphore>,
    stopping: Option<watch::Receiver<bool>>,
}

#[derive(Default)]
struct Latest {
    /// Number of the newest message, also its event id.
    id: u64,
    overview: Overview,
    samples: VecDeque<MetricsSample>,
}

/// Serialized event, shared by all tabs.
#[derive(Clone)]
struct Message {
    id: u64,
    text: Arc<str>,
}

impl OverviewStream {
    /// Takes a first sample and starts the sampling task.
    pub(crate) fn start(
        source: Arc<dyn StoreAccess>,
        stopping: Option<watch::Receiver<bool>>,
    ) -> Arc<Self> {
        let feed = Arc::new(Self {
            latest: Mutex::default(),
            news: broadcast::channel(BACKLOG).0,
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            stopping: stopping.clone(),
        });
        feed.take(source.overview());
        tokio::spawn(sample(Arc::downgrade(&feed), source, stopping));
        feed
    }

    /// Returns the event stream for one tab: the full state, then updates. `None` if too many tabs are connected.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
    ) -> Option<impl Stream<Item = Result<sse::Event, Infallible>> + use<>> {
        let permit = Arc::clone(&self.streams).try_acquire_owned().ok()?;
        let reader = Subscriber {
            news: self.news.subscribe(),
            feed: Arc::downgrade(self),
            seen: None,
            _permit: permit,
        };
        let messages = stream::unfold(reader, |mut reader| async move {
            let message = reader.next().await?;
            Some((message, reader))
        });
        Some(messages.map(|message| {
            Ok(sse::Event::default()
                .id(message.id.to_string())
                .retry(RECONNECT_AFTER)
                .data(&*message.text))
        }))
    }

    /// Waits until the process stops.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        stopped(self.stopping.clone())
    }

    /// Adds a sample and sends it to all tabs.
    fn take(&self, overview: Overview) {
        let sample = overview.now;
        let event = {
            let mut latest = self.latest();
            latest.id += 1;
            latest.samples.push_back(sample);
            if latest.samples.len() > SAMPLES_KEPT {
                latest.samples.pop_front();
            }

            let changed = !same_but_figures(&latest.overview, &overview);
            latest.overview = overview;
            let event = if changed {
                OverviewEvent::Update {
                    overview: latest.overview.clone(),
                    sample,
                }
            } else {
                OverviewEvent::Sample { sample }
            };
            message(latest.id, &event)
        };

        // Fails if no tab is connected.
        let _ = self.news.send(event);
    }

    fn state(&self) -> Message {
        let latest = self.latest();
        let event = OverviewEvent::Full {
            overview: latest.overview.clone(),
            samples: latest.samples.iter().copied().collect(),
        };
        message(latest.id, &event)
    }

    fn latest(&self) -> MutexGuard<'_, Latest> {
        // Code that holds the lock does not panic, and a sample is complete or absent in any case.
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Event stream of one tab.
struct Subscriber {
    news: broadcast::Receiver<Message>,
    feed: Weak<OverviewStream>,
    /// Id of the newest message sent; `None` before the full state.
    seen: Option<u64>,
    _permit: OwnedSemaphorePermit,
}

impl Subscriber {
    async fn next(&mut self) -> Option<Message> {
        let Some(mut seen) = self.seen else {
            return self.start_over();
        };
        loop {
            match self.news.recv().await {
                // The full state includes all messages sent between subscribing and reading it.
                Ok(message) if message.id <= seen => {}
                Ok(message) => {
                    seen = message.id;
                    self.seen = Some(seen);
                    return Some(message);
                }
                // The tab is too slow for updates, and the oldest were dropped.
                Err(broadcast::error::RecvError::Lagged(_)) => return self.start_over(),
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }

    fn start_over(&mut self) -> Option<Message> {
        let message = self.feed.upgrade()?.state();
        self.seen = Some(message.id);
        Some(message)
    }
}

async fn sample(
    feed: Weak<OverviewStream>,
    source: Arc<dyn StoreAccess>,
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
        feed.take(source.overview());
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

fn message(id: u64, event: &OverviewEvent) -> Message {
    let text =
        serde_json::to_string(event).expect("plain structs with string keys always serialize");
    Message {
        id,
        text: text.into(),
    }
}

fn same_but_figures(one: &Overview, other: &Overview) -> bool {
    one.identity == other.identity
        && one.raft == other.raft
        && one.members == other.members
        && one.alarms == other.alarms
        && one.notices == other.notices
}
